import { path, useLive, write } from "../api.js";
import { shown } from "../bytes.js";
import { NOTHING, span } from "../format.js";
import { go, href } from "../route.js";
import {
  Action,
  Ago,
  Badge,
  Card,
  Count,
  Empty,
  Filter,
  Heading,
  Loaded,
  Name,
  PAGE,
  Pager,
  Table,
} from "../ui.js";
import { html } from "../vendor/standalone.module.js";

const WORKFLOW = "@workflow/";

/** The name of the workflow that a function is, or null. */
export const workflowOf = (name) =>
  name.startsWith(WORKFLOW) ? name.slice(WORKFLOW.length) : null;

/** The page of a function's runs. */
export const pageOfFunction = (name) =>
  workflowOf(name) ? href(["workflows", workflowOf(name)]) : href(["runs"], { function: name });

const runPath = (name, id) =>
  workflowOf(name) ? ["workflows", workflowOf(name), "runs", id] : ["runs", id];

export const Rule = ({ of: { cron, interval_ms: interval, timezone } }) =>
  cron
    ? html`<code>${shown(cron)}</code> <span class="muted">${timezone}</span>`
    : `every ${span(interval)}`;

async function order({ function: name, name: own }, verb, done) {
  const { changed } = await write("POST", path`schedules/${name}/${verb}`, {
    query: { name: own },
  });
  return changed ? done : "Nothing was changed: the schedule was already in this state.";
}

async function runNow({ function: name, name: own }) {
  const { id } = await write("POST", path`schedules/${name}/run`, { query: { name: own } });
  go(runPath(name, id));
  return "Started the run.";
}

const COLUMNS = [
  {
    title: "Function",
    kind: "long",
    cell: (row) => html`<${Name} of=${row.function} to=${pageOfFunction(row.function)} />
      ${row.name && html`<span class="clipped muted" title=${shown(row.name)}>${shown(row.name)}</span>`}`,
  },
  { title: "Rule", kind: "long", cell: (row) => html`<${Rule} of=${row} />` },
  {
    title: "Next time",
    kind: "number",
    cell: ({ paused, next_ms: next }) =>
      paused ? html`<${Badge} tone="warning">paused<//>` : html`<${Ago} ms=${next} />`,
  },
  {
    title: "Last run",
    kind: "number",
    cell: ({ function: name, last_run: id, last_ms: last }) =>
      id ? html`<a href=${href(runPath(name, id))}><${Ago} ms=${last} /></a>` : NOTHING,
  },
  { title: "Skipped", kind: "number", cell: (row) => html`<${Count} of=${row.skipped} />` },
  {
    kind: "end",
    cell: (row) =>
      html`<div class="actions">
        <${Action}
          run=${() =>
            row.paused
              ? order(row, "resume", "Resumed the schedule.")
              : order(row, "pause", "Paused the schedule.")}
        >
          ${row.paused ? "Resume" : "Pause"}
        <//>
        <${Action} run=${() => runNow(row)}>Run now<//>
      </div>`,
  },
];

const idOf = (row) => JSON.stringify([row.function, row.name]);

export const ScheduleTable = ({ rows }) =>
  html`<${Table} label="Schedules" columns=${COLUMNS} rows=${rows} id=${idOf} />`;

export function Schedules({ route }) {
  const { filter, cursor } = route.query;
  const live = useLive(
    (get) => get("v1/schedules", { contains: filter, cursor, limit: PAGE }),
    [filter, cursor],
  );
  const listed = ({ schedules: rows }) => {
    if (rows.length) return html`<${ScheduleTable} rows=${rows} />`;
    if (filter || cursor) return html`<${Empty} title="No schedule matches" />`;
    return html`<${Empty} title="No schedules yet">
      Give a function <code>every="0 9 * * 1-5"</code>, or a workflow the key${" "}
      <code>schedule</code>.
    <//>`;
  };
  return html`
    <${Heading} title="Schedules" />
    <${Card} tools=${html`<${Filter} route=${route} name="filter" label="Function or name" />`}>
      <${Loaded} live=${live}>${listed}<//>
      <${Pager} route=${route} next=${live.data?.cursor} />
    <//>
  `;
}
