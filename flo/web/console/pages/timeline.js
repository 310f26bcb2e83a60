// The steps of a run as bars on its time axis.

import { bytesIn, shown } from "../bytes.js";
import { date, NOTHING, span } from "../format.js";
import { href } from "../route.js";
import { Badge, Card, Empty, Filter, Name, pageOf, Pager } from "../ui.js";
import { Value } from "../value.js";
import { html, useState } from "../vendor/standalone.module.js";
import { editedSteps } from "./run_history.js";

const TONES = {
  open: "other",
  done: "good",
  elapsed: "good",
  accepted: "good",
  began: "warning",
  found: "warning",
  "timed out": "warning",
  failed: "critical",
  unfinished: "critical",
  "not undone": "critical",
};
const LIMITED_WAITS = ["receive", "event", "call"];
const INSTANTS = ["value", "post"];

/**
 * What a step means, where its stored kind and status would mislead: a worker stores its own
 * records as steps that are done, and a failed attempt as the wait for the next one. The command
 * line's `step_labels.py` has the same rules.
 */
function meaningOf({ id, kind, name, status, output, detail }) {
  if (kind === "try") return { kind: "attempt", status: "failed" };
  if (LIMITED_WAITS.includes(kind) && status === "elapsed") return { status: "timed out" };
  if (id.startsWith("@compensate/")) {
    const about = "This compensation runs only during a rollback, and then appears as a separate step.";
    const undo = name.replace(/^compensate /, "");
    return { kind: "compensation", name: undo, status: "registered", about };
  }
  if (id.startsWith("@cut/")) {
    const about = "This step was interrupted, and its code has completed afterwards.";
    return { kind: "step", status: "done late", about };
  }
  if (id.startsWith("@undo/@repeat/")) return {};
  if (/^@undo\/@(running|left)\//.test(id) && status === "failed") return { status: "not undone" };
  if (id.startsWith("@undo/")) return { kind: "compensation" };
  if (id === "@rollback") return { kind: "", status: "began" };
  if (id === "@rolled-back" || id === "@unfinished") {
    return { kind: "", name: "rollback", status: output ? "unfinished" : "ended" };
  }
  if (kind === "post" && detail) return { about: `This write is ${detail}.` };
  if (id.startsWith("@mismatch/")) {
    const about = "The code of a worker did not match this stored step.";
    const found = output === "true" ? "accepted" : "found";
    return { kind: "mismatch", name: name.replace(/^accept /, ""), status: found, about };
  }
  return {};
}

/**
 * The steps that a worker has stored together all end at that time, and have their own lengths. As
 * in the history, they are taken to have followed each other if there was time for that.
 */
function inTurn({ steps, created_ms: created, taken_ms: taken }) {
  const reports = [];
  for (const step of steps) {
    const end = step.kind === "step" || INSTANTS.includes(step.kind) ? step.ended_ms : null;
    if (end && step.status !== "open" && reports.at(-1)?.end === end) reports.at(-1).all.push(step);
    else reports.push({ end, all: [step] });
  }
  let since = created;
  return reports.flatMap(({ end, all }) => {
    const first = Math.min(Math.max(since, taken <= end ? taken : 0), end);
    since = end ?? all[0].began_ms;
    const lengths = all.map((step) => step.ended_ms - step.began_ms);
    let at = end - lengths.reduce((sum, ms) => sum + ms);
    // Each length may be rounded up.
    if (all.length === 1 || at + all.length < first) return all;
    return all.map((step, number) => ({ ...step, began_ms: at, ended_ms: (at += lengths[number]) }));
  });
}

function rowOf(step) {
  const row = { ...step, ...meaningOf(step), step };
  return step.status === "dropped" ? { ...row, status: "dropped" } : row;
}

/** The time at which an attempt has failed is stored, but not how long it took. */
function Times({ row: { step, about } }) {
  const { kind, status, began_ms: began, ended_ms: ended } = step;
  if (kind === "try") {
    const next = status === "open" ? ` The next attempt is due at ${date(ended)}.` : "";
    return `Failed at ${date(began)}.${next}`;
  }
  if (INSTANTS.includes(kind)) return `Stored at ${date(began)}. ${about ?? ""}`;
  const end = kind === "sleep" ? "ends" : "times out";
  return `Began at ${date(began)}.${status === "open" && ended ? ` It ${end} at ${date(ended)}.` : ""}`;
}

function Row({ row, from, to, isEdited, Actions, run }) {
  const [open, setOpen] = useState(false);
  const { step, number, name, kind, status, child, detail, about, began_ms: began } = row;
  const ended = step.status === "open" ? to : (step.ended_ms ?? began);
  const share = (ms) => Math.min(Math.max(ms / (to - from || 1), 0), 1);
  const left = `calc((100% - 6px) * ${share(began - from)})`;
  const width = `calc(6px + (100% - 6px) * ${Math.min(share(ended - began), 1 - share(began - from))})`;
  const isAttempt = step.kind === "try";
  const backoff = isAttempt && (step.ended_ms ?? began) - began;
  let took = INSTANTS.includes(step.kind) ? NOTHING : span(ended - began);
  if (isAttempt) took = backoff ? `backoff ${span(backoff)}` : NOTHING;
  const output = about ? null : bytesIn(step, "output");
  const isMatch = kind === "event" && status === "open";
  const isError = isAttempt || status === "failed" || status === "began";
  return html`<li class=${status === "dropped" ? status : ""}>
    <details ontoggle=${({ target }) => setOpen(target.open)}>
      <summary>
        <span class="muted">${number}</span>
        <span>
          <${Name} of=${name || kind} />${" "}
          ${name && name !== kind && kind !== "step" && html`<span class="muted">${kind}</span>`}
          ${isEdited && html` <${Badge} tone="warning">edited<//>`}
        </span>
        <span><${Badge} tone=${TONES[status]}>${status}<//></span>
        <span class="track">
          ${backoff > 0 && html`<span class="backoff" style=${{ left, width }} />`}
          <span class=${TONES[status]} style=${isAttempt ? { left } : { left, width }} />
        </span>
        <span class="number muted">${took}</span>
      </summary>
      ${
        open &&
        html`<div class="inside">
        <p class="muted">
          <${Times} row=${row} />
          ${isMatch && step.output && html` The event must match <code>${shown(step.output)}</code>.`}
          ${child && html` It calls <a href=${href(["runs", child])}>${child}</a>. ${detail}`}
        </p>
        ${
          output?.length > 0 &&
          !isMatch &&
          html`<${Value} bytes=${output} label=${isError ? "Error" : "Result"} />`
        }
        ${Actions && html`<${Actions} run=${run} step=${step} />`}
      </div>`
      }
    </details>
  </li>`;
}

/** `at` is the moment that `run` shows, or null for the present. `Actions` gets a run and a step. */
export function Timeline({ route, run, at, Actions }) {
  const all = inTurn(run).map(rowOf);
  const { rows, next } = pageOf(route, all, (row) => `${row.name} ${row.kind} ${row.status}`);
  const times = all.map((row) => row.began_ms);
  const from = Math.min(run.created_ms, ...times);
  const to = Math.max(run.ended_ms ?? at ?? Date.now(), ...times);
  const edited = editedSteps(run);
  return html`<${Card}
    title="Steps"
    tools=${html`<${Filter} route=${route} name="filter" label="Name or status" />`}
  >
    ${
      rows.length
        ? html`<ol class="timeline">
          ${rows.map(
            (row) =>
              html`<${Row}
                key=${row.number}
                run=${run}
                row=${row}
                from=${from}
                to=${to}
                Actions=${at === null && Actions}
                isEdited=${edited.has(row.number)}
              />`,
          )}
        </ol>`
        : html`<${Empty} title="No step matches" />`
    }
    <${Pager} route=${route} next=${next} />
  <//>`;
}
