import { path, useLive, write } from "../api.js";
import { shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { capital, count, NOTHING, span } from "../format.js";
import { go, href, varied } from "../route.js";
import {
  Ago,
  Card,
  Code,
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
import { html, useLayoutEffect, useState } from "../vendor/standalone.module.js";
import { emit, FunctionTable, isOfUser } from "./functions.js";
import { isRunId, Run, State, STATES, Tags } from "./run.js";
import { BulkActions } from "./run_bulk.js";
import { filterOf, Filters, NO_FILTER, statesOf } from "./run_filter.js";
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

/** The runs that are ticked, by their ids. They stay so when newer runs push them off the page. */
function useSelection(filter, listed) {
  const [ticked, setTicked] = useState(new Map());
  const clear = () => setTicked(new Map());
  useLayoutEffect(() => void (ticked.size && clear()), [filter]);
  const set = (runs, isTicked) => {
    const next = new Map(ticked);
    runs.forEach((run) => (isTicked ? next.set(run.id, run) : next.delete(run.id)));
    setTicked(next);
  };
  const box = (label, runs) =>
    html`<input
      type="checkbox"
      aria-label=${label}
      checked=${runs.every(({ id }) => ticked.has(id))}
      onChange=${({ target }) => set(runs, target.checked)}
    />`;
  const latest = (run) => listed.find(({ id }) => id === run.id) ?? run;
  return { selected: [...ticked.values()].map(latest), box, clear };
}

function LastError({ run }) {
  const text = run.blocked ?? (run.state === "completed" ? null : run.error);
  return text && html`<span class="clipped" title=${text}>${shown(text.split("\n")[0])}</span>`;
}

const columnsOf = (rows, box) => [
  { head: box("Select this page", rows), kind: "tick", cell: (run) => box(`Select ${run.id}`, [run]) },
  {
    title: "Run",
    kind: "run",
    cell: ({ id, key }) =>
      html`<a class="mono" href=${href(["runs", id])}>${id}</a>
        ${key && html`<span class="clipped muted" title=${shown(key)}>key ${shown(key)}</span>`}`,
  },
  { title: "Function", kind: "long", cell: (run) => html`<${Name} of=${run.function} />` },
  rows.some((run) => run.tags.length > 0) && {
    title: "Tags",
    kind: "long",
    cell: (run) => html`<${Tags} of=${run} />`,
  },
  { title: "State", cell: (run) => html`<${State} run=${run} />` },
  rows.some((run) => LastError({ run })) && {
    title: "Error",
    kind: "wide error",
    cell: (run) => html`<${LastError} run=${run} />`,
  },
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
        href=${varied({ state: state === chosen ? null : state, cursor: null })}
        aria-current=${statesOf(route.query).includes(state) ? "true" : null}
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
    also=${NO_FILTER}
  />`;

const emitButton = html`<button onClick=${() => emit()}>Emit an event</button>`;

/** Asks for the schedules only if one of these functions has one. */
async function schedulesOf(get, functions, name) {
  const isScheduled = (each) =>
    name ? each.function === `@schedule/${name}` : each.function.startsWith("@schedule/");
  if (!functions.some(isScheduled)) return [];
  return (await get("v1/schedules", { named: false })).schedules;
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
  const { function: name, state, key, tag, label, since, until, cursor, id = "" } = route.query;
  const filter = JSON.stringify([name, state, key, tag, label, since, until]);
  const live = useLive(
    async (get) => {
      const { functions } = await get("v1/functions");
      if (name && !functions.some((each) => each.function === name)) return { functions, runs: [] };
      return {
        functions,
        schedules: name ? await schedulesOf(get, functions, name) : [],
        ...(await get("v1/runs", { ...filterOf(route.query), cursor, limit: PAGE })),
        filter,
      };
    },
    [filter, cursor],
  );
  const functions = live.data?.functions ?? [];
  const startable = functions.filter((each) => !each.deleted && isOfUser(each));
  const chosen = functions.filter((each) => each.function === name && isOfUser(each));
  const wanted = id.trim();
  const { selected, box, clear } = useSelection(filter + wanted, live.data?.runs ?? []);
  const listed = ({ runs, filter: answered = filter }) => {
    // The rows of an earlier filter must not pass for the answer to one that is refused.
    if (live.error && answered !== filter) return null;
    const rows = runs.filter((run) => run.id.includes(wanted));
    if (rows.length) {
      return html`<${BulkActions} route=${route} selected=${selected} clear=${clear} />
        <${Table} label="Runs" columns=${columnsOf(rows, box)} rows=${rows} id=${(run) => run.id} />`;
    }
    if (isRunId(wanted)) {
      return html`<${Empty} title="The run is not on this page">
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
    <${Card} key="runs" >
      <${Filters} route=${route} functions=${functions} />
      <${Loaded} live=${live}>${listed}<//>
      <${Pager} route=${route} next=${live.data?.cursor} />
    <//>
  `;
}

export const Runs = ({ route }) =>
  route.path[1]
    ? html`<${Run} route=${route} id=${route.path[1]} />`
    : html`<${route.query.tab === "functions" ? Functions : List} route=${route} />`;
