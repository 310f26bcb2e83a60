// Retries or cancels many runs: the selected ones, or all that match the filter.

import { inNamespace, path, Problem, refresh, request } from "../api.js";
import { shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { count, plural } from "../format.js";
import { Progress } from "../ui.js";
import { html } from "../vendor/standalone.module.js";
import { isOfEngine } from "./functions.js";
import { FAILED } from "./run.js";
import { filterOf, periodOf, statesOf } from "./run_filter.js";

const UNFINISHED = ["ready", "running", "waiting", "delayed"];

/** `usual` are the states for a filter that names none. */
const RETRY = {
  route: "retry",
  verb: "Retry",
  done: "Retried",
  usual: FAILED,
  possible: [...FAILED, "cancelled"],
  text: "Each run gets new attempts, and keeps the steps that succeeded.",
};
const CANCEL = {
  route: "cancel",
  verb: "Cancel",
  done: "Cancelled",
  usual: UNFINISHED,
  possible: [...UNFINISHED, "blocked"],
  text: "Child runs that no other run waits for are cancelled too.",
};

/** Yields `matched`, `changed` and `skipped` of each page. */
async function* pagesOf(order, query) {
  let cursor = null;
  do {
    const page = await request("POST", `v1/runs/${order.route}`, { query: { ...query, cursor } });
    yield page;
    ({ cursor } = page);
  } while (cursor);
}

async function* eachOf(order, runs, query) {
  for (const { id } of runs) {
    const { changed } = await request("POST", path`runs/${id}/${order.route}`, { query }).catch(
      (error) => ([404, 409].includes(error.status) ? {} : Promise.reject(error)),
    );
    yield { matched: 1, changed: changed ? 1 : 0, skipped: changed ? 0 : 1 };
  }
}

/** Closing the dialog stops it after the request that is under way. Returns what to tell. */
async function carryOut(order, pages, total, { signal, report }) {
  let [changed, skipped] = [0, 0];
  const told = () => `${order.done} ${plural(changed, "run")}.`;
  const show = () =>
    report(html`<${Progress} done=${changed} of=${total}>
      ${order.done} ${count(changed)} of ${count(total)}. Closing this stops it.
    <//>`);
  try {
    show();
    for await (const page of pages) {
      changed += page.changed;
      skipped += page.skipped;
      if (signal.aborted) return `Stopped. ${told()}`;
      show();
    }
  } catch (error) {
    throw changed ? new Problem(`${told()} Stopped after an error: ${error.message}`, error) : error;
  } finally {
    refresh();
  }
  return skipped ? `${told()} Skipped ${count(skipped)}.` : told();
}

/** The parts of the dialog that ask for the go-ahead. A cancel needs the `name` typed. */
const confirmation = (order, total, name) => ({
  text: order.text,
  verb: `${order.verb} ${plural(total, "run")}`,
  destroys: order === CANCEL ? name : undefined,
});

const reasonField = (order) =>
  order === CANCEL && html`<${Field} label="Reason" name="reason" placeholder="none" />`;

const restarted = (ids) =>
  ids.length > 0 &&
  html`<p>This starts ${plural(ids.length, "rolled-back run")} again from the beginning:</p>
    <pre class="block" role="group" aria-label="Rolled-back runs" tabindex="0">${ids.join("\n")}</pre>`;

const fitting = (order, runs) =>
  runs.filter((run) => order.possible.includes(run.state) && !isOfEngine(run.function));

function askForSelected(order, { route, selected, clear }) {
  const runs = fitting(order, selected);
  const others = selected.length - runs.length;
  const left = `This skips ${count(others)} of the ${count(selected.length)} selected runs.`;
  const undone = runs.filter((run) => order === RETRY && run.rollback).map((run) => run.id);
  const names = new Set(runs.map((run) => run.function));
  ask({
    title: `${order.verb} the selected runs`,
    ...confirmation(order, runs.length, names.size === 1 ? runs[0].function : route.namespace),
    fields: html`${others > 0 && html`<p>${left}</p>`}${restarted(undone)}${reasonField(order)}`,
    run: async ({ reason }, task) => {
      const pages = eachOf(order, runs, inNamespace({ reason }));
      const told = await carryOut(order, pages, runs.length, task);
      clear();
      return told;
    },
  });
}

function statesFor(order, query) {
  const states = statesOf(query);
  return states.length ? states.filter((each) => order.possible.includes(each)) : order.usual;
}

function Scope({ route: { namespace, query }, states }) {
  const parts = {
    Namespace: namespace,
    Function: query.function || "all",
    State: states.join(", ").replace("_", " "),
    Key: query.key,
    Tags: query.tag,
    Labels: query.label,
    Started: periodOf(query),
  };
  return html`<dl class="change">
    ${Object.entries(parts).map(([name, it]) => it && html`<dt>${name}</dt><dd>${shown(it)}</dd>`)}
  </dl>`;
}

async function dryRun(order, query, { signal, report }) {
  let [total, skipped] = [0, 0];
  const undone = [];
  for await (const page of pagesOf(order, { ...query, dry_run: "true" })) {
    total += page.matched - page.skipped;
    skipped += page.skipped;
    undone.push(...(page.rolled_back ?? []));
    if (signal.aborted) break;
    report(html`<${Progress}>Counting: ${plural(total, "run")} so far.<//>`);
  }
  return { total, skipped, undone };
}

function askForMatching(order, route) {
  const states = statesFor(order, route.query);
  const scope = html`<${Scope} route=${route} states=${states} />`;
  const prepare = async (task) => {
    task.report(html`<${Progress}>Counting.<//>`);
    const filter = inNamespace({ ...filterOf(route.query), states: states.join(",") });
    const { runs } = await request("GET", "v1/runs", { query: { ...filter, limit: 1 } });
    // Runs that start after the count are not what the user has agreed to.
    const query = { ...filter, until: runs[0] && runs[0].created_ms + 1 };
    const { total, skipped, undone } = runs.length ? await dryRun(order, query, task) : {};
    const why = order === RETRY ? "child runs are restarted by their parents" : "they are already finishing";
    const left = skipped > 0 && html`<p>This skips ${plural(skipped, "matching run")}: ${why}.</p>`;
    if (!total) return { text: `There is no run to ${order.route}.`, fields: html`${scope}${left}` };
    return {
      ...confirmation(order, total, route.query.function || route.namespace),
      fields: html`${scope}${left}${restarted(undone)}${reasonField(order)}`,
      run: ({ reason }, then) => carryOut(order, pagesOf(order, { ...query, reason }), total, then),
    };
  };
  ask({ title: `${order.verb} all matching runs`, fields: scope, prepare });
}

/** The buttons above the list. `selected` are runs, and `clear` empties the selection. */
export function BulkActions({ route, selected, clear }) {
  const button = (order, text, onClick) =>
    html`<button key=${text} class="small ${order === CANCEL ? "danger" : ""}" onClick=${onClick}>
      ${text}
    </button>`;
  if (selected.length) {
    const orders = [RETRY, CANCEL].filter((order) => fitting(order, selected).length);
    return html`<div class="bar bulk">
      <strong>${count(selected.length)} selected</strong>
      <button class="small" onClick=${clear}>Clear</button>
      ${orders.map((order) =>
        button(order, `${order.verb} selected`, () => askForSelected(order, { route, selected, clear })),
      )}
    </div>`;
  }
  // The id narrows only the page that is shown, so "all" would mean more than the list has.
  const isWhole = !route.query.id?.trim() && !isOfEngine(route.query.function ?? "");
  const orders = [RETRY, CANCEL].filter((order) => isWhole && statesFor(order, route.query).length);
  return html`<div class="bar bulk">
    <span class="muted">None selected</span>
    ${orders.map((order) =>
      button(order, `${order.verb} all matching`, () => askForMatching(order, route)),
    )}
  </div>`;
}
