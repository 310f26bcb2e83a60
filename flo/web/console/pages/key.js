// One key: a value with its versions, a counter, or a collection of Redis.

import { change, inNamespace, path, Problem, useLive } from "../api.js";
import { bytesIn, bytesOf, shown } from "../bytes.js";
import { ask, Field, TimeField } from "../dialog.js";
import { count, date, size, span } from "../format.js";
import { go } from "../route.js";
import { Card, Choice, Empty, Figures, Heading, Loaded } from "../ui.js";
import { entered, formsOf, Value, ValueField, written } from "../value.js";
import { html } from "../vendor/standalone.module.js";
import { addElement, Elements, literal, TYPES } from "./collections.js";

const VERSIONS_MAX = 64;
const COMPARED_BYTES = 64 * 1024;

/** A key of a Redis database is also an ordinary key, and as such it has a version. */
export const placeOf = (key, database) =>
  database
    ? { name: `{.}${key}`, query: { namespace: `redis${database}` } }
    : { name: key, query: inNamespace() };

async function load(get, key, database) {
  let ttl = null;
  if (database) {
    const { keys } = await get.plain(path`redis/${database}/keys`, {
      match: literal(key),
      limit: 1,
    });
    if (!keys.length) return null;
    const [{ type, size: elements, ttl_ms: ms }] = keys;
    if (type in TYPES) return { key, database, type, elements, ttl: ms };
    ttl = ms;
  }
  const { name, query } = placeOf(key, database);
  const [entry] = (await get.with("POST", "v1/mget", { query, json: { keys: [name] } })).entries;
  if (!entry.found) return null;
  if (database) return { ...entry, key, database, ttl };
  try {
    const [head, history] = await Promise.all([
      get.with("HEAD", path`kv/${key}`, { query }),
      get(path`history/${key}`, { limit: VERSIONS_MAX }),
    ]);
    const left = head.get("Flo-Expires-Ms");
    return { ...entry, ttl: left === null ? null : Number(left), versions: history.entries };
  } catch (error) {
    if (error.status === 404) return null;
    throw error;
  }
}

/** Writes only over the version that was on the page when the dialog opened. */
async function overSeen(seen, method, route, { query, body } = {}) {
  const place = placeOf(seen.key, seen.database);
  try {
    return await change(method, route(place.name), {
      query: { ...place.query, ...query },
      headers: { "If-Match": `"${seen.version}"` },
      body,
    });
  } catch (error) {
    if (error.status !== 412) throw error;
    const text =
      `Nothing was changed: the key is no longer at version ${seen.version}. ` +
      "Close this dialog to see its current value.";
    throw new Problem(text, error);
  }
}

const kv = (name) => path`kv/${name}`;
const timeLeft = ({ ttl }) => (ttl === null ? "" : `${Math.max(Math.ceil(ttl / 1000), 1)}s`);

const edit = (seen) =>
  ask({
    title: `Change ${shown(seen.key)}`,
    text: `The value is stored only if the key is still at version ${seen.version}.`,
    fields: html`<${ValueField} label="Value" initial=${bytesIn(seen, "value")} />
      <${TimeField}
        label="Time to live"
        name="ttl"
        initial=${timeLeft(seen)}
        placeholder="no expiry"
      />`,
    verb: "Store",
    run: async (form) => {
      const stored = await overSeen(seen, "PUT", kv, {
        query: { ttl: form.ttl },
        body: entered(form),
      });
      return `Stored version ${stored.version}.`;
    },
  });

const add = ({ key, database }) =>
  ask({
    title: `Add to ${shown(key)}`,
    fields: html`<${Field} label="Amount" name="by" initial="1" pattern="-?[0-9]+" required />`,
    verb: "Add",
    run: async ({ by }) => {
      const { name, query } = placeOf(key, database);
      const { value } = await change("POST", path`incr/${name}`, { query: { ...query, by } });
      return `The counter is ${value}.`;
    },
  });

const expire = (seen) =>
  ask({
    title: `Time to live of ${shown(seen.key)}`,
    text: "The key expires after this time.",
    fields: html`<${TimeField}
      label="Time to live"
      name="ttl"
      initial=${timeLeft(seen)}
      placeholder="no expiry"
    />`,
    verb: "Set",
    run: async ({ ttl }) => {
      const query = { ttl: ttl || "0" };
      const { ttl_ms: ms } = await (seen.type
        ? change("POST", path`redis/${seen.database}/touch/${seen.key}`, { query })
        : overSeen(seen, "POST", (name) => path`touch/${name}`, { query }));
      return ms ? `The key expires in ${span(ms)}.` : "The key does not expire.";
    },
  });

