// The keys of a namespace, or of a Redis database.

import { change, path, useLive } from "../api.js";
import { bytesIn } from "../bytes.js";
import { ask, Field, TimeField } from "../dialog.js";
import { count, NOTHING, plural, size, span } from "../format.js";
import { go, href } from "../route.js";
import { example, redisCli } from "../snippets.js";
import {
  Badge,
  Card,
  Choice,
  Empty,
  Filter,
  Heading,
  Loaded,
  Name,
  PAGE,
  Pager,
  Table,
} from "../ui.js";
import { entered, Glimpse, ValueField } from "../value.js";
import { html } from "../vendor/standalone.module.js";
import { literal, TYPES } from "./collections.js";
import { Key, placeOf } from "./key.js";

/** The number of the Redis database that the address means, as text; else undefined. */
function databaseOf({ query, namespace }) {
  const database = query.database || /^redis(\d+)$/.exec(namespace)?.[1];
  return /^(\d|1[0-5])$/.test(database) ? database : undefined;
}

const create = (database) =>
  ask({
    title: database ? `New string in database ${database}` : "New key",
    fields: html`<${Field} label="Key" name="key" required />
      <${ValueField} label="Value" />
      <${TimeField} label="Time to live" name="ttl" placeholder="no expiry" />`,
    verb: "Create",
    run: async (form) => {
      const { name, query } = placeOf(form.key, database);
      await change("PUT", path`kv/${name}`, {
        query: { ...query, ttl: form.ttl, if: "absent" },
        body: entered(form),
      });
      go(["keys", form.key], { database });
      return "Created the key.";
    },
  });

const keyColumn = (database) => ({
  title: "Key",
  kind: "long",
  cell: ({ key }) => html`<${Name} of=${key} to=${href(["keys", key], { database })} />`,
});

const VALUE_COLUMNS = [
  {
    title: "Value",
    kind: "wide",
    cell: (entry) =>
      entry.counter === undefined
        ? html`<${Glimpse} bytes=${bytesIn(entry, "value")} />`
        : html`<span class="mono">${entry.counter}</span> <${Badge}>counter<//>`,
  },
  { title: "Size", kind: "number", cell: (entry) => size(bytesIn(entry, "value").length) },
  { title: "Version", kind: "number", cell: ({ version }) => version },
];

const REDIS_COLUMNS = [
  {
    title: "Type",
    cell: ({ type }) =>
      type in TYPES
        ? html`<${Badge} tone="other">${TYPES[type].name}<//>`
        : html`<${Badge}>${type}<//>`,
  },
  {
    title: "Size",
    kind: "number",
    cell: (row) => {
      if (!(row.type in TYPES)) return size(row.size);
      const { noun, title } = TYPES[row.type];
      return `${count(row.size)} ${row.size === 1 ? noun : title.toLowerCase()}`;
    },
  },
  {
    title: "Time to live",
    kind: "number",
    cell: ({ ttl_ms: ms }) => (ms === null ? NOTHING : span(ms)),
  },
];

function Rows({ route, database }) {
  const { prefix = "", type, cursor } = route.query;
  const live = useLive(
    async (get) => {
      if (database) {
        const query = { match: `${literal(prefix)}*`, type, cursor, limit: PAGE };
        const page = await get.plain(path`redis/${database}/keys`, query);
        return { rows: page.keys, next: page.cursor };
      }
      const page = await get("v1/kv", { prefix, cursor, limit: PAGE, values: true });
      return { rows: page.entries.filter(({ found }) => found), next: page.cursor };
    },
    [prefix, type, cursor],
  );
  const columns = [keyColumn(database), ...(database ? REDIS_COLUMNS : VALUE_COLUMNS)];
  const scheme = location.protocol === "https:" ? "rediss" : "redis";
  const first = database
    ? `${redisCli()} -u ${scheme}://${location.host}/${database} SET greeting hello`
    : example("put");
  return html`
    <${Loaded} live=${live}>
      ${({ rows, next }) =>
        rows.length
          ? html`<${Table} label="Keys" columns=${columns} rows=${rows} id=${({ key }) => key} />`
          : prefix || type || cursor || next
            ? html`<${Empty} title=${next ? "No match on this page" : "No key matches"} />`
            : html`<${Empty} title="No keys yet" command=${first}>Store the first one.<//>`}
    <//>
    <${Pager} route=${route} next=${live.data?.next} />
  `;
}

function List({ route, database }) {
  const databases = useLive((get) => get.plain("v1/redis")).data?.databases ?? [];
  const places = [
    ["", `Namespace ${route.namespace}`],
    ...databases.map((each) => [
      String(each.database),
      `Redis database ${each.database} (${plural(each.keys, "key")})`,
    ]),
  ];
  const asked = route.query.database;
  if (asked && !places.some(([value]) => value === asked))
    places.push([asked, `Redis database ${asked}`]);
  const types = [
    ["", "All types"],
    ["string", "Strings"],
    ...Object.entries(TYPES).map(([type, { names }]) => [type, names]),
  ];
  const tools = html`
    <${Filter} route=${route} label="Key begins with" />
    <${Choice}
      route=${route}
      name="database"
      label="Place"
      options=${places}
      also=${{ type: null }}
    />
    ${database && html`<${Choice} route=${route} name="type" label="Type" options=${types} />`}
  `;
  return html`
    <${Heading} title="Keys">
      <button class="solid" onClick=${() => create(database)}>New key</button>
    <//>
    <${Card} tools=${tools}>
      <${Rows} key=${database ?? ""} route=${route} database=${database} />
    <//>
  `;
}

export function Keys({ route }) {
  const database = databaseOf(route);
  const key = route.path.slice(1).join("/");
  return key
    ? html`<${Key} key=${database ?? ""} route=${route} name=${key} database=${database} />`
    : html`<${List} route=${route} database=${database} />`;
}
