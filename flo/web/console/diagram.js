// The steps and transitions of a workflow as a picture, with the path of a run.

import { shown } from "./bytes.js";
import { count, plural, span } from "./format.js";
import { place } from "./layout.js";
import { html, useMemo } from "./vendor/standalone.module.js";

const FORMAT = 1;
const BOXES_MAX = 300;
const LETTERS_MAX = 30;
const FONTS = { name: "600 13px", note: "11.5px" };

export const STATUS_TONES = {
  pending: "",
  running: "busy",
  waiting: "other",
  completed: "good",
  failed: "critical",
  cancelled: "",
  timed_out: "critical",
};

function cut(text) {
  const letters = [...shown(text)];
  return letters.slice(0, LETTERS_MAX).join("") + (letters.length > LETTERS_MAX ? "…" : "");
}

let ruler;

function widthOf(text, font) {
  ruler ??= document.createElement("canvas").getContext("2d");
  ruler.font = `${font} ${getComputedStyle(document.body).fontFamily}`;
  return Math.ceil(ruler.measureText(cut(text)).width);
}

function doing(step) {
  if ("signal" in step) return `signal ${step.signal}`;
  if ("sleep_ms" in step) return `sleep ${span(step.sleep_ms)}`;
  if ("plan" in step) return `plan ${step.plan}`;
  return step.target.function.replace(/^@workflow\//, "workflow ");
}

const extras = ({ each, retry, poll }) =>
  [each && "for each", retry && `${count(retry.attempts)} attempts`, poll && "polls"]
    .filter(Boolean)
    .join(" · ");

/** Where a step leads, as [outcome, name] pairs. */
function exits(step) {
  const found = new Map(Object.entries(step.transitions));
  if (step.timeout_ms) {
    found.set("timeout", step.on_timeout ?? found.get("timeout") ?? "flo.TimedOut");
  }
  return [...found];
}

function graphOf({ steps, terminals }) {
  const boxes = new Map();
  const add = (name, notes, status) => {
    const widths = [widthOf(name, FONTS.name), ...notes.map((note) => widthOf(note, FONTS.note))];
    const size = { width: Math.max(...widths, 60) + 28, height: 30 + 16 * notes.length };
    boxes.set(name, { name, notes, status, ...size });
  };
  const ordered = Object.entries(steps).sort((a, b) => a[1].number - b[1].number);
  for (const [name, step] of ordered) {
    // A transition to the step itself is a line of its box.
    const again = exits(step).flatMap(([outcome, to]) => (to === name ? [outcome] : []));
    const repeats = again.length && `repeats on ${again.join(", ")}`;
    add(name, [doing(step), extras(step), repeats].filter(Boolean));
  }
  const arrows = [];
  for (const [name, step] of ordered) {
    for (const [to, pairs] of Map.groupBy(exits(step), ([, to]) => to)) {
      if (to === name) continue;
      if (!boxes.has(to)) add(to, [], terminals[to].status);
      const text = pairs.map(([outcome]) => outcome).join(", ");
      const width = widthOf(text, FONTS.note) + 8;
      arrows.push({ from: boxes.get(name), to: boxes.get(to), text, width });
    }
  }
  const all = [...boxes.values()];
  const size = all.length <= BOXES_MAX && place(all, arrows);
  return size && { boxes: all, arrows, ...size };
}

/** The steps that a run has entered, and last the terminal that it has reached. */
export const pathOf = (events, { terminals }) =>
  events
    .filter(
      ({ type, detail }) =>
        type === "step_started" ||
        (Object.hasOwn(terminals, detail) && type === `workflow_${terminals[detail].status}`),
    )
    .map(({ detail }) => detail);

function Box({ box, visits, tone }) {
  const { name, notes, status, x, y, width, height } = box;
  const top = y - height / 2;
  return html`<g class="box ${visits ? "taken" : ""} ${tone}" data-name=${name}>
    <title>${shown([name, ...notes].join(" · "))}</title>
    <rect x=${x - width / 2} y=${top} width=${width} height=${height} rx=${status ? 15 : 7} />
    <text class="title" x=${x} y=${top + 19.5}>${cut(name)}</text>
    ${notes.map((note, at) => html`<text x=${x} y=${top + 36 + 16 * at}>${cut(note)}</text>`)}
    ${visits > 1 && html`<text class="visits" x=${x + width / 2} y=${top - 4}>${visits}×</text>`}
  </g>`;
}

const Label = ({ arrow: { label, text, width } }) =>
  html`<g>
    <title>${shown(text)}</title>
    <rect class="label" x=${label.x - width / 2} y=${label.y - 8} width=${width} height="16" />
    <text x=${label.x} y=${label.y + 4}>${cut(text)}</text>
  </g>`;

const Head = ({ id }) =>
  html`<marker id=${id} viewBox="0 0 8 8" refX="7" refY="4" orient="auto"
    markerUnits="userSpaceOnUse" markerWidth="8" markerHeight="8">
    <path d="M0 0L8 4L0 8z" />
  </marker>`;

/** With a run, `taken` is its path, and `status` colours the end of that. */
export function Diagram({ program, taken, status }) {
  const steps = Object.keys(program.steps ?? {}).length;
  const graph = useMemo(
    () => program.format === FORMAT && steps <= BOXES_MAX && graphOf(program),
    [program],
  );
  if (!graph) {
    return html`<p class="empty muted">
      ${program.format === FORMAT ? "The workflow is too large to draw." : "Upgrade this node to draw the workflow."}
    </p>`;
  }
  const path = taken ?? [];
  const visits = Map.groupBy(path, (name) => name);
  const moves = new Set(path.slice(1).map((name, at) => JSON.stringify([path[at], name])));
  const isTaken = ({ from, to }) => moves.has(JSON.stringify([from.name, to.name]));
  const toneOf = (box) => {
    if (!taken) return STATUS_TONES[box.status] ?? "";
    if (box.name === path.at(-1)) return `present ${STATUS_TONES[status]}`;
    return visits.has(box.name) ? "busy" : "";
  };
  const { width, height } = graph;
  const about = taken ? `Path: ${path.slice(-20).join(", ")}` : plural(steps, "step");
  return html`<div class="diagram" tabindex="0" role="group" aria-label="Diagram">
    <svg role="img" aria-label=${shown(about)} viewBox="0 0 ${width} ${height}"
      style=${{ maxWidth: `${width}px`, minWidth: `${width * 0.7}px` }}>
      <${Head} id="head" /><${Head} id="head-taken" />
      ${graph.arrows
        .toSorted((a, b) => isTaken(a) - isTaken(b))
        .map((arrow) => html`<path class="arrow ${isTaken(arrow) ? "taken" : ""}" d=${arrow.line}
          marker-end=${isTaken(arrow) ? "url(#head-taken)" : "url(#head)"} />`)}
      ${graph.arrows.map((arrow) => html`<${Label} arrow=${arrow} />`)}
      ${graph.boxes.map(
        (box) =>
          html`<${Box} box=${box} visits=${visits.get(box.name)?.length} tone=${toneOf(box)} />`,
      )}
    </svg>
  </div>`;
}
