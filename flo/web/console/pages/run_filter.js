// The filter of the list of runs. Its parts stand in the address.

import { Problem } from "../api.js";
import { ask, Field } from "../dialog.js";
import { date } from "../format.js";
import { vary } from "../route.js";
import { Choice, Filter } from "../ui.js";
import { html } from "../vendor/standalone.module.js";
import { FAILED, STATES } from "./run.js";

const RECENT = {
  "15m": ["Last 15 minutes", 900_000],
  "1h": ["Last hour", 3_600_000],
  "24h": ["Last 24 hours", 86_400_000],
  "7d": ["Last 7 days", 604_800_000],
};

/** Changes of the address that remove the filter. */
export const NO_FILTER = Object.fromEntries(
  "function state key tag label since until id cursor".split(" ").map((it) => [it, null]),
);

export const statesOf = ({ state }) => state?.split(",").filter(Boolean) ?? [];

/** The parameter `tags` of the REST API for typed text; null without any. */
const tagsOf = (text = "") =>
  text.split(",").map((tag) => tag.trim()).filter(Boolean).join(",") || null;

function labelsOf(text) {
  const pairs = text.split(",").filter((pair) => pair.trim());
  const entries = pairs.map((pair) => {
    const [, name, value] = /^\s*([^=]+?)\s*=\s*(.+?)\s*$/s.exec(pair) ?? [];
    if (!name) throw new Problem("Enter labels as `name=value`, such as `gpu=true, zone=eu`.");
    try {
      JSON.parse(value);
      return `${JSON.stringify(name)}:${value}`;
    } catch {
      return `${JSON.stringify(name)}:${JSON.stringify(value)}`;
    }
  });
  return entries.length ? `{${entries.join(",")}}` : null;
}

/** The parameters of the REST API for the query of an address. Throws a Problem. */
export const filterOf = (query) => ({
  function: query.function,
  states: statesOf(query).join(","),
  key: query.key,
  tags: tagsOf(query.tag),
  labels: labelsOf(query.label ?? ""),
  since: Object.hasOwn(RECENT, query.since) ? Date.now() - RECENT[query.since][1] : query.since,
  until: query.until,
});

const dateOf = (ms) => (/^[0-9]{1,15}$/.test(ms) ? date(Number(ms)) : "");

/** The time of the filter in words; empty if it has none. */
export function periodOf({ since, until }) {
  const from = Object.hasOwn(RECENT, since) ? RECENT[since][0] : since && `From ${dateOf(since)}`;
  return [from, until && `${from ? "until" : "Until"} ${dateOf(until)}`].filter(Boolean).join(" ");
}

function choosePeriod({ since, until }) {
  const field = (label, name, ms) =>
    html`<${Field}
      label=${label}
      name=${name}
      type="datetime-local"
      step="1"
      min="1974-01-01T00:00"
      max="9999-01-01T00:00"
      initial=${dateOf(ms).replace(" ", "T")}
    />`;
  ask({
    title: "Runs started in a period",
    text: "The times are in this browser's time zone. Either may be empty.",
    fields: html`${field("From", "since", since)}${field("Until", "until", until)}`,
    verb: "Show",
    run: (form) => {
      const from = form.since ? Date.parse(form.since) : null;
      const to = form.until ? Date.parse(form.until) : null;
      if (to && from >= to) throw new Problem("The end time must be after the start time.", { ran: "no" });
      vary({ since: from, until: to, cursor: null });
    },
  });
}

function Period({ query }) {
  const shown = periodOf(query) || "Any time";
  const options = [["", "Any time"], ...Object.entries(RECENT).map(([it, [text]]) => [it, text])];
  const texts = [...new Set([...options.map(([, text]) => text), shown]), "Period…"];
  const chosen = ({ target }) => {
    const option = options[target.selectedIndex];
    if (option) return vary({ since: option[0], until: null, cursor: null });
    target.selectedIndex = texts.indexOf(shown);
    choosePeriod(query);
  };
  return html`<select aria-label="Started" onChange=${chosen}>
    ${texts.map((text) => html`<option key=${text} selected=${text === shown}>${text}</option>`)}
  </select>`;
}

export function Filters({ route, functions }) {
  const names = [["", "All functions"], ...functions.map((each) => [each.function, each.function])];
  const states = [
    ["", "All states"],
    ...Object.keys(STATES).map((each) => [each, each.replace("_", " ")]),
    ["blocked", "blocked"],
    [FAILED.join(","), "failed or timed out"],
  ];
  return html`<div class="bar filters">
    <${Choice} route=${route} name="function" label="Function" options=${names} />
    <${Choice} route=${route} name="state" label="State" options=${states} />
    <${Period} query=${route.query} />
    <${Filter} route=${route} name="key" label="Exact key" />
    <${Filter} route=${route} name="tag" label="Tags" />
    <${Filter} route=${route} name="label" label="Label=value" />
    <${Filter} route=${route} name="id" label="Run id" />
  </div>`;
}
