// One call, written for curl, Python, JavaScript and redis-cli.
//
// They read the API key from FLO_KEY, so that it gets onto no screen and into no history.

import { inNamespace, path } from "./api.js";
import { bytesOf, hex, queryOf, textOf } from "./bytes.js";
import { current } from "./route.js";
import { ownKey } from "./session.js";

const CONTROL = /[\x00-\x09\x0b-\x1f\x7f-\x9f]/;

const isText = (text) => textOf(bytesOf(text)) !== null;

/** Printable ASCII stays, unless `special` has it; `escape` writes each other byte. */
const escaped = (text, special, escape) =>
  Array.from(bytesOf(text), (byte) => {
    const letter = String.fromCharCode(byte);
    return byte > 31 && byte < 127 && !special.includes(letter) ? letter : escape(byte);
  }).join("");

const shell = (text) => (/^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);
const redis = (text) => `"${escaped(text, '"\\', (byte) => `\\x${hex(byte)}`)}"`;
const python = (text) => (isText(text) ? JSON.stringify(text) : `b${redis(text)}`);
const javascript = (text) =>
  isText(text) ? JSON.stringify(text) : `Uint8Array.of(${bytesOf(text).join(", ")})`;

const KEY = { name: "key", label: "Key", example: "greeting" };
const QUEUE = { name: "queue", label: "Queue", example: "mail" };
const STREAM = { name: "stream", label: "Stream", example: "events" };

/**
 * Each call has `fields`, and functions of their values: `http` gives the request, `python` the
 * lines that use `client`, and `redis` the words of a command, if Redis has it.
 */
export const CALLS = {
  put: {
    title: "Store a value",
    fields: [KEY, { name: "value", label: "Value", example: "hello", lines: 3 }],
    http: ({ key, value }) => ({ method: "PUT", target: path`kv/${key}`, body: value }),
    python: ({ key, value }) => [`print(client.kv.put(${python(key)}, ${python(value)}))`],
    redis: ({ key, value }) => ["SET", key, value],
  },
  get: {
    title: "Read a value",
    fields: [KEY],
    http: ({ key }) => ({ method: "GET", target: path`kv/${key}` }),
    python: ({ key }) => [`print(client.kv.get(${python(key)}))`],
    redis: ({ key }) => ["GET", key],
  },
  delete: {
    title: "Delete a key",
    fields: [KEY],
    destroys: ({ key }) => key,
    http: ({ key }) => ({ method: "DELETE", target: path`kv/${key}` }),
    python: ({ key }) => [`print(client.kv.delete(${python(key)}))`],
    redis: ({ key }) => ["DEL", key],
  },
  incr: {
    title: "Count",
    fields: [{ ...KEY, example: "visits" }],
    http: ({ key }) => ({ method: "POST", target: path`incr/${key}` }),
    python: ({ key }) => [`print(client.kv.incr(${python(key)}))`],
  },
  enqueue: {
    title: "Enqueue a message",
    fields: [QUEUE, { name: "value", label: "Message", example: '{"to": "ada"}', lines: 3 }],
    http: ({ queue, value }) => ({
      method: "POST",
      target: path`queues/${queue}/messages`,
      body: value,
    }),
    python: ({ queue, value }) => [
      `print(client.queue.enqueue(${python(queue)}, ${python(value)}))`,
    ],
  },
  dequeue: {
    title: "Dequeue a message",
    note: "The message is leased, and delivered again unless it is acknowledged in time.",
    fields: [QUEUE],
    http: ({ queue }) => ({ method: "POST", target: path`queues/${queue}/dequeue` }),
    python: ({ queue }) => [`print(client.queue.dequeue(${python(queue)}))`],
  },
  append: {
    title: "Append a record",
    fields: [STREAM, { name: "value", label: "Record", example: "signed up", lines: 3 }],
    http: ({ stream, value }) => ({
      method: "POST",
      target: path`streams/${stream}/records`,
      body: value,
    }),
    python: ({ stream, value }) => [
      `print(client.stream.append(${python(stream)}, ${python(value)}))`,
    ],
  },
  read: {
    title: "Read a stream",
    fields: [STREAM],
    http: ({ stream }) => ({ method: "GET", target: path`streams/${stream}/records` }),
    python: ({ stream }) => [`print(client.stream.read(${python(stream)}))`],
  },
  start: {
    title: "Start a run",
    note: "A worker must have defined the function.",
    fields: [
      { name: "function", label: "Function", example: "greet" },
      { name: "value", label: "Input as JSON", example: '"Ada"', lines: 3 },
    ],
    http: ({ function: name, value }) => ({
      method: "POST",
      target: path`functions/${name}/runs`,
      body: value,
    }),
    imports: ["import json"],
    python: ({ function: name, value }) => [
      `print(client.start(${python(name)}, json.loads(${python(value)})).id)`,
    ],
  },
};

