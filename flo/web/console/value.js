// Shows and edits values, which may be text, JSON or any bytes.

import { bytesOf, fromHex, hex, textOf } from "./bytes.js";
import { indented, size } from "./format.js";
import { html, useMemo, useRef, useState } from "./vendor/standalone.module.js";

const GLIMPSE = 120;
const TEXT_SHOWN = 64 * 1024;
const BYTES_SHOWN = 4096;
const CONTROL = /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/;

/** The text of a value, or null if it is not for reading. */
export function readable(bytes) {
  const text = textOf(bytes);
  return text === null || CONTROL.test(text) ? null : text;
}

const spaced = (bytes) => Array.from(bytes, hex).join(" ");

function dump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.subarray(at, at + 16);
    const letters = Array.from(row, (byte) => (byte > 31 && byte < 127 ? byte : 46));
    const offset = at.toString(16).padStart(6, "0");
    lines.push(`${offset}  ${spaced(row).padEnd(47)}  ${String.fromCharCode(...letters)}`);
  }
  return lines.join("\n");
}

/** The ways to show a value, the best one first. */
export function formsOf(bytes) {
  const text = readable(bytes);
  if (text === null) return ["Bytes", "Text"];
  return /^\s*[{[]/.test(text) && indented(text) ? ["JSON", "Text", "Bytes"] : ["Text", "Bytes"];
}

export function written(bytes, form) {
  if (form === "Bytes") return dump(bytes);
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
  return (form === "JSON" && indented(text)) || text;
}

/** Keeps the first of equal arrays, so that what is made of it is not made again at each update. */
function useSame(bytes) {
  const kept = useRef(bytes);
  const old = kept.current;
  if (old.length !== bytes.length || old.some((byte, at) => byte !== bytes[at])) {
    kept.current = bytes;
  }
  return kept.current;
}

export function Value({ bytes: given, label = "Value" }) {
  const bytes = useSame(given);
  const [chosen, choose] = useState(null);
  const [whole, setWhole] = useState(false);
  const forms = useMemo(() => formsOf(bytes), [bytes]);
  const form = forms.includes(chosen) ? chosen : forms[0];
  const limit = whole ? Infinity : form === "Bytes" ? BYTES_SHOWN : TEXT_SHOWN;
  const text = useMemo(() => written(bytes.subarray(0, limit), form), [bytes, form, limit]);
  return html`<div class="value" role="group" aria-label=${label}>
    <div class="bar">
      <div class="segments">
        ${forms.map(
          (each) =>
            html`<button aria-pressed=${each === form} onClick=${() => choose(each)}>
              ${each}
            </button>`,
        )}
      </div>
      <span class="muted">${size(bytes.length)}</span>
      ${
        bytes.length > limit &&
        html`<button class="small" onClick=${() => setWhole(true)}>Show all of it</button>`
      }
    </div>
    <pre class=${form === "Bytes" ? "dump" : ""} tabindex="0">${text}</pre>
  </div>`;
}

/** A value as the text that a filter looks into. */
export const searchable = (bytes) => new TextDecoder().decode(bytes);

/** The beginning of a value on one line. It opens to the whole. */
export function Glimpse({ bytes, label }) {
  const [open, setOpen] = useState(false);
  if (!bytes?.length) return html`<span class="muted">empty</span>`;
  const line = readable(bytes)?.slice(0, GLIMPSE) ?? spaced(bytes.subarray(0, GLIMPSE / 3));
  return html`<details class="glimpse" ontoggle=${({ target }) => setOpen(target.open)}>
    <summary>${line}</summary>
    ${open && html`<${Value} bytes=${bytes} label=${label} />`}
  </details>`;
}

/** The fields of a dialog for a value; `entered` reads them. */
export function ValueField({ label, initial = new Uint8Array() }) {
  // A text area would change the ends of lines.
  const editable = (bytes) => (bytes.includes(13) ? null : readable(bytes));
  const [isHex, setHex] = useState(editable(initial) === null);
  const area = useRef();
  const switched = ({ target }) => {
    try {
      const { value } = area.current;
      const other = target.checked ? spaced(bytesOf(value)) : editable(fromHex(value));
      if (other === null) throw new Error("These bytes cannot be edited as text.");
      area.current.value = other;
      setHex(target.checked);
    } catch (error) {
      target.checked = true;
      area.current.setCustomValidity(error.message);
      area.current.reportValidity();
      area.current.setCustomValidity("");
    }
  };
  return html`<label class="field">
      <span>${label}</span>
      <textarea
        ref=${area}
        name="value"
        rows="6"
        defaultValue=${editable(initial) ?? spaced(initial)}
      />
    </label>
    <label class="check">
      <input type="checkbox" name="hex" checked=${isHex} onChange=${switched} />
      Bytes in hexadecimal
    </label>`;
}

export const entered = (form) => (form.hex ? fromHex(form.value) : bytesOf(form.value));
