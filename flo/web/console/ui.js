// The parts that pages are made of.

import { shown } from "./bytes.js";
import { capital, count, date, NOTHING, span } from "./format.js";
import { Icon } from "./icons.js";
import { href, varied, vary } from "./route.js";
import { html, useLayoutEffect, useRef, useState } from "./vendor/standalone.module.js";

const TYPING_MS = 200;
const NOTICE_MS = 6000;

/** Rows that a list asks for at a time. */
export const PAGE = 50;

/** `above` are the pages that lead here, each as [title, path, query]. */
export function Heading({ title, above = [], note, children }) {
  useLayoutEffect(() => {
    document.title = `${shown(title)} · Flo`;
  }, [title]);
  return html`<header class="heading">
    <div>
      ${
        above.length > 0 &&
        html`<nav class="crumbs" aria-label="Breadcrumb">
        ${above.map(([name, ...to]) => html`<a href=${href(...to)}>${shown(name)}</a>`)}
      </nav>`
      }
      <h1>${shown(title)}</h1>
      ${note && html`<p class="muted">${note}</p>`}
    </div>
    <div class="actions">${children}</div>
  </header>`;
}

export const Card = ({ title, tools, children }) =>
  html`<section class="card" aria-label=${title}>
    ${(title || tools) && html`<div class="bar">${title && html`<h2>${title}</h2>`}${tools}</div>`}
    ${children}
  </section>`;

/** `tone` is good, warning, critical or busy. */
export const Badge = ({ tone = "", children }) =>
  html`<span class="badge ${tone}">${children}</span>`;

/** A number that is faint if it is 0, and else has the tone. */
export const Count = ({ of, tone }) =>
  of && tone
    ? html`<${Badge} tone=${tone}>${count(of)}<//>`
    : html`<span class=${of ? "" : "muted"}>${count(of)}</span>`;

export const Name = ({ of, to }) =>
  to
    ? html`<a class="name" href=${to}>${shown(of)}</a>`
    : html`<span class="name">${shown(of)}</span>`;

export function Ago({ ms }) {
  if (!ms) return NOTHING;
  const past = Date.now() - ms;
  const rounded = span(Math.round(Math.abs(past) / 1000) * 1000);
  const text = Math.abs(past) < 1000 ? "now" : past > 0 ? `${rounded} ago` : `in ${rounded}`;
  return html`<time title=${date(ms)}>${text}</time>`;
}

/** A bar with a text. Without `of` it shows that work goes on. */
export const Progress = ({ done, of, children }) =>
  html`<label class="progress">
    ${of ? html`<progress value=${done} max=${of} />` : html`<progress />`}
    <span class="muted">${children}</span>
  </label>`;

/** Figures side by side, from an object of labels and contents. */
export const Figures = ({ of }) =>
  html`<dl class="figures">
    ${Object.entries(of).map(
      ([label, value]) => html`<div key=${label}><dt>${label}</dt><dd>${value}</dd></div>`,
    )}
  </dl>`;

/**
 * Each column has a `title` or a `head`, a function `cell` of the row, and perhaps a `kind` for its
 * style.
 */
export function Table({ label, columns, rows, id }) {
  const kept = columns.filter(Boolean);
  return html`<div class="scrolls">
    <table aria-label=${label}>
      <thead>
        <tr>
          ${kept.map(
            ({ title, head = title, kind }) =>
              html`<th scope="col" class=${kind}>
                ${head ?? html`<span class="unseen">Actions</span>`}
              </th>`,
          )}
        </tr>
      </thead>
      <tbody>
        ${rows.map(
          (row) =>
            html`<tr key=${id(row)}>
              ${kept.map(
                ({ title, kind, cell }) =>
                  html`<td class=${kind} data-title=${title}>${cell(row)}</td>`,
              )}
            </tr>`,
        )}
      </tbody>
    </table>
  </div>`;
}

/** A sentence of the server, in which `this` is code. */
export const Sentence = ({ text }) =>
  capital(text)
    .split("`")
    .map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

export const Alert = ({ tone = "critical", children }) =>
  html`<div class="alert ${tone}" role="alert">
    <${Icon} name=${tone} />
    <div>${children}</div>
  </div>`;

/** Shows what `children` makes of the data of `useLive`, or why there is none. */
export function Loaded({ live: { data, error }, children }) {
  const alert = error && html`<${Alert}><${Sentence} text=${error.message} /><//>`;
  // The frame hides this one while it tells the same for the whole page.
  const isSilence = error?.code === "no_answer";
  return html`
    ${isSilence ? html`<div class="unanswered">${alert}</div>` : alert}
    ${data === undefined ? !error && html`<p class="empty muted">Loading…</p>` : children(data)}
  `;
}

export const Empty = ({ title, command, children }) =>
  html`<div class="empty">
    <strong>${title}</strong>
    ${children && html`<p class="muted">${children}</p>`}
    ${command && html`<${Code} text=${command} />`}
  </div>`;

/**
 * Text that is the part `name` of the address, as [text, set]. The address follows when the typing
 * pauses, and a list then begins anew.
 */
