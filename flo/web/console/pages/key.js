// One key: a value with its versions, a counter, or a sorted set.

import { change, inNamespace, path, Problem, useLive } from "../api.js";
import { bytesIn, bytesOf, fieldOf, shown } from "../bytes.js";
import { ask, Field, TimeField } from "../dialog.js";
import { count, date, size, span } from "../format.js";
import { go } from "../route.js";
import {
  Card,
  Choice,
  Empty,
  Figures,
  Filter,
  Heading,
  Loaded,
  PAGE,
  Pager,
  Table,
} from "../ui.js";
import { entered, formsOf, Glimpse, Value, ValueField, written } from "../value.js";
import { html } from "../vendor/standalone.module.js";

const VERSIONS_MAX = 64;
const COMPARED_BYTES = 64 * 1024;

/** A pattern of Redis that matches only this text. */
export const literal = (text) => text.replace(/[\\*?[\]]/g, "\\$&");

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
    if (keys[0].type === "zset")
      return { key, database, members: keys[0].size, ttl: keys[0].ttl_ms };
    ttl = keys[0].ttl_ms;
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
      "Close this to see what it is now.";
    throw new Problem(text, error);
  }
}

const kv = (name) => path`kv/${name}`;
const timeLeft = ({ ttl }) => (ttl === null ? "" : `${Math.max(Math.ceil(ttl / 1000), 1)}s`);

const edit = (seen) =>
  ask({
    title: `Change ${shown(seen.key)}`,
    text: `It is stored only if the key is still at version ${seen.version}.`,
    fields: html`<${ValueField} label="Value" initial=${bytesIn(seen, "value")} />
      <${TimeField}
        label="Time to live"
        name="ttl"
        initial=${timeLeft(seen)}
        placeholder="for ever"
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
    text: "The key is deleted when this time is over.",
    fields: html`<${TimeField}
      label="Time to live"
      name="ttl"
      initial=${timeLeft(seen)}
      placeholder="for ever"
    />`,
    verb: "Set",
    run: async ({ ttl }) => {
      const query = { ttl: ttl || "0" };
      const { ttl_ms: ms } = await (seen.members
        ? change("POST", path`redis/${seen.database}/touch/${seen.key}`, { query })
        : overSeen(seen, "POST", (name) => path`touch/${name}`, { query }));
      return ms ? `The key lives for ${span(ms)}.` : "The key lives for ever.";
    },
  });

const remove = (seen) =>
  ask({
    title: `Delete ${shown(seen.key)}`,
    text: seen.members
      ? "The sorted set is deleted with all its members."
      : `It is deleted only if it is still at version ${seen.version}.`,
    destroys: seen.key,
    verb: "Delete",
    run: async () => {
      await (seen.members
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
              html`<span class="muted">Only the first ${size(COMPARED_BYTES)}.</span>`
            }
          </div>`;
        })}
      </div>
    </div>
  <//>`;
}

const setPath = ({ database, key }) => path`redis/${database}/zsets/${key}`;

const addMember = (seen) =>
  ask({
    title: `Add a member to ${shown(seen.key)}`,
    text: "A member that is there already gets the new score.",
    fields: html`<${ValueField} label="Member" />
      <${Field} label="Score" name="score" type="number" step="any" required />`,
    verb: "Add",
    run: async (form) => {
      const member = { ...fieldOf("member", entered(form)), score: Number(form.score) };
      const { added } = await change("POST", setPath(seen), { json: { add: [member] } });
      return added ? "Added the member." : "The member has the new score.";
    },
  });

const removeMember = (seen, row) =>
  ask({
    title: `Remove a member of ${shown(seen.key)}`,
    fields: html`<${Glimpse} bytes=${bytesIn(row, "member")} />`,
    destroys: seen.key,
    verb: "Remove",
    run: async () => {
      const json = { remove: [fieldOf("member", bytesIn(row, "member"))] };
      const { removed } = await change("POST", setPath(seen), { json });
      return removed ? "Removed the member." : "The member was gone already.";
    },
  });

function Members({ route, seen }) {
  const { min, max } = route.query;
  const offset = Math.abs(parseInt(route.query.cursor)) || 0;
  const live = useLive(
    async (get) => {
      if (![min, max].every((bound) => !bound || /^\(?-?(inf|\d+(\.\d+)?)$/.test(bound))) {
        throw new Problem("Give scores as numbers, such as 10 or -2.5.");
      }
      // The set ends with its last member.
      if (!(await load(get, seen.key, seen.database))?.members) return [];
      return (await get.plain(setPath(seen), { min, max, offset, limit: PAGE + 1 })).members;
    },
    [min, max, offset],
  );
  const columns = [
    { title: "Score", kind: "tight mono", cell: ({ score }) => score },
    {
      title: "Member",
      kind: "wide",
      cell: (row) => html`<${Glimpse} bytes=${bytesIn(row, "member")} label="Member" />`,
    },
    {
      kind: "end",
      cell: (row) =>
        html`<button class="danger" onClick=${() => removeMember(seen, row)}>Remove</button>`,
    },
  ];
  const id = (row) => JSON.stringify([row.member, row.member_base64]);
  const tools = html`<${Filter} route=${route} name="min" label="Lowest score" />
    <${Filter} route=${route} name="max" label="Highest score" />`;
  return html`<${Card} title="Members" tools=${tools}>
    <${Loaded} live=${live}>
      ${(rows) =>
        rows.length
          ? html`<${Table}
            label="Members"
            columns=${columns}
            rows=${rows.slice(0, PAGE)}
            id=${id}
          />`
          : html`<${Empty} title="No member matches" />`}
    <//>
    <${Pager} route=${route} next=${live.data?.length > PAGE ? offset + PAGE : null} />
  <//>`;
}

function Found({ route, seen }) {
  const life = { "Time to live": seen.ttl === null ? "for ever" : span(seen.ttl) };
  if (seen.members) {
    return html`<${Figures} of=${{ Type: "sorted set", Members: count(seen.members), ...life }} />
      <${Members} route=${route} seen=${seen} />`;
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
  const [verb, act] = seen?.members
    ? ["Add a member", addMember]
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
              <${Empty} title="There is no such key">It may have expired, or was deleted.<//>
            <//>`}
    <//>
  `;
}
