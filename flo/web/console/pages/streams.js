import { find, path, useLive, useRates, write } from "../api.js";
import { shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { count, rate, size } from "../format.js";
import { href } from "../route.js";
import { example } from "../snippets.js";
import {
  Ago,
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
} from "../ui.js";
import { entered, ValueField } from "../value.js";
import { html } from "../vendor/standalone.module.js";
import { Group } from "./group.js";
import { Records, timeOf } from "./records.js";

const append = (stream) =>
  ask({
    title: stream ? `Append to ${shown(stream)}` : "Append a record",
    fields: html`${!stream && html`<${Field} label="Stream" name="stream" required />`}
      <${ValueField} label="Record" />
      <${Field} label="Partition key" name="key" placeholder="none" />`,
    verb: "Append",
    run: async (form) => {
      const { id } = await write("POST", path`streams/${stream ?? form.stream}/records`, {
        query: { key: form.key },
        body: entered(form),
      });
      return `Appended record ${id}.`;
    },
  });

function List({ route }) {
  const { prefix, cursor } = route.query;
  const live = useLive(
    (get) => get("v1/streams", { prefix, cursor, limit: PAGE }),
    [prefix, cursor],
  );
  const rateOf = useRates(live.at);
  const columns = [
    {
      title: "Stream",
      kind: "long",
      cell: ({ stream }) => html`<${Name} of=${stream} to=${href(["streams", stream])} />`,
    },
    { title: "Records", kind: "number", cell: (row) => html`<${Count} of=${row.count} />` },
    { title: "Growth", kind: "number", cell: (row) => rate(rateOf(row.stream, row.count)) },
    { title: "Size", kind: "number", cell: ({ bytes }) => size(bytes) },
    { title: "Partitions", kind: "number", cell: ({ partitions }) => partitions },
    { title: "Latest", kind: "number", cell: (row) => html`<${Ago} ms=${timeOf(row.last_id)} />` },
  ];
  return html`
    <${Heading} title="Streams">
      <button class="solid" onClick=${() => append()}>Append</button>
    <//>
    <${Card} tools=${html`<${Filter} route=${route} label="Name begins with" />`}>
      <${Loaded} live=${live}>
        ${({ streams }) =>
          streams.length
            ? html`<${Table}
              label="Streams"
              columns=${columns}
              rows=${streams}
              id=${(row) => row.stream}
            />`
            : prefix || cursor
              ? html`<${Empty} title="No stream matches" />`
              : html`<${Empty} title="No streams yet" command=${example("append")}>
                  A stream is created by its first record.
                <//>`}
      <//>
      <${Pager} route=${route} next=${live.data?.cursor} />
    <//>
  `;
}

function Groups({ route, stream, groups }) {
  if (!groups.length) {
    return html`<${Card} title="Groups">
      <p class="foot">None yet. A group is created when its first consumer reads.</p>
    <//>`;
  }
  const { rows, next } = pageOf(route, groups, ({ group }) => group, {
    filter: "group",
    cursor: "groups",
  });
  const columns = [
    {
      title: "Group",
      kind: "long",
      cell: ({ group }) =>
        html`<${Name} of=${group} to=${href(["streams", stream, "groups", group])} />`,
    },
    { title: "Mode", cell: ({ mode }) => mode.replace("_", " ") },
    { title: "Members", kind: "number", cell: (row) => html`<${Count} of=${row.consumers} />` },
    {
      title: "Lag",
      kind: "number",
      cell: ({ lag }) => html`<${Count} of=${lag} tone="warning" />`,
    },
    { title: "Pending", kind: "number", cell: (row) => html`<${Count} of=${row.pending} />` },
    {
      title: "Dead",
      kind: "number",
      cell: ({ dead }) => html`<${Count} of=${dead} tone="critical" />`,
    },
  ];
  return html`<${Card}
    title="Groups"
    tools=${html`<${Filter} route=${route} name="group" label="Name contains" />`}
  >
    ${
      rows.length
        ? html`<${Table}
          label="Groups"
          columns=${columns}
          rows=${rows}
          id=${({ group }) => group}
        />`
        : html`<${Empty} title="No group matches" />`
    }
    <${Pager} route=${route} name="groups" next=${next} />
  <//>`;
}

function Stream({ route, stream }) {
  const live = useLive(
    async (get) => (await find(get, "stream", stream)) && get(path`streams/${stream}`),
  );
  const rateOf = useRates(live.at);
  return html`
    <${Heading} title=${stream} above=${[["Streams", ["streams"]]]}>
      <button class="solid" onClick=${() => append(stream)}>Append</button>
    <//>
    <${Loaded} live=${live}>
      ${(info) =>
        info
          ? html`<${Figures}
                of=${{
                  Records: count(info.count),
                  Growth: rate(rateOf(stream, info.count)),
                  Size: size(info.bytes),
                  Partitions: info.partitions,
                  First: html`<${Ago} ms=${timeOf(info.first_id)} />`,
                  Latest: html`<${Ago} ms=${timeOf(info.last_id)} />`,
                }}
              />
              <${Groups} route=${route} stream=${stream} groups=${info.groups} />
              <${Records} route=${route} info=${info} />`
          : html`<${Card}>
              <${Empty} title="There is no such stream">A stream is created by its first record.<//>
            <//>`}
    <//>
  `;
}

export function Streams({ route }) {
  const [, stream, , group] = route.path;
  if (group) return html`<${Group} route=${route} stream=${stream} group=${group} />`;
  return stream
    ? html`<${Stream} route=${route} stream=${stream} />`
    : html`<${List} route=${route} />`;
}