export function useTyped(route, name) {
  const stated = route.query[name] ?? "";
  const [text, setText] = useState(stated);
  const typing = useRef(null);
  useLayoutEffect(() => {
    if (typing.current === null) setText(stated);
  }, [stated]);
  useLayoutEffect(() => () => clearTimeout(typing.current), []);
  const set = (typed) => {
    setText(typed);
    clearTimeout(typing.current);
    typing.current = setTimeout(() => {
      typing.current = null;
      vary({ [name]: typed, cursor: null });
    }, TYPING_MS);
  };
  return [text, set];
}

export function Filter({ route, name = "prefix", label }) {
  const [text, setText] = useTyped(route, name);
  return html`<label class="filter">
    <${Icon} name="search" />
    <input
      value=${text}
      type="search"
      aria-label=${label}
      placeholder=${label}
      autocomplete="off"
      autocapitalize="off"
      spellcheck=${false}
      onInput=${({ target }) => setText(target.value)}
    />
  </label>`;
}

/** A choice that is the part `name` of the address. `options` are [value, text] pairs. */
export function Choice({ route, name, label, options, also = {} }) {
  const value = route.query[name] ?? "";
  const all = options.some(([each]) => each === value) ? options : [...options, [value, value]];
  const chosen = ({ target }) =>
    vary({ [name]: all[target.selectedIndex][0], cursor: null, ...also });
  return html`<select aria-label=${label} onChange=${chosen}>
    ${all.map(
      ([each, text]) =>
        html`<option key=${each} selected=${each === value}>${shown(text)}</option>`,
    )}
  </select>`;
}

/** Links that set the part `name` of the address. `tabs` maps values to titles. */
export const Tabs = ({ label, name = "tab", tabs, chosen, also = { cursor: null } }) =>
  html`<nav class="tabs" aria-label=${label}>
    ${Object.entries(tabs).map(
      ([value, title]) =>
        html`<a
          key=${value}
          href=${varied({ [name]: value, ...also })}
          aria-current=${value === chosen ? "true" : null}
          >${title}</a
        >`,
    )}
  </nav>`;

/** Moves the `cursor` of the address. `next` is that of the following page, if there is one. */
export function Pager({ route, next, name = "cursor" }) {
  const before = useRef(new Map()).current;
  const cursor = route.query[name] ?? "";
  if (!cursor && !next) return null;
  const forward = () => {
    if (!next || String(next) === cursor) return;
    before.set(String(next), cursor);
    vary({ [name]: next });
  };
  // Not `disabled`: a button that has the focus would lose it.
  return html`<nav class="pager" aria-label="Pages">
    <button aria-disabled=${!cursor} onClick=${() => vary({ [name]: before.get(cursor) })}>
      ${!cursor || before.has(cursor) ? "Previous" : "First page"}
    </button>
    <button aria-disabled=${!next} onClick=${forward}>Next</button>
  </nav>`;
}

/** One page of a list that is all here: of the rows whose `textOf` contains the filter. */
export function pageOf(route, all, textOf, { filter = "filter", cursor = "cursor" } = {}) {
  const wanted = (route.query[filter] ?? "").toLowerCase();
  const rows = wanted ? all.filter((row) => textOf(row).toLowerCase().includes(wanted)) : all;
  const asked = Math.max(Number(route.query[cursor]) || 0, 0);
  const start = asked < rows.length ? asked : 0;
  const end = start + PAGE;
  return { rows: rows.slice(start, end), next: end < rows.length ? end : null };
}

let showNotice = () => {};

/** Tells for a few seconds what an action has done. */
export const notify = (text, tone = "good") => showNotice({ text, tone });

export function Notices() {
  const [notice, setNotice] = useState(null);
  showNotice = setNotice;
  useLayoutEffect(() => {
    if (notice?.tone !== "good") return;
    const timer = setTimeout(() => setNotice(null), NOTICE_MS);
    return () => clearTimeout(timer);
  }, [notice]);
  return html`<div class="notices" role="status">
    ${
      notice &&
      html`<div class="alert ${notice.tone}">
      <${Icon} name=${notice.tone} />
      <div>${notice.text}</div>
      ${notice.tone !== "good" && html`<button onClick=${() => setNotice(null)}>Close</button>`}
    </div>`
    }
  </div>`;
}

/** What to tell about an action that failed. */
export function failure(error) {
  const text = capital(error.message).replace(/\.?$/, ".");
  return error.ran === "unknown" ? `${text} The request may have taken effect: check before you repeat it.` : text;
}

/** A button that acts at once. `run` returns what to tell. */
export function Action({ run, children, ...rest }) {
  const [busy, setBusy] = useState(false);
  const clicked = async () => {
    if (busy) return;
    setBusy(true);
    try {
      const told = await run();
      if (told) notify(told);
    } catch (error) {
      notify(failure(error), "critical");
    }
    setBusy(false);
  };
  return html`<button type="button" aria-disabled=${busy} onClick=${clicked} ...${rest}>
    ${children}
  </button>`;
}

export function Code({ text, label = "Command" }) {
  const block = useRef();
  const copy = async () => {
    if (navigator.clipboard) {
      await navigator.clipboard.writeText(text);
    } else {
      // Pages that come over plain HTTP from another machine have no clipboard API.
      getSelection().selectAllChildren(block.current);
      document.execCommand("copy");
    }
    return "Copied.";
  };
  return html`<div class="code" role="group" aria-label=${label}>
    <pre ref=${block}>${text}</pre>
    <${Action} class="small" run=${copy}>Copy<//>
  </div>`;
}