const remove = (seen) =>
  ask({
    title: `Delete ${shown(seen.key)}`,
    text: seen.type
      ? `The ${TYPES[seen.type].name} is deleted with all its contents.`
      : `The key is deleted only if it is still at version ${seen.version}.`,
    destroys: seen.key,
    verb: "Delete",
    run: async () => {
      await (seen.type
        ? change("DELETE", path`redis/${seen.database}/keys/${seen.key}`)
        : overSeen(seen, "DELETE", kv));
      go(["keys"], { database: seen.database });
      return "Deleted the key.";
    },
  });

const contentOf = (entry) =>
  entry.counter === undefined ? bytesIn(entry, "value") : bytesOf(String(entry.counter));

/** Two versions side by side. Lines that the other one lacks are marked. */
function Versions({ route, versions }) {
  const options = versions.map((each) => [
    String(each.version),
    `${each.version} · ${date(each.at_ms)}`,
  ]);
  const sides = [
    { name: "left", label: "Older version", tone: "critical", usual: 1 },
    { name: "right", label: "Newer version", tone: "good", usual: 0 },
  ].map((side) => {
    const asked = versions.find(({ version }) => String(version) === route.query[side.name]);
    const entry = asked ?? versions[side.usual];
    return { ...side, version: String(entry.version), bytes: contentOf(entry) };
  });
  const [first, second] = sides.map(({ bytes }) => formsOf(bytes)[0]);
  const form = first === second ? first : [first, second].includes("Bytes") ? "Bytes" : "Text";
  const lines = sides.map(({ bytes }) =>
    written(bytes.subarray(0, COMPARED_BYTES), form).split("\n"),
  );
  return html`<${Card} title="Versions">
    <div class="inside">
      <div class="pair">
        ${sides.map(({ name, label, tone, version, bytes }, at) => {
          const others = new Set(lines[1 - at]);
          const chosen = { query: { [name]: version } };
          return html`<div class="value" role="group" aria-label=${label}>
            <${Choice} route=${chosen} name=${name} label=${label} options=${options} />
            <pre class=${form === "Bytes" ? "dump" : ""} tabindex="0">
              ${lines[at].map((line) =>
                others.has(line) ? `${line}\n` : html`<mark class=${tone}>${`${line}\n`}</mark>`,
              )}
            </pre>
            ${
              bytes.length > COMPARED_BYTES &&
              html`<span class="muted">Only the first ${size(COMPARED_BYTES)} are compared.</span>`
            }
          </div>`;
        })}
      </div>
    </div>
  <//>`;
}

function Found({ route, seen }) {
  const life = { "Time to live": seen.ttl === null ? "no expiry" : span(seen.ttl) };
  if (seen.type) {
    const { name, title } = TYPES[seen.type];
    const isThere = async (get) => (await load(get, seen.key, seen.database))?.type === seen.type;
    return html`<${Figures} of=${{ Type: name, [title]: count(seen.elements), ...life }} />
      <${Elements} key=${seen.type} route=${route} seen=${seen} isThere=${isThere} />`;
  }
  const bytes = bytesIn(seen, "value");
  const isCounter = seen.counter !== undefined;
  const content = isCounter ? { Counter: seen.counter } : { Size: size(bytes.length) };
  return html`
    <${Figures} of=${{ ...content, Version: seen.version, ...life }} />
    ${!isCounter && html`<${Card}><div class="inside"><${Value} bytes=${bytes} /></div><//>`}
    ${seen.versions?.length > 1 && html`<${Versions} route=${route} versions=${seen.versions} />`}
  `;
}

export function Key({ route, name, database }) {
  const live = useLive((get) => load(get, name, database));
  const seen = live.data;
  const [verb, act] = seen?.type
    ? [`Add ${TYPES[seen.type].one}`, addElement]
    : seen?.counter === undefined
      ? ["Change", edit]
      : ["Add", add];
  const above = [[database ? `Redis database ${database}` : "Keys", ["keys"], { database }]];
  return html`
    <${Heading} title=${name} above=${above}>
      ${
        seen &&
        html`<button class="danger" onClick=${() => remove(seen)}>Delete</button>
        <button onClick=${() => expire(seen)}>Time to live</button>
        <button class="solid" onClick=${() => act(seen)}>${verb}</button>`
      }
    <//>
    <${Loaded} live=${live}>
      ${() =>
        seen
          ? html`<${Found} route=${route} seen=${seen} />`
          : html`<${Card}>
              <${Empty} title="There is no such key">It may have expired or been deleted.<//>
            <//>`}
    <//>
  `;
}
