// The records of a stream: from any place, or as they come.

import { follow, inNamespace, path, Problem, useLive } from "../api.js";
import { bytesIn, queryOf, shown } from "../bytes.js";
import { count, date } from "../format.js";
import { Badge, Card, Empty, Filter, Loaded, PAGE, Pager, Table, Tabs } from "../ui.js";
import { Glimpse, searchable } from "../value.js";
import { html, useLayoutEffect, useState } from "../vendor/standalone.module.js";

const SEARCHED = 1000;
const KEPT_LIVE = 100;
const DRAW_MS = 200;
const AGAIN_MS = 2000;

export const timeOf = (id) => Number(id.split("-")[0]);

function after(id) {
  const [ms, sequence] = id.split("-");
  return `${ms}-${BigInt(sequence) + 1n}`;
}

/** The id for what somebody has typed: an id, or a date with a time or without. */
function startOf(typed = "") {
  const text = typed.trim();
  if (/^(\d{1,19}(-\d{1,19})?)?$/.test(text)) return text;
  const [, day, time = "00:00"] = /^(\d{4}-\d\d-\d\d)(?:[ T](.+))?$/.exec(text) ?? [];
  const ms = new Date(`${day}T${time}`).getTime();
  if (day && ms >= 0) return String(ms);
  throw new Problem(
    `Enter an id such as 1700000000000-0, or a time such as ${date(Date.now()).slice(0, -3)}.`,
  );
}

export function matching(records, filter = "") {
  const textOf = (record) =>
    [searchable(bytesIn(record, "payload")), ...Object.entries(record.headers).flat()].join(" ");
  const wanted = filter.toLowerCase();
  return wanted
    ? records.filter((record) => textOf(record).toLowerCase().includes(wanted))
    : records;
}

export function RecordTable({ label = "Records", records, partitioned, action }) {
  const columns = [
    { title: "Id", kind: "tight mono", cell: ({ id }) => id },
    { title: "Time", kind: "tight muted", cell: ({ id }) => date(timeOf(id)) },
    partitioned && { title: "Partition", cell: ({ partition }) => partition },
    {
      title: "Payload",
      kind: "wide",
      cell: (record) =>
        html`<${Glimpse} bytes=${bytesIn(record, "payload")} label="Payload" />
          ${Object.entries(record.headers).map(
            ([name, text]) => html`<span class="header">${shown(name)}: ${shown(text)}</span>`,
          )}`,
    },
    action && { kind: "end", cell: action },
  ];
  return html`<${Table} label=${label} columns=${columns} rows=${records} id=${({ id }) => id} />`;
}

function Stored({ route, info }) {
  const { from, cursor, filter } = route.query;
  const live = useLive(
    async (get) => {
      const query = { from: cursor || startOf(from), limit: filter ? SEARCHED : PAGE };
      const { records } = await get(path`streams/${info.stream}/records`, query);
      const found = matching(records, filter);
      const last = (found.length > PAGE ? found[PAGE - 1] : records.at(-1))?.id;
      return { records: found.slice(0, PAGE), read: records.length, last };
    },
    [from, cursor, filter],
  );
  const last = live.data?.last;
  return html`
    <${Loaded} live=${live}>
      ${({ records, read }) =>
        records.length
          ? html`<${RecordTable} records=${records} partitioned=${info.partitions > 1} />`
          : html`<${Empty} title=${read ? `No match among ${count(read)}` : "No records here"} />`}
    <//>
    <${Pager} route=${route} next=${last && last !== info.last_id ? after(last) : null} />
  `;
}

/** The records after `lastId`, newest first. It goes on behind the last one after each break. */
function useFollowed(stream, lastId) {
  const [records, setRecords] = useState([]);
  const [open, setOpen] = useState(false);
  useLayoutEffect(() => {
    let source, again, drawing;
    let [seen, fresh] = [lastId, []];
    const draw = () => {
      const added = fresh.slice(-KEPT_LIVE).map((data) => JSON.parse(data));
      [fresh, drawing] = [[], null];
      setRecords((old) => [...added.reverse(), ...old].slice(0, KEPT_LIVE));
    };
    const stop = () => {
      source?.abort();
      clearTimeout(again);
    };
    // A hidden page lets go, since a browser has only six connections to one address.
    const connect = () => {
      stop();
      if (document.hidden) return;
      const query = queryOf(inNamespace({ from: after(seen), format: "json" }));
      const { signal } = (source = new AbortController());
      const onEvent = (id, data) => {
        if (signal.aborted) return;
        seen = id;
        fresh.push(data);
        drawing ??= setTimeout(draw, DRAW_MS);
      };
      const ended = () => {
        if (signal.aborted) return;
        stop();
        setOpen(false);
        again = setTimeout(connect, AGAIN_MS);
      };
      // Not EventSource, which can send no key.
      const url = path`streams/${stream}/follow` + query;
      follow(url, { signal, onOpen: () => setOpen(true), onEvent }).then(ended, ended);
    };
    connect();
    document.addEventListener("visibilitychange", connect);
    return () => {
      stop();
      clearTimeout(drawing);
      document.removeEventListener("visibilitychange", connect);
    };
  }, []);
  return { records, open };
}

function Followed({ route, info }) {
  const { records, open } = useFollowed(info.stream, info.last_id);
  const found = matching(records, route.query.filter);
  return html`
    <p class="foot">
      <${Badge} tone=${open ? "good" : "warning"}>${open ? "following" : "connecting"}<//>${" "}
      Showing up to ${KEPT_LIVE} records, newest first.
    </p>
    ${
      found.length > 0 &&
      html`<${RecordTable} records=${found} partitioned=${info.partitions > 1} />`
    }
  `;
}

export function Records({ route, info }) {
  const tab = route.query.tab === "live" ? "live" : "stored";
  const tools = html`
    <${Tabs} label="Records" tabs=${{ stored: "Records", live: "Follow live" }} chosen=${tab} />
    ${
      tab === "stored" &&
      html`<${Filter} key="from" route=${route} name="from" label="From id or time" />`
    }
    <${Filter} key="filter" route=${route} name="filter" label="Payload contains" />
  `;
  return html`<${Card} tools=${tools}>
    <${tab === "live" ? Followed : Stored} route=${route} info=${info} />
  <//>`;
}
