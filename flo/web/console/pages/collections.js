// The elements of a Redis key: a sorted set, hash, set, list or stream.

import { change, path, Problem, useLive } from "../api.js";
import { bytesIn, bytesOf, fieldOf, shown } from "../bytes.js";
import { ask, Field } from "../dialog.js";
import { Card, Empty, Filter, Loaded, PAGE, Pager, Table } from "../ui.js";
import { entered, Glimpse, ValueField } from "../value.js";
import { html } from "../vendor/standalone.module.js";

/** A pattern of Redis that matches only this text. */
export const literal = (text) => text.replace(/[\\*?[\]]/g, "\\$&");

const pathOf = ({ database, type, key }) => path`redis/${database}/${TYPES[type].route}/${key}`;
const send = (seen, json) => change("POST", pathOf(seen), { json });
const glimpse = (row, name, label) =>
  html`<${Glimpse} bytes=${bytesIn(row, name)} label=${label} />`;
const column = (title, name) => ({
  title,
  kind: "wide",
  cell: (row) => glimpse(row, name, title),
});
const idOf = (name) => (row) => JSON.stringify([row[name], row[`${name}_base64`]]);

const pairFields = html`<${Field} label="Field" name="field" /><${ValueField} label="Value" />`;
const pairIn = (form) => ({
  ...fieldOf("field", bytesOf(form.field)),
  ...fieldOf("value", entered(form)),
});

/** The button that removes a row by its part `name`. */
function removal(seen, row, name, text) {
  const { noun, one } = TYPES[seen.type];
  const named = fieldOf(name, bytesIn(row, name));
  const question = {
    title: `Remove ${one} of ${shown(seen.key)}`,
    text,
    fields: glimpse(row, name),
    destroys: seen.key,
    verb: "Remove",
    run: async () => {
      const { removed } = await send(seen, { remove: seen.type === "list" ? named : [named] });
      return removed ? `Removed the ${noun}.` : `The ${noun} was already removed.`;
    },
  };
  return html`<button class="danger" onClick=${() => ask(question)}>Remove</button>`;
}

const changeField = (seen, row) =>
  ask({
    title: `Change a field of ${shown(seen.key)}`,
    fields: html`${glimpse(row, "field")}
      <${ValueField} label="Value" initial=${bytesIn(row, "value")} />`,
    verb: "Store",
    run: async (form) => {
      const field = fieldOf("field", bytesIn(row, "field"));
      await send(seen, { set: [{ ...field, ...fieldOf("value", entered(form)) }] });
      return "Updated the field.";
    },
  });

/** Pages that are found by the number of rows before them. */
const counted = (list) => async (read, query) => {
  const offset = Math.abs(parseInt(query.cursor)) || 0;
  const rows = (await read({ offset, limit: PAGE + 1 }))[list];
  return { rows: rows.slice(0, PAGE), next: rows.length > PAGE ? offset + PAGE : null };
};

const scanned =
  (list) =>
  async (read, { prefix = "", cursor }) => {
    const page = await read({ match: `${literal(prefix)}*`, cursor, limit: PAGE });
    return { rows: page[list], next: page.cursor };
  };

