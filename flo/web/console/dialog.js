// Modal forms. They live outside the page, so that its updates leave their input and focus alone.

import { shown } from "./bytes.js";
import { capital } from "./format.js";
import { Alert, failure, notify } from "./ui.js";
import { html, useLayoutEffect, useRef, useState } from "./vendor/standalone.module.js";

let show = () => {};
let opened = 0;

/**
 * Opens a dialog with a `title`, a `text`, `fields`, and a button named `verb`.
 *
 * `run` gets the values of the fields and returns what to tell; if it throws, the dialog stays.
 * With `destroys`, that name has to be typed first. Without `verb` it only shows something.
 * `prepare` runs when the dialog opens, and returns further parts of the question.
 *
 * The last argument of `prepare` and `run` has a `signal` that closing the dialog aborts, and a
 * function `report` that shows the progress.
 */
export const ask = (question) => show({ ...question, key: ++opened });

export function Dialogs() {
  const [question, setQuestion] = useState(null);
  show = setQuestion;
  useLayoutEffect(() => {
    // It would act on another page, or in another namespace.
    const leave = (event) => event.isTrusted && setQuestion(null);
    addEventListener("hashchange", leave);
    return () => removeEventListener("hashchange", leave);
  }, []);
  const closed = () => setQuestion((now) => (now === question ? null : now));
  return question && html`<${Dialog} ...${question} closed=${closed} />`;
}

function Dialog({ prepare, closed, ...question }) {
  const dialog = useRef();
  const [prepared, setPrepared] = useState({});
  const { title, text, fields, verb, destroys, run } = { ...question, ...prepared };
  const [progress, report] = useState(null);
  const [closing] = useState(() => new AbortController());
  const task = { signal: closing.signal, report };
  const [typed, setTyped] = useState("");
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState(null);
  useLayoutEffect(() => {
    dialog.current.showModal();
    prepare?.(task)
      .then(setPrepared, (problem) => setError(capital(problem.message)))
      .finally(() => report(null));
    return () => closing.abort();
  }, []);
  const guarded = destroys !== undefined;
  const allowed = !busy && (!guarded || typed.trim() === shown(destroys).trim());
  const submit = async (event) => {
    event.preventDefault();
    if (!allowed) return;
    setBusy(true);
    try {
      const told = await run(Object.fromEntries(new FormData(event.target)), task);
      dialog.current?.close();
      if (told) notify(told);
    } catch (problem) {
      if (!dialog.current?.open) return notify(failure(problem), "critical");
      setError(failure(problem));
      report(null);
      setBusy(false);
    }
  };
  return html`<dialog ref=${dialog} aria-labelledby="dialog-title" onclose=${closed}>
    <form onSubmit=${submit} autocomplete="off" autocapitalize="off" spellcheck=${false}>
      <h2 id="dialog-title">${title}</h2>
      ${text && html`<p class="muted">${text}</p>`} ${fields}
      ${
        guarded &&
        html`<label class="field">
        <span>Type <code>${shown(destroys)}</code> to confirm</span>
        <input value=${typed} onInput=${({ target }) => setTyped(target.value)} />
      </label>`
      }
      ${progress} ${error && html`<${Alert}>${error}<//>`}
      <div class="actions">
        <button type="button" onClick=${() => dialog.current.close()}>Close</button>
        ${
          verb &&
          html`<button class=${guarded ? "danger solid" : "solid"} aria-disabled=${!allowed}>
          ${verb}
        </button>`
        }
      </div>
    </form>
  </dialog>`;
}

export const Field = ({ label, initial = "", lines, ...rest }) =>
  html`<label class="field">
    <span>${label}</span>
    ${
      lines
        ? html`<textarea rows=${lines} defaultValue=${initial} ...${rest} />`
        : html`<input defaultValue=${initial} ...${rest} />`
    }
  </label>`;

/** A time as the API reads it. */
export const TimeField = (properties) =>
  html`<${Field}
    pattern="0|([0-9]+([.][0-9]+)?(ms|min|s|m|h|d))+"
    title="A duration, such as 500ms, 30s or 1h30m"
    ...${properties}
  />`;
