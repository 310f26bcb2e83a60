// Lines over time. The drawing stretches, and its labels are HTML, so it needs no measuring.

import { clock, figure, NOTHING } from "./format.js";
import { html, useState } from "./vendor/standalone.module.js";

const WINDOW_MS_MIN = 60_000;
const STEPS = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity };

/** The least of 1, 2, 4, 6, 8, 10, 20, ... that is not below `most`. */
function ceiling(most) {
  const power = 10 ** Math.floor(Math.log10(most || 1));
  return power * [1, 2, 4, 6, 8, 10].find((step) => step * power >= most);
}

/** The stretches of neighbouring samples that have a value. */
function stretches(samples, field) {
  const gaps = samples.slice(1).map((sample, at) => sample.at_ms - samples[at].at_ms);
  const usual = gaps.sort((a, b) => a - b)[gaps.length >> 1];
  const found = [];
  samples.forEach((sample, at) => {
    if (sample[field] == null) return;
    const before = samples[at - 1];
    if (before?.[field] == null || sample.at_ms - before.at_ms > 3 * usual) found.push([]);
    found.at(-1).push(sample);
  });
  return found;
}

/** Each of `lines` has a `field` of the samples, a `label` and a `tone`. The first is filled. */
export function Chart({ title, samples, lines, unit }) {
  const [pointed, point] = useState(null);
  const end = samples.at(-1)?.at_ms ?? Date.now();
  const length = Math.max(end - (samples[0]?.at_ms ?? end), WINDOW_MS_MIN);
  const top = ceiling(
    Math.max(0, ...samples.flatMap((s) => lines.map(({ field }) => s[field] ?? 0))),
  );
  const x = (ms) => (100 - ((end - ms) / length) * 100).toFixed(2);
  const y = (value) => (100 - (value / top) * 100).toFixed(2);
  const chosen = samples.find((sample) => sample.at_ms === pointed);
  const told = chosen ?? samples.at(-1);

  const moved = (event) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    const ms = end - length * (1 - (event.clientX - left) / width);
    point(samples.find((sample) => sample.at_ms >= ms)?.at_ms);
  };
  const pressed = (event) => {
    if (!(event.key in STEPS)) return;
    event.preventDefault();
    const at = samples.indexOf(told) + STEPS[event.key];
    point(samples[Math.max(0, Math.min(at, samples.length - 1))]?.at_ms);
  };
  const drawn = ({ field, tone }, at) =>
    stretches(samples, field).map((part) => {
      const points = part.map((sample) => `${x(sample.at_ms)} ${y(sample[field])}`).join("L");
      const [from, to] = [x(part[0].at_ms), x(part.at(-1).at_ms)];
      return html`<g class=${tone}>
        ${at === 0 && html`<path class="area" d="M${from} 100L${points}L${to} 100z" />`}
        <path class="line" d="M${points}h0" />
      </g>`;
    });
  const time = (ms) => clock(ms).slice(0, length > 5 * 60_000 ? 5 : 8);

  return html`<section class="card chart" aria-label=${title}>
    <div class="bar">
      <h2>${title}</h2>
      <span class="muted">${chosen && `at ${clock(chosen.at_ms)}`}</span>
    </div>
    <dl class="legend">
      ${lines.map(
        ({ field, label, tone }) =>
          html`<div>
            <dt class=${tone}>${label}</dt>
            <dd>${told?.[field] == null ? NOTHING : `${figure(told[field])}${unit}`}</dd>
          </div>`,
      )}
    </dl>
    <div class="plot">
      <div class="scale" aria-hidden="true">
        ${[top, top / 2, 0].map((value) => html`<span>${figure(value)}</span>`)}
      </div>
      <svg
        viewBox="0 0 100 100"
        preserveAspectRatio="none"
        role="img"
        aria-label="${title} over time. Use the arrow keys to select a time."
        tabindex="0"
        onpointermove=${moved}
        onpointerleave=${() => point(null)}
        onblur=${() => point(null)}
        onkeydown=${pressed}
      >
        <path class="grid" d="M0 0h100M0 50h100M0 100h100" />
        ${lines.map(drawn).reverse()}
        ${chosen && html`<path class="pointer" d="M${x(chosen.at_ms)} 0v100" />`}
      </svg>
      <div class="times" aria-hidden="true">
        ${[end - length, end - length / 2, end].map((ms) => html`<span>${time(ms)}</span>`)}
      </div>
    </div>
  </section>`;
}
