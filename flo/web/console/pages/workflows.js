import { inNamespace, path, useLive, write } from "../api.js";
import { shown } from "../bytes.js";
import { Diagram, STATUS_TONES } from "../diagram.js";
import { ask, Field } from "../dialog.js";
import { count } from "../format.js";
import { go, href } from "../route.js";
import {
  Action,
  Ago,
  Badge,
  Card,
  Choice,
  Code,
  Empty,
  Figures,
  Filter,
  Heading,
  Loaded,
  Name,
  PAGE,
  Pager,
  Table,
} from "../ui.js";
import { html, useRef } from "../vendor/standalone.module.js";
import { ScheduleTable, workflowOf } from "./schedules.js";
import { Status, WorkflowRun } from "./workflow_run.js";

const FIRST = `kind: Workflow
name: greeting
version: "1"
start:
  run: "@actions/greet"
  transitions:
    success: flo.Completed`;

const deploy = (name, source = FIRST) =>
  ask({
    title: name ? `Change ${shown(name)}` : "Deploy a workflow",
    text: "New runs follow this definition. Existing runs keep theirs.",
    fields: html`${!name && html`<${Field} label="Name" name="name" initial="greeting" required />`}
      <${Field} label="Definition" name="source" lines="16" initial=${source} required />`,
    verb: "Deploy",
    run: async (form) => {
      await write("PUT", path`workflows/${name ?? form.name}`, { body: form.source });
      if (!name) go(["workflows", form.name]);
      return "Deployed the workflow.";
    },
  });

const start = (name, { idempotency }) =>
  ask({
    title: `Start ${shown(name)}`,
    fields: html`<${Field} label="Input as JSON" name="input" lines="5" placeholder="{}" />
      <${Field} label="Idempotency key" name="key" required=${idempotency === "required"} />`,
    verb: "Start",
    run: async ({ input, key }) => {
      const options = { body: input, query: { key } };
      const { run } = await write("POST", path`workflows/${name}/runs`, options);
      go(["workflows", name, "runs", run]);
      return "Started the run.";
    },
  });

async function switchTo(name, verb) {
  await write("POST", path`workflows/${name}/${verb}`);
  return verb === "enable" ? "Enabled the workflow." : "Disabled the workflow. Its runs continue.";
}

const State = ({ of: { disabled } }) =>
  html`<${Badge} tone=${disabled ? "warning" : "good"}>${disabled ? "disabled" : "enabled"}<//>`;

const named = ({ workflow }) =>
  html`<${Name} of=${workflow} to=${href(["workflows", workflow])} />`;

/** The runs of one workflow, or of all. */
function RunList({ route, name }) {
  const { status, search, cursor } = route.query;
  const live = useLive(
    (get) => get("v1/workflow-runs", { workflow: name, status, search, cursor, limit: PAGE }),
    [status, search, cursor],
  );
  const statuses = Object.keys(STATUS_TONES).map((each) => [each, each.replace("_", " ")]);
  const columns = [
    {
      title: "Run",
      kind: "long mono",
      cell: ({ workflow, run }) =>
        html`<a href=${href(["workflows", workflow, "runs", run])}>${shown(run)}</a>`,
    },
    !name && { title: "Workflow", kind: "long", cell: named },
    { title: "Status", cell: (run) => html`<${Status} of=${run.status} />` },
    { title: "Started", kind: "number", cell: (run) => html`<${Ago} ms=${run.created_ms} />` },
  ];
  const listed = ({ runs, cursor: next }) => {
    if (runs.length) {
      return html`<${Table} label="Runs" columns=${columns} rows=${runs} id=${({ run }) => run} />`;
    }
    if (next) return html`<${Empty} title="None so far">Select Next to search older runs.<//>`;
    return html`<${Empty} title=${status || search ? "No run matches" : "No runs"} />`;
  };
  const tools = html`
    <${Filter} route=${route} name="search" label="Id, step, input or attribute" />
    <${Choice} route=${route} name="status" label="Status"
      options=${[["", "Any status"], ...statuses]} />
  `;
  return html`<${Card} title="Runs" tools=${tools}>
    <${Loaded} live=${live}>${listed}<//>
    <${Pager} route=${route} next=${live.data?.cursor} />
  <//>`;
}

