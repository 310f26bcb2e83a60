// Numbers and times as people read them.

export const NOTHING = "–";

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const small = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 2 });
const two = (number) => String(number).padStart(2, "0");

export const count = (number) => (number == null ? NOTHING : whole.format(number));

/** A measured figure: two digits of a small one, and no fraction of a large one. */
export const figure = (number) =>
  number == null ? NOTHING : (Math.abs(number) < 10 ? small : whole).format(number);

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export const rate = (perSecond) => (perSecond == null ? NOTHING : `${figure(perSecond)}/s`);

export function size(bytes) {
  if (bytes == null) return NOTHING;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(bytes || 1) / 10), units.length - 1);
  return `${figure(bytes / 1024 ** power)} ${units[power]}`;
}

export function span(ms) {
  if (ms == null) return NOTHING;
  if (ms < 1000) return `${figure(Math.max(ms, 0))} ms`;
  if (ms < 59_500) return `${figure(ms / 1000)} s`;
  const seconds = Math.round(ms / 1000);
  const both = (large, name, rest, restName) =>
    `${count(Math.floor(large))} ${name}${rest >= 1 ? ` ${Math.floor(rest)} ${restName}` : ""}`;
  if (seconds < 3600) return both(seconds / 60, "min", seconds % 60, "s");
  if (seconds < 86_400) return both(seconds / 3600, "h", (seconds / 60) % 60, "min");
  return both(seconds / 86_400, "d", (seconds / 3600) % 24, "h");
}

/** The time of day where the browser is. */
export function clock(ms) {
  const at = new Date(ms);
  return `${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}`;
}

export function date(ms) {
  const at = new Date(ms);
  return `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())} ${clock(ms)}`;
}

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:"]+/g;
const DEPTH_MAX = 40;

/**
 * JSON with one item on each line, or null if the text is no JSON. It is laid out token by token,
 * since parsing and printing would round large numbers and reorder keys.
 */
export function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const line = (change) => `\n${"  ".repeat(Math.min((depth += change), DEPTH_MAX))}`;
  const parts = text.match(TOKENS).map((token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    if (token === ",") return token + line(0);
    return token === ":" ? ": " : token;
  });
  return parts.join("");
}

/** Undoes `indented`. Text that is no JSON stays as it is. */
export const compact = (text) =>
  indented(text) === null ? text : text.match(TOKENS).join("");
