// The workers of a namespace, as of their latest heartbeats.

import { useLive } from "../api.js";
import { shown } from "../bytes.js";
import { count, NOTHING } from "../format.js";
import { href } from "../route.js";
import { Ago, Badge, Card, Empty, Filter, Heading, Loaded, Name, pageOf, Pager, Table } from "../ui.js";
import { html } from "../vendor/standalone.module.js";

const WORKERS_MAX = 1000;
const NAMES_SHOWN = 8;
const TONES = { active: "busy", idle: "good", draining: "warning", unhealthy: "critical" };

export const readWorkers = (get) => get("v1/workers", { limit: WORKERS_MAX });

export const takesWork = ({ state }) => state === "active" || state === "idle";

/** `known` are the names that have a page of runs: a worker may also serve a stream or a queue. */
function Served({ names, known }) {
  const to = (name) => known.has(name) && href(["runs"], { function: name });
  const links = (some) =>
    some.map((name, at) => html`${at > 0 && ", "}<${Name} of=${name} to=${to(name)} />`);
  const rest = names.slice(NAMES_SHOWN);
  const more = html`<details><summary>${count(rest.length)} more</summary>${links(rest)}</details>`;
  return html`${links(names.slice(0, NAMES_SHOWN))}${rest.length > 0 && more}`;
}

const columnsOf = (known) => [
  {
    title: "Worker",
    kind: "long",
    cell: ({ worker, machine }) =>
      html`<${Name} of=${worker} />${machine && html`<div class="muted">${shown(machine)}</div>`}`,
  },
  { title: "State", cell: ({ state }) => html`<${Badge} tone=${TONES[state]}>${state}<//>` },
  {
    title: "Load",
    kind: "number",
    cell: ({ load, concurrency }) => `${count(load)} of ${count(concurrency)}`,
  },
  {
    title: "Functions",
    kind: "long",
    cell: ({ functions }) => html`<${Served} names=${functions} known=${known} />`,
  },
  { title: "Labels", kind: "long", cell: ({ labels }) => shown(labels.join(", ")) || NOTHING },
  { title: "Started", kind: "number", cell: (row) => html`<${Ago} ms=${row.registered_ms} />` },
  { title: "Heartbeat", kind: "number", cell: (row) => html`<${Ago} ms=${row.heartbeat_ms} />` },
];

const textOf = ({ worker, machine, state, functions, labels }) =>
  [worker, machine, state, ...functions, ...labels].join(" ");

export function Workers({ route }) {
  const live = useLive(async (get) => ({
    ...(await readWorkers(get)),
    ...(await get("v1/functions")),
  }));
  const { rows, next } = pageOf(route, live.data?.workers ?? [], textOf);
  const listed = ({ workers, functions, cursor }) => {
    if (!workers.length) {
      return html`<${Empty} title="No workers">
        <code>flo worker shop:app</code> starts one for the functions of <code>shop.py</code>.
      <//>`;
    }
    const columns = columnsOf(new Set(functions.map((each) => each.function)));
    return html`${
      rows.length
        ? html`<${Table} label="Workers" columns=${columns} rows=${rows} id=${(row) => row.worker} />`
        : html`<${Empty} title="No worker matches" />`
    }
    ${cursor && html`<p class="foot">Only the first ${count(WORKERS_MAX)} workers are searched.</p>`}`;
  };
  return html`
    <${Heading} title="Workers" note="State and load are those of each worker's latest heartbeat." />
    <${Card} tools=${html`<${Filter} route=${route} name="filter" label="Name, function or label" />`}>
      <${Loaded} live=${live}>${listed}<//>
      <${Pager} route=${route} next=${next} />
    <//>
  `;
}
