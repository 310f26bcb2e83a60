import { path, useLive, write } from "../api.js";
import { shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { capital, count, NOTHING, span } from "../format.js";
import { go, href } from "../route.js";
import {
  Ago,
  Card,
  Choice,
  Code,
  Count,
  Empty,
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
import { emit, FunctionTable, isOfUser } from "./functions.js";
import { isRunId, Run, State, STATES } from "./run.js";
import { workflowOf } from "./schedules.js";

const FIRST = `from flo import App

app = App(edition=2)

@app.function
async def greet(name: str) -> str:
    return f"Hello, {name}"`;

const start = (functions, chosen) =>
  ask({
    title: "Start a run",
    fields: html`<label class="field">
        <span>Function</span>
        <select name="at">
          ${functions.map(
            ({ function: name }, at) =>
              html`<option value=${at} selected=${name === chosen || undefined}>
                ${shown(name)}
              </option>`,
          )}
        </select>
      </label>
      <${Field} label="Input as JSON" name="input" lines="5" placeholder="none" />`,
    verb: "Start",
    run: async ({ at, input }) => {
      const { function: name, app } = functions[at];
      const workflow = workflowOf(name);
      if (workflow) {
        const { run } = await write("POST", path`workflows/${workflow}/runs`, { body: input });
        go(["workflows", workflow, "runs", run]);
        return "Started the run.";
      }
      const target = app === null ? path`actions/${name}/invoke` : path`functions/${name}/runs`;
      go(["runs", (await write("POST", target, { body: input })).id]);
      return "Started the run.";
    },
  });

const COLUMNS = [
  {
    title: "Run",
    kind: "tight mono",
    cell: ({ id }) => html`<a href=${href(["runs", id])}>${id}</a>`,
  },
  { title: "Function", kind: "long", cell: (run) => html`<${Name} of=${run.function} />` },
  { title: "State", cell: (run) => html`<${State} run=${run} />` },
  { title: "Steps", kind: "number", cell: (run) => html`<${Count} of=${run.step_count} />` },
  { title: "Started", kind: "number", cell: (run) => html`<${Ago} ms=${run.created_ms} />` },
  {
    title: "Took",
    kind: "number",
    cell: (run) => (run.ended_ms ? span(run.ended_ms - run.created_ms) : NOTHING),
  },
];

/** The number of runs in each state; each leads to them. */
function Counts({ route, functions }) {
  const { function: name, state: chosen } = route.query;
  const counted = functions.filter((each) => !name || each.function === name);
  return html`<nav class="figures" aria-label="States">
    ${Object.entries(STATES).map(([state, tone]) => {
      const total = counted.reduce((sum, { counts }) => sum + (counts[state] ?? 0), 0);
      return html`<a
        href=${href(["runs"], { function: name, state: state === chosen ? null : state })}
        aria-current=${state === chosen ? "true" : null}
      >
        <span class="dot ${total ? tone : ""}">${capital(state.replace("_", " "))}</span>${" "}
        <strong class=${total ? "" : "muted"}>${count(total)}</strong>
      </a>`;
    })}
  </nav>`;
}

const Views = ({ chosen }) =>
  html`<${Tabs}
    label="View"
    tabs=${{ "": "Runs", functions: "Functions" }}
    chosen=${chosen}
    also=${{ cursor: null, function: null, state: null }}
  />`;

const emitButton = html`<button onClick=${() => emit()}>Emit an event</button>`;

/** Asks for the schedules only if one of these functions has one. */
async function schedulesOf(get, functions, name) {
  const isScheduled = (each) =>
    name ? each.function === `@schedule/${name}` : each.function.startsWith("@schedule/");
  return functions.some(isScheduled) ? (await get("v1/schedules")).schedules : [];
}

function Functions({ route }) {
  const live = useLive(async (get) => {
    const { functions } = await get("v1/functions");
    return { functions, schedules: await schedulesOf(get, functions) };
  });
  const all = live.data?.functions.filter(isOfUser) ?? [];
  const { rows, next } = pageOf(route, all, (row) => row.function);
  const listed = ({ schedules }) =>
    rows.length
      ? html`<${FunctionTable} rows=${rows} schedules=${schedules} />`
      : html`<${Empty} title=${all.length ? "No function matches" : "No functions yet"} />`;
  return html`
    <${Heading} title="Functions"><${Views} chosen="functions" />${emitButton}<//>
    <${Card} tools=${html`<${Filter} route=${route} name="filter" label="Name" />`}>
      <${Loaded} live=${live}>${listed}<//>
      <${Pager} route=${route} next=${next} />
    <//>
  `;
}

function List({ route }) {
  const { function: name, state, cursor, id = "" } = route.query;
  const live = useLive(
    async (get) => {
      const { functions } = await get("v1/functions");
      if (name && !functions.some((each) => each.function === name)) return { functions, runs: [] };
      return {
        functions,
        schedules: name ? await schedulesOf(get, functions, name) : [],
        ...(await get("v1/runs", { function: name, state, cursor, limit: PAGE })),
      };
    },
    [name, state, cursor],
  );
  const functions = live.data?.functions ?? [];
  const startable = functions.filter((each) => !each.deleted && isOfUser(each));
  const chosen = functions.filter((each) => each.function === name && isOfUser(each));
  const names = [["", "All functions"], ...functions.map((each) => [each.function, each.function])];
  const states = [
    ["", "All states"],
    ...Object.keys(STATES).map((each) => [each, each.replace("_", " ")]),
  ];
  const tools = html`
    <${Filter} route=${route} name="id" label="Id of a run" />
    <${Choice} route=${route} name="function" label="Function" options=${names} />
    <${Choice} route=${route} name="state" label="State" options=${states} />
  `;
  const wanted = id.trim();
  const listed = ({ runs }) => {
    const rows = runs.filter((run) => run.id.includes(wanted));
    if (rows.length) {
      return html`<${Table} label="Runs" columns=${COLUMNS} rows=${rows} id=${(run) => run.id} />`;
    }
    if (isRunId(wanted)) {
      return html`<${Empty} title="It is not on this page">
        <a href=${href(["runs", wanted])}>Open run ${wanted}</a>
      <//>`;
    }
    if (functions.length) return html`<${Empty} title="No run matches" />`;
    return html`<${Empty} title="No functions yet">
        Save this as <code>shop.py</code>, and start <code>flo worker shop:app</code>.
      <//>
      <div class="inside"><${Code} label="Example" text=${FIRST} /></div>`;
  };
  return html`
    <${Heading} title="Runs">
      <${Views} chosen="" />${emitButton}
      ${
        startable.length > 0 &&
        html`<button class="solid" onClick=${() => start(startable, name)}>Start a run</button>`
      }
    <//>
    ${
      functions.length > 0 && html`<${Counts} key="counts" route=${route} functions=${functions} />`
    }
    ${
      chosen.length > 0 &&
      html`<${Card} key="function">
      <${FunctionTable} rows=${chosen} schedules=${live.data.schedules ?? []} />
    <//>`
    }
    <${Card} key="runs" tools=${tools}>
      <${Loaded} live=${live}>${listed}<//>
      <${Pager} route=${route} next=${live.data?.cursor} />
    <//>
  `;
}

export const Runs = ({ route }) =>
  route.path[1]
    ? html`<${Run} route=${route} id=${route.path[1]} />`
    : html`<${route.query.tab === "functions" ? Functions : List} route=${route} />`;
