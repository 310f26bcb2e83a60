// One consumer group of a stream.

import { find, path, useLive, write } from "../api.js";
import { shown } from "../bytes.js";
import { ask, Field, TimeField } from "../dialog.js";
import { count, plural, span } from "../format.js";
import { href } from "../route.js";
import {
  Action,
  Ago,
  Badge,
  Card,
  Count,
  Empty,
  Figures,
  Filter,
  Heading,
  Loaded,
  Name,
  PAGE,
  pageOf,
  Pager,
  Table,
  Tabs,
} from "../ui.js";
import { html } from "../vendor/standalone.module.js";
import { matching, RecordTable } from "./records.js";

const SEARCHED = 1000;
const TABS = { pending: "Pending", members: "Members", dead: "Dead letters" };

const pathOf = ({ stream, group }) => path`streams/${stream}/groups/${group}`;

/** Moves one record, or without `id` those that are idle. */
const claim = (info, id) =>
  ask({
    title: id ? `Claim record ${id}` : "Claim idle records",
    text: id
      ? "The record is reassigned to another consumer."
      : `Up to ${count(SEARCHED)} records are reassigned to another consumer.`,
    fields: html`<${Field} label="Consumer" name="consumer" list="consumers" required />
      <datalist id="consumers">
        ${info.consumers.map(({ consumer }) => html`<option value=${consumer} />`)}
      </datalist>
      ${!id && html`<${TimeField} label="Idle for at least" name="idle" initial="1m" required />`}`,
    verb: "Claim",
    run: async ({ consumer, idle }) => {
      const json = id ? { consumer, ids: [id] } : { consumer, idle, count: SEARCHED };
      const { records } = await write("POST", `${pathOf(info)}/claim`, { json });
      return `Claimed ${plural(records.length, "record")} for ${shown(consumer)}.`;
    },
  });

async function sendBack(info, json) {
  const { asked } = await write("POST", `${pathOf(info)}/requeue`, { json });
  return `Requeued ${plural(asked, "dead letter")}.`;
}

function Pending({ route, info }) {
  const { cursor, filter = "" } = route.query;
  const live = useLive(
    async (get) => {
      const page = await get(`${pathOf(info)}/pending`, {
        cursor,
        limit: filter ? SEARCHED : PAGE,
      });
      const found = page.pending.filter(({ id, consumer }) =>
        `${id} ${consumer}`.toLowerCase().includes(filter.toLowerCase()),
      );
      const next = found.length > PAGE ? found[PAGE - 1].id : page.cursor;
      return { rows: found.slice(0, PAGE), next };
    },
    [cursor, filter],
  );
  const columns = [
    {
      title: "Record",
      kind: "tight mono",
      cell: ({ id }) => html`<a href=${href(["streams", info.stream], { from: id })}>${id}</a>`,
    },
    {
      title: "With",
      kind: "long",
      cell: ({ consumer, leased }) =>
        html`<${Name} of=${consumer} /> ${!leased && html`<${Badge}>returned<//>`}`,
    },
    { title: "Deliveries", kind: "number", cell: (row) => row.delivery_count },
    { title: "Delivered", kind: "number", cell: (row) => html`<${Ago} ms=${row.delivered_ms} />` },
    { title: "Again", kind: "number", cell: (row) => html`<${Ago} ms=${row.due_ms} />` },
    {
      kind: "end",
      cell: ({ id, leased }) =>
        leased &&
        html`<button aria-label="Claim ${id}" onClick=${() => claim(info, id)}>Claim</button>`,
    },
  ];
  return html`
    <${Loaded} live=${live}>
      ${({ rows }) =>
        rows.length
          ? html`<${Table} label="Pending" columns=${columns} rows=${rows} id=${({ id }) => id} />`
          : html`<${Empty} title=${filter ? "Nothing matches" : "Nothing is pending"} />`}
    <//>
    <${Pager} route=${route} next=${live.data?.next} />
  `;
}

