// Names and values are bytes. A name is kept as a string in which each byte that is no UTF-8 is a
// lone surrogate, U+DC80 to U+DCFF, as in the JSON of the API. A value is a Uint8Array.

const STRAY = /([\udc80-\udcff])/u;
const UNSEEN = /[\udc80-\udcff\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/gu;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export const hex = (byte) => byte.toString(16).padStart(2, "0");

/** The text of these bytes, or null if they are no UTF-8. */
export function textOf(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

export function bytesOf(name) {
  if (!STRAY.test(name)) return encoder.encode(name);
  return Uint8Array.from(
    name
      .split(STRAY)
      .flatMap((part, at) => (at % 2 ? [part.charCodeAt(0) - 0xdc00] : [...encoder.encode(part)])),
  );
}

function nameOf(bytes) {
  const whole = textOf(bytes);
  if (whole !== null) return whole;
  let name = "";
  for (let at = 0; at < bytes.length;) {
    const first = bytes[at];
    const length = first < 0xc0 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    const letter = textOf(bytes.subarray(at, at + length));
    name += letter ?? String.fromCharCode(0xdc00 + first);
    at += letter === null ? 1 : length;
  }
  return name;
}

/** A name for people: stray bytes, and characters that hide or reorder text, become escapes. */
export function shown(name) {
  return name.replace(UNSEEN, (letter) => {
    const code = letter.charCodeAt(0);
    if (code < 0x80) return `\\x${hex(code)}`;
    return code >= 0xdc80 ? `\\x${hex(code - 0xdc00)}` : `\\u${code.toString(16).padStart(4, "0")}`;
  });
}

/** A name as one segment of a path, or as a value in a query. */
export function encoded(name) {
  return Array.from(bytesOf(String(name)), (byte) => {
    const letter = String.fromCharCode(byte);
    return /[\w.~:-]/.test(letter) ? letter : `%${hex(byte).toUpperCase()}`;
  }).join("");
}

export function decoded(segment) {
  const parts = segment.split(/%([0-9a-f]{2})/i);
  const bytes = parts.flatMap((part, at) => (at % 2 ? [parseInt(part, 16)] : [...bytesOf(part)]));
  return nameOf(Uint8Array.from(bytes));
}

/** "?a=1&b=2", without the values that are missing or empty. */
export function queryOf(values) {
  const pairs = Object.entries(values)
    .filter(([, value]) => value !== undefined && value !== null && value !== "")
    .map(([name, value]) => `${name}=${encoded(value)}`);
  return pairs.length ? `?${pairs.join("&")}` : "";
}

const fromBase64 = (text) => Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));

const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));

export function fromHex(text) {
  const digits = text.replace(/\s+/g, "");
  if (!/^[0-9a-f]*$/i.test(digits) || digits.length % 2) {
    throw new Error("Write each byte as two hexadecimal digits, such as 00 ff 1a.");
  }
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** The bytes that the API gives as `field` or as `field_base64`; null if it gives neither. */
export function bytesIn(object, field) {
  const base64 = object[`${field}_base64`];
  if (typeof base64 === "string") return fromBase64(base64);
  return typeof object[field] === "string" ? bytesOf(object[field]) : null;
}

/** The reverse of `bytesIn`. */
export function fieldOf(field, bytes) {
  const text = textOf(bytes);
  return text === null ? { [`${field}_base64`]: toBase64(bytes) } : { [field]: text };
}