const COLUMNS = [
  { title: "Workflow", kind: "long", cell: named },
  { title: "Version", kind: "long", cell: ({ version }) => shown(version) },
  { title: "State", cell: (row) => html`<${State} of=${row} />` },
  { title: "Deployed", kind: "number", cell: (row) => html`<${Ago} ms=${row.deployed_ms} />` },
];

function List({ route }) {
  const { after } = route.query;
  const live = useLive((get) => get("v1/workflows", { cursor: after, limit: PAGE }), [after]);
  const listed = ({ workflows: rows }) =>
    rows.length
      ? html`<${Table} label="Workflows" columns=${COLUMNS} rows=${rows}
          id=${(row) => row.workflow} />`
      : html`<${Empty} title="No workflows yet">
            A workflow lists steps in YAML or JSON. Deploy one here, or with${" "}
            <code>flo workflow sync</code>.
          <//>
          <div class="inside"><${Code} label="Example" text=${FIRST} /></div>`;
  return html`
    <${Heading} title="Workflows">
      <button class="solid" onClick=${() => deploy()}>Deploy a workflow</button>
    <//>
    <${Card} key="workflows">
      <${Loaded} live=${live}>${listed}<//>
      <${Pager} route=${route} name="after" next=${live.data?.cursor} />
    <//>
    ${live.data?.workflows.length > 0 && html`<${RunList} key="runs" route=${route} />`}
  `;
}

async function findWorkflow(get, name) {
  for (let cursor; cursor !== null;) {
    const page = await get("v1/workflows", { cursor, limit: 1000 });
    const found = page.workflows.find(({ workflow }) => workflow === name);
    if (found) return found;
    cursor = page.cursor;
  }
  return null;
}

const Definition = ({ route, row, program, source, schedules }) => html`
  <${Figures}
    key="figures"
    of=${{
      State: html`<${State} of=${row} />`,
      Version: shown(row.version),
      Deployed: html`<${Ago} ms=${row.deployed_ms} />`,
      Steps: count(Object.keys(program.steps).length),
      ...(program.trigger && { "Triggered by stream": shown(program.trigger.stream) }),
    }}
  />
  ${
    schedules.length > 0 &&
    html`<${Card} key="schedule" title="Schedule"><${ScheduleTable} rows=${schedules} /><//>`
  }
  <div class="pair" key="definition">
    <${Card} title="Steps"><${Diagram} program=${program} /><//>
    <${Card} title="Source">
      <div class="inside"><pre class="block source" tabindex="0">${source}</pre></div>
    <//>
  </div>
  <${RunList} key="runs" route=${route} name=${row.workflow} />
`;

function Workflow({ route, name }) {
  const known = useRef({}).current;
  const live = useLive(async (get) => {
    const row = await findWorkflow(get, name);
    if (!row) return null;
    if (known.at !== row.deployed_ms) {
      const [program, source] = await Promise.all([
        get(path`workflows/${name}/program`),
        get.with("GET", path`workflows/${name}`, { query: inNamespace(), asText: true }),
      ]);
      Object.assign(known, { at: row.deployed_ms, program, source });
    }
    const all = known.program.schedule
      ? (await get("v1/schedules", { named: false })).schedules
      : [];
    return { ...known, row, schedules: all.filter((each) => workflowOf(each.function) === name) };
  });
  const { row, program, source } = live.data ?? {};
  return html`
    <${Heading} title=${name} above=${[["Workflows", ["workflows"]]]}>
      ${
        row &&
        html`<${Action} run=${() => switchTo(name, row.disabled ? "enable" : "disable")}>
            ${row.disabled ? "Enable" : "Disable"}
          <//>
          <button onClick=${() => deploy(name, source)}>Change</button>
          ${
            !row.disabled &&
            html`<button class="solid" onClick=${() => start(name, program)}>Start a run</button>`
          }`
      }
    <//>
    <${Loaded} live=${live}>
      ${(data) =>
        data
          ? html`<${Definition} route=${route} ...${data} />`
          : html`<${Card}><${Empty} title="There is no such workflow" /><//>`}
    <//>
  `;
}

export function Workflows({ route }) {
  const [, name, , id] = route.path;
  if (id) return html`<${WorkflowRun} route=${route} name=${name} id=${id} />`;
  return html`<${name ? Workflow : List} route=${route} name=${name} />`;
}