export const urlOf = (target) => new URL(target + queryOf(inNamespace()), document.baseURI).href;

function asCurl(call, values) {
  const { method, target, body } = call.http(values);
  const url = urlOf(target);
  const words = ["curl", url.includes("[") && "--globoff", method !== "GET" && `-X ${method}`];
  const key = ownKey() && '-H "Authorization: Bearer $FLO_KEY"';
  const line = (data) => [...words, key, data, shell(url)].filter(Boolean).join(" ");
  if (body === undefined) return line();
  if (isText(body) && !CONTROL.test(body)) return line(`--data-raw ${shell(body)}`);
  // No argument can hold a zero byte, and a terminal would act on other control characters.
  const octal = escaped(body, "\\", (byte) => `\\0${byte.toString(8).padStart(3, "0")}`);
  return `printf %b ${shell(octal)} | ${line("--data-binary @-")}`;
}

function asJavaScript(call, values) {
  const { method, target, body } = call.http(values);
  const options = [
    method !== "GET" && `  method: "${method}",\n`,
    ownKey() && "  headers: { Authorization: `Bearer ${process.env.FLO_KEY}` },\n",
    body !== undefined && `  body: ${javascript(body)},\n`,
  ].filter(Boolean);
  const rest = options.length ? `, {\n${options.join("")}}` : "";
  return [
    `const response = await fetch(${javascript(urlOf(target))}${rest});`,
    "console.log(await response.text());",
  ].join("\n");
}

/** Whether this page has come from the address over TLS. */
const speaksTls = (address) =>
  location.protocol === "https:" && address === `${location.hostname}:${location.port || 443}`;

export const redisCli = () => `${ownKey() ? 'REDISCLI_AUTH="$FLO_KEY" ' : ""}redis-cli`;

function asPython(call, values, address) {
  const { namespace } = current();
  const chosen = namespace === "default" ? "" : `, namespace=${python(namespace)}`;
  const key = ownKey() ? ', key=os.environ["FLO_KEY"]' : "";
  const imports = [...(call.imports ?? []), ...(key ? ["import os"] : [])];
  const endpoint = speaksTls(address) ? `flos://${address}` : address;
  return [
    ...(imports.length ? [...imports, ""] : []),
    "from flo.sync import FloClient",
    "",
    `with FloClient(${python(endpoint)}${chosen}${key}) as client:`,
    ...call.python(values).map((line) => `    ${line}`),
  ].join("\n");
}

function asRedis(call, values, address) {
  const { namespace } = current();
  // SELECT would take digits for the number of a database, whose keys have other names than here.
  if (!call.redis || /^(redis)?\d+$/.test(namespace)) return null;
  const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(address);
  const [command, ...words] = call.redis(values);
  return [
    `${redisCli()} -h ${shell(host)} -p ${port}${speaksTls(address) ? " --tls" : ""} <<'END'`,
    `SELECT ${redis(namespace)}`,
    [command, ...words.map(redis)].join(" "),
    "END",
  ].join("\n");
}

/** Each `write` takes a call, its values, and the "host:port" of a node. It may give null. */
export const LANGUAGES = {
  curl: { title: "curl", write: asCurl },
  python: { title: "Python", write: asPython },
  javascript: { title: "JavaScript", write: asJavaScript },
  redis: { title: "redis-cli", write: asRedis },
};

/** The curl line of a call with its examples, for lists that are empty. */
export function example(name) {
  const call = CALLS[name];
  return asCurl(call, Object.fromEntries(call.fields.map((field) => [field.name, field.example])));
}
