// The overview's part about one namespace: functions, workers and dead letters.

import { useLive } from "../api.js";
import { shown } from "../bytes.js";
import { count, plural } from "../format.js";
import { href } from "../route.js";
import { Badge, Card, Count, Loaded, Name, Table } from "../ui.js";
import { html } from "../vendor/standalone.module.js";
import { isOfUser } from "./functions.js";
import { FAILED } from "./run.js";
import { pageOfFunction, workflowOf } from "./schedules.js";
import { readWorkers, takesWork } from "./workers.js";

const ROWS_MAX = 6;
const QUEUES_MAX = 1000;

const COUNTS = [
  { title: "Ready", field: "ready", state: "ready" },
  { title: "Running", field: "running", state: "running", tone: "busy" },
  { title: "Failed", field: "failed", state: FAILED.join(","), tone: "critical" },
  { title: "Blocked", field: "blocked", state: "blocked", tone: "critical" },
];

const sum = (rows, field) => rows.reduce((total, row) => total + row[field], 0);

async function read(get) {
  const [{ functions }, { workers }, { queues }] = await Promise.all([
    get("v1/functions"),
    readWorkers(get),
    get("v1/queues", { limit: QUEUES_MAX }),
  ]);
  const mayBlock = functions.some((each) => isOfUser(each) && each.counts.delayed);
  const blocks = mayBlock ? (await get("v1/blocked-runs")).functions : [];
  const live = workers.filter(takesWork);
  const rows = functions.filter(isOfUser).map(({ function: name, engine, counts }) => {
    const { blocked = 0, more = false } = blocks.find((each) => each.function === name) ?? {};
    const serving = engine ? null : live.filter((each) => each.functions.includes(name)).length;
    return { ...counts, name, failed: counts.failed + counts.timed_out, blocked, more, serving };
  });
  const trouble = (row) => row.failed + row.blocked + (row.serving === 0 ? row.ready : 0);
  rows.sort((a, b) => trouble(b) - trouble(a) || b.ready + b.running - a.ready - a.running);
  return { functions: rows, workers: live.length, queues };
}

/** Groups are not listed across streams, but each node reports those with the most dead letters. */
function deadLetters(queues, status, namespace) {
  const reports = (status.reports ?? []).filter((report) => report.node_id !== status.node_id);
  const groups = new Map();
  for (const each of [status, ...reports].flatMap((report) => report.vitals?.affected ?? [])) {
    if (each.code !== "group_dead_letters" || each.namespace !== namespace) continue;
    const to = href(["streams", each.name, "groups", each.group], { tab: "dead" });
    groups.set(to, { name: `${each.name} · ${each.group}`, kind: "group", dead: each.amount, to });
  }
  const ofQueue = ({ queue: name, dead }) => {
    return { name, kind: "queue", dead, to: href(["queues", name], { tab: "dead" }) };
  };
  const all = [...queues.filter(({ dead }) => dead).map(ofQueue), ...groups.values()];
  return all.sort((a, b) => b.dead - a.dead);
}

const atLeast = (number, isMore) => count(number) + (isMore ? "+" : "");

function Runs({ row, of: { field, state, tone } }) {
  if (!row[field]) return html`<span class="muted">0</span>`;
  const text = atLeast(row[field], field === "blocked" && row.more);
  return html`<a href=${href(["runs"], { function: row.name, state })}>
    ${tone === "critical" ? html`<${Badge} tone=${tone}>${text}<//>` : text}
  </a>`;
}

function Serving({ row: { name, serving, ready } }) {
  if (serving === null) return html`<span class="muted">engine</span>`;
  if (serving) return html`<a href=${href(["workers"], { filter: name })}>${count(serving)}</a>`;
  return ready ? html`<${Badge} tone="warning">none<//>` : html`<span class="muted">0</span>`;
}

const FUNCTION_COLUMNS = [
  {
    title: "Function",
    kind: "long",
    cell: ({ name }) => html`<${Name} of=${workflowOf(name) ?? name} to=${pageOfFunction(name)} />`,
  },
  ...COUNTS.map((each) => ({
    title: each.title,
    kind: "number",
    cell: (row) => html`<${Runs} row=${row} of=${each} />`,
  })),
  { title: "Workers", kind: "number", cell: (row) => html`<${Serving} row=${row} />` },
];

const DEAD_COLUMNS = [
  {
    title: "Dead letters in",
    kind: "long",
    cell: ({ name, to }) => html`<${Name} of=${name} to=${to} />`,
  },
  { title: "Kind", kind: "muted", cell: ({ kind }) => kind },
  { title: "Count", kind: "number", cell: (row) => html`<${Count} of=${row.dead} tone="critical" />` },
];

const Total = ({ title, total, isMore, tone = "", to }) =>
  html`<a href=${to}>
    <span class="dot ${total ? tone : ""}">${title}</span>${" "}
    <strong class=${total ? "" : "muted"}>${atLeast(total, isMore)}</strong>
  </a>`;

const First = ({ label, columns, rows, id, rest }) =>
  rows.length > 0 &&
  html`<${Table} label=${label} columns=${columns} rows=${rows.slice(0, ROWS_MAX)} id=${id} />
    ${rows.length > ROWS_MAX && html`<p class="foot">${rest}</p>`}`;

export function Work({ route, status }) {
  const live = useLive(read);
  const listed = ({ functions, workers, queues }) => {
    const dead = deadLetters(queues, status, route.namespace);
    const all = href(["runs"], { tab: "functions" });
    return html`<nav class="figures" aria-label="Totals">
        ${COUNTS.map(
          ({ title, field, state, tone }) =>
            html`<${Total}
              title=${title}
              total=${sum(functions, field)}
              isMore=${field === "blocked" && functions.some((row) => row.more)}
              tone=${tone}
              to=${href(["runs"], { state })}
            />`,
        )}
        <${Total} title="Workers" total=${workers} tone="good" to=${href(["workers"])} />
        <${Total}
          title="Dead letters"
          total=${sum(dead, "dead")}
          tone="critical"
          to=${dead[0]?.to ?? href(["queues"])}
        />
      </nav>
      <${First}
        label="Functions"
        columns=${FUNCTION_COLUMNS}
        rows=${functions}
        id=${(row) => row.name}
        rest=${html`<a href=${all}>All ${plural(functions.length, "function")}</a>`}
      />
      <${First}
        label="Dead letters"
        columns=${DEAD_COLUMNS}
        rows=${dead}
        id=${(row) => row.to}
        rest="${count(dead.length - ROWS_MAX)} more have dead letters."
      />`;
  };
  return html`<${Card} title="Work in ${shown(route.namespace)}">
    <${Loaded} live=${live}>${listed}<//>
  <//>`;
}
