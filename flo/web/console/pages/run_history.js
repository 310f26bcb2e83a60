// What has happened to a run, the run at an earlier moment, and the editing of a step.

import { path, write } from "../api.js";
import { bytesIn, shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { compact, date, indented } from "../format.js";
import { varied, vary } from "../route.js";
import { Badge, Card, PAGE, Pager, Table, Tabs } from "../ui.js";
import { Glimpse, readable, written } from "../value.js";
import { html } from "../vendor/standalone.module.js";

const FORMER_SHOWN = 4096;
const TONES = [
  [/^run\.completed$/, "good"],
  [/failed|timed_out|lost/, "critical"],
  [/paused|patched|injected/, "warning"],
];

const exactly = (ms) => `${date(ms)}.${String(ms % 1000).padStart(3, "0")}`;

/** The moment that the address names; null for the present. */
const momentOf = ({ query }) => (/^[0-9]{1,15}$/.test(query.at) ? Number(query.at) : null);

/**
 * The page of the history and the moment that the address names. The node derives both from all
 * steps, so they are asked for again only when the run has changed; `known` keeps them until then.
 * A full page from before the latest task gets no further steps, so only a note can change it.
 */
export async function readHistory(get, run, route, known) {
  const { state, attempt, step_count: steps, waits, ended_ms: ended, notes } = run;
  const version = [run.id, run.created_ms, ended, notes.length, notes.at(-1)?.at_ms];
  const once = async (name, target, query) => {
    const settled = JSON.stringify([version, query]);
    const current = JSON.stringify([settled, state, attempt, steps, waits]);
    if (![settled, current].includes(known[name]?.key)) {
      const answer = await get(target, query);
      const isSettled = answer.cursor && answer.entries.at(-1).at_ms < run.taken_ms;
      known[name] = { key: isSettled ? settled : current, answer };
    }
    return known[name].answer;
  };
  const moment = momentOf(route);
  const at = moment === null ? null : Math.max(moment, run.created_ms);
  const [history, past] = await Promise.all([
    once("history", path`runs/${run.id}/history`, {
      significant: route.query.history === "key" ? "true" : null,
      limit: PAGE,
      cursor: route.query.entries,
    }),
    at === null ? null : once("past", path`runs/${run.id}`, { at }),
  ]);
  return { history, past, at };
}

/** Tells that the page shows the past, and steps through the moments of the history's page. */
export function Moment({ at, history }) {
  const times = history.entries.map((entry) => entry.at_ms);
  const move = (text, to) =>
    html`<button aria-disabled=${!to} onClick=${() => to && vary({ at: to })}>${text}</button>`;
  return html`<div class="alert warning moment" role="group" aria-label="Moment">
    <div>This is the run as it was at <strong>${exactly(at)}</strong>.</div>
    <div class="actions">
      ${move("Earlier", times.findLast((ms) => ms < at))}
      ${move("Later", times.find((ms) => ms > at))}
      <button class="solid" onClick=${() => vary({ at: null })}>Back to the present</button>
    </div>
  </div>`;
}

function What({ entry }) {
  const [former, output] = [bytesIn(entry, "former"), bytesIn(entry, "output")];
  const isEdit = /^step\.(patched|injected)$/.test(entry.type);
  return html`${shown(entry.summary)}
  ${
    isEdit &&
    html`<dl class="change">
      ${former && html`<dt>Before</dt><dd><${Glimpse} bytes=${former} label="Before" /></dd>`}
      <dt>After</dt><dd><${Glimpse} bytes=${output} label="After" /></dd>
    </dl>`
  }`;
}

export function History({ route, history: { entries, cursor }, at }) {
  const columns = [
    {
      title: "Time",
      kind: "tight",
      cell: ({ at_ms: ms }) =>
        html`<a
          href=${varied({ at: ms })}
          title="Show the run as it was then"
          aria-current=${ms === at ? "time" : null}
          onClick=${() => scrollTo(0, 0)}
          >${exactly(ms)}</a
        >`,
    },
    {
      title: "Type",
      kind: "tight",
      cell: ({ type, significant }) =>
        significant
          ? html`<${Badge} tone=${TONES.find(([form]) => form.test(type))?.[1]}>${type}<//>`
          : html`<span class="muted">${type}</span>`,
    },
    { title: "Step", kind: "tight muted", cell: ({ step }) => step },
    { title: "What happened", kind: "wide", cell: (entry) => html`<${What} entry=${entry} />` },
  ];
  return html`<${Card}
    title="History"
    tools=${html`<${Tabs}
      label="Entries"
      name="history"
      tabs=${{ all: "Everything", key: "Milestones" }}
      chosen=${route.query.history === "key" ? "key" : "all"}
      also=${{ entries: null }}
    />`}
  >
    <${Table} label="History" columns=${columns} rows=${entries} id=${(it) => entries.indexOf(it)} />
    <${Pager} route=${route} next=${cursor} name="entries" />
  <//>`;
}

/** The numbers of the steps that the run's latest notes name as edited. */
export const editedSteps = ({ notes }) =>
  new Set(
    notes
      .filter(({ kind }) => kind === "patched")
      .map(({ detail }) => Number(/^step ([0-9]+) /.exec(detail)?.[1])),
  );

export function edit(run, step) {
  const bytes = bytesIn(step, "output");
  const text = step.status === "done" ? readable(bytes) : null;
  const next = run.ended_ms ? "is retried" : run.paused ? "is resumed" : "continues";
  const now =
    step.status !== "open" &&
    bytes.length > 0 &&
    html`<div class="field">
      <span>${step.status === "done" ? "Current output" : "Current error"}</span>
      <pre class="former" tabindex="0">${written(bytes.subarray(0, FORMER_SHOWN), "JSON")}${
        bytes.length > FORMER_SHOWN && "…"
      }</pre>
    </div>`;
  ask({
    title: `Edit the output of ${shown(step.name || step.kind)}`,
    text: `The step counts as a success, and the code gets this value when the run ${next}.
      Later steps keep their results. The previous result stays in the history.`,
    fields: html`${now}
      <${Field}
        label="New output as JSON"
        name="value"
        lines="6"
        initial=${(text && indented(text)) ?? ""}
        required
      />
      <${Field} label="Reason" name="reason" maxlength="250" required />`,
    verb: "Replace the output",
    run: async ({ value, reason }) => {
      const target = path`runs/${run.id}/steps/${String(step.number)}/patch`;
      await write("POST", target, { query: { reason }, body: compact(value) });
      return "Replaced the output.";
    },
  });
}
