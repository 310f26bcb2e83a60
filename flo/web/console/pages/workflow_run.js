// One run of a workflow: its path in the picture, and its history.

import { path, unlessMissing, useLive, write } from "../api.js";
import { bytesIn, shown } from "../bytes.js";
import { Diagram, pathOf, STATUS_TONES } from "../diagram.js";
import { ask, Field } from "../dialog.js";
import { clock, date, NOTHING, span } from "../format.js";
import { href } from "../route.js";
import {
  Ago,
  Alert,
  Badge,
  Card,
  Empty,
  Figures,
  Filter,
  Heading,
  Loaded,
  Name,
  pageOf,
  Pager,
  Table,
} from "../ui.js";
import { html, useRef } from "../vendor/standalone.module.js";
import { Data } from "./run.js";

export const Status = ({ of }) =>
  html`<${Badge} tone=${STATUS_TONES[of]}>${of.replace("_", " ")}<//>`;

const signal = (run) =>
  ask({
    title: "Send a signal",
    text: "The signal is buffered until a step waits for a signal of this type.",
    fields: html`<${Field} label="Type" name="type" initial=${run.signal ?? ""} required />
      <${Field} label="Payload as JSON" name="payload" lines="4" placeholder="none" />`,
    verb: "Send",
    run: async ({ type, payload }) => {
      await write("POST", path`workflow-runs/${run.id}/signals/${type}`, { body: payload });
      return "Sent the signal.";
    },
  });

const cancel = (run) =>
  ask({
    title: `Cancel this run of ${shown(run.workflow)}`,
    text: "Child runs that no other run waits for are cancelled too. Finished steps are not compensated.",
    fields: html`<${Field} label="Reason" name="reason" placeholder="none" />`,
    destroys: run.workflow,
    verb: "Cancel the run",
    run: async ({ reason }) => {
      await write("POST", path`workflow-runs/${run.id}/cancel`, { query: { reason } });
      return "The run has ended.";
    },
  });

const COLUMNS = [
  {
    title: "Time",
    kind: "tight muted",
    cell: ({ at_ms: at }) => html`<time title=${date(at)}>${clock(at)}</time>`,
  },
  { title: "Event", kind: "tight", cell: ({ type }) => shown(type.replaceAll("_", " ")) },
  { title: "Detail", kind: "long", cell: ({ detail }) => shown(detail) },
];

function History({ route, events }) {
  const numbered = events.map((event, number) => ({ ...event, number }));
  const textOf = ({ type, detail }) => `${type.replaceAll("_", " ")} ${detail}`;
  const { rows, next } = pageOf(route, numbered, textOf);
  return html`<${Card}
    title="History"
    tools=${html`<${Filter} route=${route} name="filter" label="Event or detail" />`}
  >
    ${
      rows.length
        ? html`<${Table} label="History" columns=${COLUMNS} rows=${rows}
            id=${(row) => row.number} />`
        : html`<${Empty} title=${events.length ? "No event matches" : "The run has not started"} />`
    }
    <${Pager} route=${route} next=${next} />
  <//>`;
}

const Details = ({ route, run, program, events }) => html`
  <${Figures}
    key="figures"
    of=${{
      Status: html`<${Status} of=${run.status} />`,
      Step: html`<${Name} of=${run.step} />`,
      ...(run.signal && { "Waits for the signal": html`<${Name} of=${run.signal} />` }),
      Version: shown(run.version),
      Started: html`<${Ago} ms=${run.created_ms} />`,
      Took: run.ended_ms ? span(run.ended_ms - run.created_ms) : NOTHING,
    }}
  />
  ${
    run.error &&
    html`<${Alert} key="error">
    <strong>The run ended without a result</strong>
    <pre>${run.error}</pre>
  <//>`
  }
  <div class="pair tops" key="path">
    <${Card} title="Path">
      <${Diagram} program=${program} taken=${pathOf(events, program)} status=${run.status} />
    <//>
    <${History} route=${route} events=${events} />
  </div>
  <div class="pair" key="data">
    <${Data} title="Input" bytes=${bytesIn(run, "input")} none="None." />
    <${Data}
      title="Output"
      bytes=${bytesIn(run, "output")}
      none=${run.ended_ms ? "None." : "None yet."}
    />
  </div>
`;

/** Reads on from the last page: the `full` ones before it do not change. */
async function readHistory(get, id, known) {
  for (;;) {
    const query = { limit: 1000, cursor: known.cursor };
    const { events, cursor } = await get(path`workflow-runs/${id}/history`, query);
    if (!cursor) return [...known.full, ...events];
    if (known.cursor === query.cursor) {
      Object.assign(known, { cursor, full: [...known.full, ...events] });
    }
  }
}

export function WorkflowRun({ route, name, id }) {
  const known = useRef({}).current;
  const live = useLive(async (get) => {
    const run = await unlessMissing(get(path`workflow-runs/${id}`));
    if (!run) return null;
    // A name is free for another run once its first one is removed.
    if (known.id !== run.id) {
      const { workflow, revision } = run;
      const program = await get(path`workflows/${workflow}/program`, { revision });
      Object.assign(known, { id: run.id, program, full: [], cursor: null });
    }
    return { run, program: known.program, events: await readHistory(get, run.id, known) };
  });
  const run = live.data?.run;
  const workflow = run?.workflow ?? name;
  const attributes = Object.entries(run?.attributes ?? {}).map(
    ([key, value]) => ` · ${shown(`${key} ${JSON.stringify(value)}`)}`,
  );
  const above = [
    ["Workflows", ["workflows"]],
    [workflow, ["workflows", workflow]],
  ];
  const note =
    run && html`<a href=${href(["runs", run.id])}>Calls and their results</a>${attributes}`;
  return html`
    <${Heading} title=${run?.run ?? id} above=${above} note=${note}>
      ${
        run &&
        !run.ended_ms &&
        html`<button class="danger" onClick=${() => cancel(run)}>Cancel</button>
          <button class="solid" onClick=${() => signal(run)}>Send a signal</button>`
      }
    <//>
    <${Loaded} live=${live}>
      ${(data) =>
        data
          ? html`<${Details} route=${route} ...${data} />`
          : html`<${Card}>
              <${Empty} title="There is no such run">Finished runs are deleted after their retention period.<//>
            <//>`}
    <//>
  `;
}