function Members({ route, info }) {
  const { rows, next } = pageOf(route, info.consumers, ({ consumer }) => consumer);
  const columns = [
    { title: "Consumer", kind: "long", cell: ({ consumer }) => html`<${Name} of=${consumer} />` },
    {
      title: "Role",
      cell: ({ active }) =>
        html`<${Badge} tone=${active ? "good" : ""}>${active ? "active" : "standby"}<//>`,
    },
    { title: "Pending", kind: "number", cell: ({ pending }) => html`<${Count} of=${pending} />` },
  ];
  return html`
    ${
      rows.length
        ? html`<${Table}
          label="Members"
          columns=${columns}
          rows=${rows}
          id=${(row) => row.consumer}
        />`
        : html`<${Empty} title=${info.consumers.length ? "No member matches" : "No members"} />`
    }
    ${info.more_consumers && !next && html`<p class="foot">The group has more members than are shown.</p>`}
    <${Pager} route=${route} next=${next} />
  `;
}

function Dead({ route, info }) {
  const { cursor, filter } = route.query;
  const live = useLive(
    async (get) => {
      const page = await get(`${pathOf(info)}/dead`, {
        from: cursor,
        limit: filter ? SEARCHED : PAGE,
      });
      const found = matching(page.records, filter);
      return { records: found.slice(0, PAGE), next: found[PAGE]?.id ?? page.next };
    },
    [cursor, filter],
  );
  const action = ({ id }) =>
    html`<${Action} aria-label="Requeue ${id}" run=${() => sendBack(info, { ids: [id] })}>
      Requeue
    <//>`;
  return html`
    <${Loaded} live=${live}>
      ${({ records }) =>
        records.length
          ? html`<${RecordTable} label="Dead letters" records=${records} action=${action} />`
          : html`<${Empty} title=${filter ? "Nothing matches" : "No dead letters"} />`}
    <//>
    <${Pager} route=${route} next=${live.data?.next} />
  `;
}

export function Group({ route, stream, group }) {
  const live = useLive(async (get) => {
    if (!(await find(get, "stream", stream))) return null;
    const { groups } = await get(path`streams/${stream}/groups`);
    return groups.some((each) => each.group === group) ? get(pathOf({ stream, group })) : null;
  });
  const info = live.data;
  const tab = Object.hasOwn(TABS, route.query.tab) ? route.query.tab : "pending";
  const Part = { pending: Pending, members: Members, dead: Dead }[tab];
  const tools = html`
    <${Tabs} label="Group" tabs=${TABS} chosen=${tab} also=${{ cursor: null, filter: null }} />
    <${Filter}
      route=${route}
      name="filter"
      label=${tab === "dead" ? "Payload contains" : "Consumer contains"}
    />
    ${
      tab === "pending" &&
      info?.pending > 0 &&
      html`<button onClick=${() => claim(info)}>Claim idle</button>`
    }
    ${
      tab === "dead" &&
      info?.dead > 0 &&
      html`<${Action} run=${() => sendBack(info, { all: true })}>Requeue all<//>`
    }
  `;
  const above = [
    ["Streams", ["streams"]],
    [stream, ["streams", stream]],
  ];
  return html`
    <${Heading} title=${group} above=${above} />
    <${Loaded} live=${live}>
      ${() =>
        info
          ? html`<${Figures}
                of=${{
                  Lag: count(info.lag),
                  Pending: count(info.pending),
                  Dead: html`<${Count} of=${info.dead} tone="critical" />`,
                  Members: `${count(info.consumers.length)}${info.more_consumers ? "+" : ""}`,
                  Mode: info.mode.replace("_", " "),
                  "Ack timeout": info.ack_timeout_ms ? span(info.ack_timeout_ms) : "none",
                }}
              />
              <${Card} tools=${tools}>
                <${Part} route=${route} info=${info} />
              <//>`
          : html`<${Card}>
              <${Empty} title="There is no such group">A group is created when its first consumer reads.<//>
            <//>`}
    <//>
  `;
}
