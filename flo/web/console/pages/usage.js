import { useLive } from "../api.js";
import { NOTHING, plural, size } from "../format.js";
import { Ago, Badge, Card, Name, pageOf, Pager, Table } from "../ui.js";
import { html } from "../vendor/standalone.module.js";

function limitOf({ used_bytes: used, max_bytes: limit }) {
  if (!limit) return NOTHING;
  if (used >= limit) return html`<${Badge} tone="critical">Full<//> ${size(limit)}`;
  return `${Math.floor((100 * used) / limit)} % of ${size(limit)}`;
}

const sized = (title, field) => ({ title, kind: "number", cell: (row) => size(row[field]) });
const COLUMNS = [
  { title: "Namespace", kind: "long", cell: (row) => html`<${Name} of=${row.namespace} />` },
  sized("Keys", "key_bytes"),
  sized("Queues", "queue_bytes"),
  sized("Streams", "stream_bytes"),
  sized("Runs", "run_bytes"),
  sized("Total", "used_bytes"),
  { title: "Limit", kind: "number", cell: limitOf },
];

/** Sizes and limits of namespaces. Findings report it if the cluster cannot answer. */
export function Usage({ route }) {
  const { data } = useLive((get) => get.plain("v1/usage", { stale: true }));
  if (!data?.namespaces.length) return null;
  const paging = { filter: "usage_filter", cursor: "usage_cursor" };
  const { rows, next } = pageOf(route, data.namespaces, (row) => row.namespace, paging);
  return html`<${Card} title="Usage">
    <${Table} label="Usage" columns=${COLUMNS} rows=${rows} id=${(row) => row.namespace} />
    <p class="foot">
      ${
        data.uncounted
          ? `Still counting ${plural(data.uncounted, "partition")}.`
          : html`Counted <${Ago} ms=${data.namespaces[0].counted_at_ms} />.`
      }
    </p>
    <${Pager} route=${route} next=${next} name="usage_cursor" />
  <//>`;
}
