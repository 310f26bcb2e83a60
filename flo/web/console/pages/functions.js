// What starts the runs of functions, and what limits them.

import { path, write } from "../api.js";
import { shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { count, NOTHING, plural, span } from "../format.js";
import { Ago, Badge, Count, Name, Table } from "../ui.js";
import { html } from "../vendor/standalone.module.js";
import { pageOfFunction, Rule, workflowOf } from "./schedules.js";

export const emit = (name = "") =>
  ask({
    title: "Emit an event",
    text: "The event starts the functions that it triggers, and wakes or cancels runs that wait for it.",
    fields: html`<${Field} label="Name" name="name" initial=${name} required />
      <${Field} label="Data as JSON" name="data" lines="5" placeholder="none" />`,
    verb: "Emit",
    run: async (form) => {
      const { runs } = await write("POST", path`events/${form.name}`, { body: form.data });
      return `Emitted the event, which starts ${plural(runs.length, "run")}.`;
    },
  });

const lines = (all) => {
  const kept = all.filter(Boolean);
  return kept.length ? kept.map((line) => html`<div>${line}</div>`) : NOTHING;
};

const causes = ({ on, schedule }) => [
  ...on.map((name) => html`event <code>${shown(name)}</code>`),
  schedule &&
    html`<${Rule} of=${schedule} />${" "}
      ${
        schedule.paused
          ? html`<${Badge} tone="warning">paused<//>`
          : html`<span class="muted">· next <${Ago} ms=${schedule.next_ms} /></span>`
      }`,
];

const limits = (row) => [
  row.concurrency &&
    `${count(row.concurrency)} at once${row.release_waiting ? ", not counting waiting runs" : ""}`,
  row.debounce_ms && `debounce ${span(row.debounce_ms)}`,
  row.throttle_ms &&
    `one every ${span(row.throttle_ms)}${row.throttle_retries ? ", including retries" : ""}`,
  row.key &&
    html`${row.concurrency || row.debounce_ms || row.throttle_ms ? "for each" : "turns by"}${" "}
      <code>${shown(row.key)}</code>`,
  row.actor_key && html`one at a time for each <code>${shown(row.actor_key)}</code>`,
  ...row.cancel_on.map(
    ({ event, field }) =>
      html`cancelled by <code>${shown(event)}</code>
        ${field && html` with the same <code>${shown(field)}</code>`}`,
  ),
];

function kindOf({ function: name, app, deleted }) {
  if (deleted) return "deleted";
  if (workflowOf(name)) return "workflow";
  return app === null ? "action" : "function";
}

const unfinished = ({ counts }) => counts.ready + counts.running + counts.waiting + counts.delayed;

const COLUMNS = [
  {
    title: "Function",
    kind: "long",
    cell: ({ function: name }) =>
      html`<${Name} of=${workflowOf(name) ?? name} to=${pageOfFunction(name)} />`,
  },
  { title: "Kind", kind: "muted", cell: kindOf },
  { title: "Triggers", kind: "long", cell: (row) => lines(causes(row)) },
  { title: "Limits", kind: "long", cell: (row) => lines(limits(row)) },
  { title: "Unfinished", kind: "number", cell: (row) => html`<${Count} of=${unfinished(row)} />` },
  {
    title: "Failed",
    kind: "number",
    cell: ({ counts }) => html`<${Count} of=${counts.failed + counts.timed_out} tone="critical" />`,
  },
];

/** Whether a user has defined it: the engine also has functions for its own work. */
export const isOfUser = (row) => !row.engine || Boolean(workflowOf(row.function));

/** The same by name. Cancelling the run of a schedule would end that schedule. */
export const isOfEngine = (name) => name === "@deploy" || name.startsWith("@schedule/");

export function FunctionTable({ rows, schedules }) {
  const byName = new Map(schedules.map((each) => [each.function, each]));
  return html`<${Table}
    label="Functions"
    columns=${COLUMNS}
    rows=${rows.map((row) => ({ ...row, schedule: byName.get(row.function) }))}
    id=${(row) => row.function}
  />`;
}
