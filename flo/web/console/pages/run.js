// One run, with the timeline of its steps, now or at an earlier moment.

import { path, unlessMissing, useLive, write } from "../api.js";
import { bytesIn, shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { count, NOTHING, span } from "../format.js";
import { href } from "../route.js";
import {
  Action,
  Ago,
  Alert,
  Badge,
  Card,
  Empty,
  Figures,
  Heading,
  Loaded,
  Progress,
  Sentence,
} from "../ui.js";
import { Value } from "../value.js";
import { html, useRef } from "../vendor/standalone.module.js";
import { emit } from "./functions.js";
import { edit, History, Moment, readHistory } from "./run_history.js";
import { workflowOf } from "./schedules.js";
import { Timeline } from "./timeline.js";

export const STATES = {
  ready: "",
  running: "busy",
  waiting: "other",
  delayed: "warning",
  completed: "good",
  failed: "critical",
  cancelled: "",
  timed_out: "critical",
};
export const FAILED = ["failed", "timed_out"];
const ROLLBACKS = { running: "busy", finished: "", unfinished: "critical" };
const EDITABLE = ["step", "call", "receive", "event"];

export const isRunId = (text) => /^r[0-7][0-9a-v]{25}$/.test(text);

/** Each tag leads to the runs that have it. */
export const Tags = ({ of: { tags } }) =>
  tags.map((tag, at) => html`${at > 0 && ", "}<a href=${href(["runs"], { tag })}>${shown(tag)}</a>`);

export const State = ({ run: { state, paused, blocked, rollback } }) =>
  html`<span class="badges">
    <${Badge} tone=${STATES[state]}>${state.replace("_", " ")}<//>
    ${blocked && html`<span title=${blocked}><${Badge} tone="critical">blocked<//></span>`}
    ${paused && html`<${Badge} tone="warning">paused<//>`}
    ${rollback && html`<${Badge} tone=${ROLLBACKS[rollback]}>rollback ${rollback}<//>`}
  </span>`;

async function order(run, verb, query, done) {
  const { changed } = await write("POST", path`runs/${run.id}/${verb}`, { query });
  if (changed) return done;
  const why = verb === "cancel" ? "has ended, or ends after its rollback" : "is now in a different state";
  return `Nothing was changed: the run ${why}.`;
}

function again(run, from) {
  const isComplete = run.state === "completed";
  ask({
    title: `Run ${shown(run.function)} again`,
    text: run.rollback
      ? "The run starts from its beginning. With compensate_on_cancel, an unfinished rollback must finish first."
      : "Successful steps keep their results. If you enter a step, it and all later steps run again.",
    fields: html`<${Field}
      label="From step"
      name="from"
      type="number"
      min="0"
      initial=${from ?? (isComplete ? "0" : "")}
      placeholder=${isComplete ? "" : "where the run stopped"}
      required=${isComplete}
    />`,
    verb: "Run again",
    run: (form) => order(run, "retry", { from_step: form.from }, "Retrying the run."),
  });
}

const cancel = (run) =>
  ask({
    title: `Cancel this run of ${shown(run.function)}`,
    text: "Child runs that no other run waits for are cancelled too. Compensations run only with compensate_on_cancel, the default of edition 2.",
    fields: html`<${Field} label="Reason" name="reason" placeholder="none" />`,
    destroys: run.function,
    verb: "Cancel the run",
    run: ({ reason }) => order(run, "cancel", { reason }, "Cancelled the run."),
  });

const stopRollback = (run) =>
  ask({
    title: `Stop the rollback of ${shown(run.function)}`,
    text: "The run ends at once, without its remaining compensations. You can continue the rollback later.",
    destroys: run.function,
    verb: "Stop the rollback",
    run: () => order(run, "cancel", { force: "true" }, "Stopped the rollback."),
  });

const Unfinished = ({ run }) =>
  html`<${Alert} tone="critical">
    <strong>The rollback is unfinished</strong>
    <pre>${run.not_undone}</pre>
    <${Action} run=${() => order(run, "rollback", {}, "Continuing the rollback.")}>
      Continue the rollback
    <//>
  <//>`;

const isListening = ({ kind, status }) => kind === "receive" && status === "open";

const send = (run) =>
  ask({
    title: "Send a message",
    text: "The message is buffered until the run waits for a message with this name.",
    fields: html`<${Field}
        label="Name"
        name="name"
        initial=${run.steps.find(isListening)?.name}
        required
      />
      <${Field} label="Value as JSON" name="value" lines="4" placeholder="none" />`,
    verb: "Send",
    run: async ({ name, value }) => {
      await write("POST", path`runs/${run.id}/messages/${name}`, { body: value });
      return "Sent the message.";
    },
  });

function Emit({ run }) {
  const wait = run.steps.find(({ kind, status }) => kind === "event" && status === "open");
  return wait && html`<button onClick=${() => emit(wait.name)}>Emit the event</button>`;
}

/** A run may have several mismatches. The reason of its block ends with the one to accept. */
function Accept({ run }) {
  const isOpen = ({ id, status, output }) =>
    id.startsWith("@mismatch/") && status === "done" && output === "false";
  const named = /flo run accept \w+ ([0-9]+)$/m.exec(run.why.join("\n"))?.[1];
  const record = run.steps.findLast((step) => isOpen(step) && step.id.endsWith(`/${named}`));
  if (!record) return null;
  const accept = () =>
    ask({
      title: `Accept the stored step ${named}`,
      text: record.id.startsWith("@mismatch/differs/")
        ? "The code gets the stored result, even though it now calls a different step or passes different arguments."
        : "The run continues without this step, and without the stored steps after it.",
      fields: html`<${Field} label="Reason" name="reason" maxlength="250" required />`,
      verb: "Accept",
      run: async ({ reason }) => {
        await write("POST", path`runs/${run.id}/steps/${named}/accept`, { query: { reason } });
        return "Accepted the stored step.";
      },
    });
  return html`<button class="solid" onClick=${accept}>Accept step ${named}</button>`;
}

function AcceptArguments({ run }) {
  const last = run.steps.at(-1);
  const isOpen = last?.id.startsWith("@mismatch/arguments/") && last.output === "false";
  if (!run.blocked || !isOpen || last.status !== "done") return null;
  const accept = () =>
    ask({
      title: "Accept changed arguments",
      text: "The code gets the results of all stored steps, whatever arguments it passes to them.",
      fields: html`<${Field} label="Reason" name="reason" maxlength="250" required />`,
      verb: "Accept",
      run: async ({ reason }) => {
        const target = path`runs/${run.id}/accept-arguments`;
        const { accepted } = await write("POST", target, { query: { reason } });
        return accepted ? "Accepted the arguments." : "Nothing was changed: the run has continued.";
      },
    });
  return html`<button onClick=${accept}>Accept all arguments</button>`;
}

const Actions = ({ run }) =>
  run.ended_ms
    ? html`<button class="solid" onClick=${() => again(run)}>Run again</button>`
    : html`${
          run.rollback === "running"
            ? html`<button class="danger" onClick=${() => stopRollback(run)}>Stop the rollback</button>`
            : html`<button class="danger" onClick=${() => cancel(run)}>Cancel</button>`
        }
        <${Action}
          run=${() =>
            run.paused
              ? order(run, "resume", {}, "Resumed the run.")
              : order(run, "pause", {}, "Paused the run.")}
        >
          ${run.paused ? "Resume" : "Pause"}
        <//>
        <button onClick=${() => send(run)}>Send a message</button>
        <${Emit} run=${run} /><${AcceptArguments} run=${run} /><${Accept} run=${run} />`;

function StepActions({ run, step }) {
  if (step.status === "dropped") return null;
  const isEditable =
    EDITABLE.includes(step.kind) && step.status !== "abandoned" && !run.function.startsWith("@");
  if (run.state === "running") {
    return isEditable && html`<p class="muted">Pause the run to edit this output.</p>`;
  }
  return html`<div class="actions">
    ${
      isEditable &&
      html`<button class="small" onClick=${() => edit(run, step)}>Edit the output</button>`
    }
    ${
      run.ended_ms &&
      html`<button class="small" onClick=${() => again(run, step.number)}>Repeat from here</button>`
    }
  </div>`;
}

export const Data = ({ title, bytes, none }) =>
  html`<${Card} title=${title}>
    <div class="inside">
      ${bytes?.length ? html`<${Value} bytes=${bytes} />` : html`<p class="muted">${none}</p>`}
    </div>
  <//>`;

/** While a step waits for its next attempt, the run has a traceback but no error. */
const Failure = ({ run: { error, traceback, ended_ms: ended } }) =>
  html`<${Alert} tone=${ended ? "critical" : "warning"}>
    <strong>${ended ? "The run ended without a result" : "An attempt has failed"}</strong>
    ${error && html`<pre>${error}</pre>`}
    ${
      traceback &&
      html`<pre class="block traceback" role="group" aria-label="Traceback" tabindex="0">${traceback}</pre>`
    }
  <//>`;

function RunProgress({ run: { progress, state } }) {
  const { done, total, message } = progress;
  const amount = [done, total].filter((it) => it !== null).map((it) => it.toLocaleString("en-US"));
  const text = [amount.join(" of "), shown(message)].filter(Boolean).join(" · ");
  const hasBar = total || state === "running";
  return html`<${Card} title="Progress">
    <div class="inside">
      ${hasBar ? html`<${Progress} done=${done} of=${total}>${text}<//>` : html`<p>${text}</p>`}
    </div>
  <//>`;
}

const Details = ({ route, run, history, at }) => html`
  ${at !== null && html`<${Moment} key="moment" at=${at} history=${history} />`}
  <${Figures}
    key="figures"
    of=${{
      State: html`<${State} run=${run} />`,
      Started: html`<${Ago} ms=${run.created_ms} />`,
      Took: run.ended_ms ? span(run.ended_ms - run.created_ms) : NOTHING,
      Steps: count(run.step_count),
      "Picked up by a worker": `${count(run.attempt)}×`,
      Priority: run.priority,
    }}
  />
  ${run.progress && html`<${RunProgress} key="progress" run=${run} />`}
  ${run.rollback === "unfinished" && html`<${Unfinished} key="rollback" run=${run} />`}
  ${(run.error || run.traceback) && html`<${Failure} key="error" run=${run} />`}
  ${
    run.why.length > 0 &&
    html`<div key="why" class="alert busy">
    <div>${run.why.map((text) => html`<p><${Sentence} text=${text} /></p>`)}</div>
  </div>`
  }
  ${
    run.steps.length > 0 &&
    html`<${Timeline} key="steps" route=${route} run=${run} at=${at} Actions=${StepActions} />`
  }
  <div class="pair" key="data">
    <${Data} title="Input" bytes=${bytesIn(run, "input")} none="None." />
    <${Data}
      title="Output"
      bytes=${bytesIn(run, "output")}
      none=${run.ended_ms ? "None." : "None yet."}
    />
  </div>
  <${History} key="history" route=${route} history=${history} at=${at} />
`;

/** The whole run. Only its changes are fetched; `known` keeps the rest. */
async function readRun(get, id, known) {
  const before = known.run?.id === id ? known.run : null;
  const query = { cursor: before && known.cursor };
  const { run, whole, cursor } = await get(path`runs/${id}/changes`, query);
  if (!run) return before;
  if (!whole) {
    // Of a large run, the node has sent only the latest steps.
    const [steps, first] = [[...before.steps], before.steps[0]?.number ?? 0];
    for (const step of run.steps) if (step.number >= first) steps[step.number - first] = step;
    Object.assign(run, { steps, input: before.input, input_base64: before.input_base64 });
  }
  Object.assign(known, { run, cursor });
  return run;
}

export function Run({ route, id }) {
  const known = useRef({}).current;
  const read = async (get) => {
    const run = await readRun(get, id, known);
    return { run, ...(await readHistory(get, run, route, known)) };
  };
  const live = useLive(
    (get) => (isRunId(id) ? unlessMissing(read(get)) : null),
    [route.query.at, route.query.history, route.query.entries],
  );
  const { run, past, history, at } = live.data ?? {};
  const workflow = run && workflowOf(run.function);
  const alike = FAILED.includes(run?.state) && { function: run.function, state: FAILED.join(",") };
  const note =
    run &&
    html`<span class="mono">${id}</span>
      ${run.key && ` · key ${shown(run.key)}`}
      ${run.worker && ` · worker ${shown(run.worker)}`}
      ${run.tags.length > 0 && html` · tags <${Tags} of=${run} />`}
      ${run.labels.length > 0 && ` · needs ${shown(run.labels.join(", "))}`}
      ${run.parent && html` · <a href=${href(["runs", run.parent])}>parent run</a>`}
      ${alike && html` · <a href=${href(["runs"], alike)}>failed runs of this function</a>`}
      ${workflow && html` · <a href=${href(["workflows", workflow, "runs", id])}>workflow view</a>`}`;
  return html`
    <${Heading} title=${run?.function ?? id} above=${[["Runs", ["runs"]]]} note=${note}>
      ${
        run?.function.startsWith("@schedule/")
          ? html`<a href=${href(["schedules"])}>This internal run is the timer of a schedule</a>`
          : run && !past && html`<${Actions} run=${run} />`
      }
    <//>
    <${Loaded} live=${live}>
      ${() =>
        run
          ? html`<${Details} route=${route} run=${past ?? run} history=${history} at=${at} />`
          : html`<${Card}>
              <${Empty} title="There is no such run">Finished runs are deleted after their retention period.<//>
            <//>`}
    <//>
  `;
}