function byScore(read, query) {
  const { min, max } = query;
  if (![min, max].every((bound) => !bound || /^\(?-?(inf|\d+(\.\d+)?)$/.test(bound))) {
    throw new Problem("Enter scores as numbers, such as 10 or -2.5.");
  }
  return counted("members")((more) => read({ min, max, ...more }), query);
}

const MEMBERS = { noun: "member", one: "a member", title: "Members", id: idOf("member") };
const removeMember = (seen) => ({ kind: "end", cell: (row) => removal(seen, row, "member") });

/** By the names that Redis has for them. `add` is a dialog, whose `run` also gets the key. */
export const TYPES = {
  hash: {
    name: "hash",
    names: "Hashes",
    route: "hashes",
    noun: "field",
    one: "a field",
    title: "Fields",
    id: idOf("field"),
    filters: { prefix: "Field begins with" },
    page: scanned("fields"),
    columns: (seen) => [
      column("Field", "field"),
      column("Value", "value"),
      {
        kind: "end",
        cell: (row) =>
          html`<div class="actions">
            <button onClick=${() => changeField(seen, row)}>Change</button>
            ${removal(seen, row, "field")}
          </div>`,
      },
    ],
    add: {
      text: "If the field already exists, its value is replaced.",
      fields: pairFields,
      run: async (form, seen) => {
        const { added } = await send(seen, { set: [pairIn(form)] });
        return added ? "Added the field." : "Updated the field.";
      },
    },
  },
  list: {
    name: "list",
    names: "Lists",
    route: "lists",
    noun: "element",
    one: "an element",
    title: "Elements",
    id: ({ index }) => index,
    page: counted("elements"),
    columns: (seen) => [
      { title: "Index", kind: "tight mono", cell: ({ index }) => index },
      column("Value", "value"),
      {
        kind: "end",
        cell: (row) => removal(seen, row, "value", "The first element with this value is removed."),
      },
    ],
    add: {
      fields: html`<${ValueField} label="Value" />
        <label class="check"><input type="checkbox" name="left" />Before the first element</label>`,
      run: async (form, seen) => {
        await send(seen, { [form.left ? "prepend" : "append"]: [fieldOf("value", entered(form))] });
        return "Added the element.";
      },
    },
  },
  set: {
    ...MEMBERS,
    name: "set",
    names: "Sets",
    route: "sets",
    filters: { prefix: "Member begins with" },
    page: scanned("members"),
    columns: (seen) => [column("Member", "member"), removeMember(seen)],
    add: {
      fields: html`<${ValueField} label="Member" />`,
      run: async (form, seen) => {
        const { added } = await send(seen, { add: [fieldOf("member", entered(form))] });
        return added ? "Added the member." : "The member already exists.";
      },
    },
  },
  zset: {
    ...MEMBERS,
    name: "sorted set",
    names: "Sorted sets",
    route: "zsets",
    filters: { min: "Lowest score", max: "Highest score" },
    page: byScore,
    columns: (seen) => [
      { title: "Score", kind: "tight mono", cell: ({ score }) => score },
      column("Member", "member"),
      removeMember(seen),
    ],
    add: {
      text: "If the member already exists, its score is replaced.",
      fields: html`<${ValueField} label="Member" />
        <${Field} label="Score" name="score" type="number" step="any" required />`,
      run: async (form, seen) => {
        const member = { ...fieldOf("member", entered(form)), score: Number(form.score) };
        const { added } = await send(seen, { add: [member] });
        return added ? "Added the member." : "Updated the score.";
      },
    },
  },
  stream: {
    name: "stream",
    names: "Streams",
    route: "streams",
    noun: "entry",
    one: "an entry",
    title: "Entries",
    id: ({ id }) => id,
    page: async (read, { cursor }) => {
      const page = await read({ reverse: true, cursor, limit: PAGE });
      return { rows: page.entries, next: page.cursor };
    },
    columns: () => [
      { title: "Id", kind: "tight mono", cell: ({ id }) => id },
      {
        title: "Fields",
        kind: "wide rest",
        cell: ({ fields }) =>
          html`<div class="entry">
            ${fields.map((each) => [glimpse(each, "field", "Field"), glimpse(each, "value")])}
          </div>`,
      },
    ],
    add: {
      fields: pairFields,
      run: async (form, seen) => `Added ${(await send(seen, { fields: [pairIn(form)] })).id}.`,
    },
  },
};

export function addElement(seen) {
  const { one, add } = TYPES[seen.type];
  const title = `Add ${one} to ${shown(seen.key)}`;
  ask({ ...add, title, verb: "Add", run: (form) => add.run(form, seen) });
}

/** `isThere` tells whether the key still has this type: most end with their last element. */
export function Elements({ route, seen, isThere }) {
  const { noun, title, id, filters, page, columns } = TYPES[seen.type];
  const { min, max, prefix, cursor } = route.query;
  const live = useLive(
    async (get) =>
      (await isThere(get))
        ? page((query) => get.plain(pathOf(seen), query), route.query)
        : { rows: [] },
    [min, max, prefix, cursor],
  );
  const tools =
    filters &&
    Object.entries(filters).map(
      ([name, label]) => html`<${Filter} route=${route} name=${name} label=${label} />`,
    );
  return html`<${Card} title=${title} tools=${tools}>
    <${Loaded} live=${live}>
      ${({ rows, next }) =>
        rows.length
          ? html`<${Table} label=${title} columns=${columns(seen)} rows=${rows} id=${id} />`
          : html`<${Empty}
              title=${next ? "No match on this page" : `No ${noun}${filters ? " matches" : ""}`}
            />`}
    <//>
    <${Pager} route=${route} next=${live.data?.next} />
  <//>`;
}
