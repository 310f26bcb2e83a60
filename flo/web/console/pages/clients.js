import { change, path, useLive } from "../api.js";
import { shown } from "../bytes.js";
import { ask } from "../dialog.js";
import { count, NOTHING, size } from "../format.js";
import { may } from "../session.js";
import {
  Ago,
  Badge,
  Card,
  Choice,
  Count,
  Empty,
  Figures,
  Filter,
  Heading,
  Loaded,
  pageOf,
  Pager,
  Table,
} from "../ui.js";
import { html } from "../vendor/standalone.module.js";
import { Lacking } from "./access.js";

const PROTOCOLS = { flo: "Flo", resp: "Redis", http: "HTTP", websocket: "WebSocket" };

/** Browsers name half a dozen products, of which one is true. */
const brief = (library) =>
  library.startsWith("Mozilla/")
    ? (["Edg", "Firefox", "Chrome", "Safari"].find((name) => library.includes(`${name}/`)) ??
      library)
    : library;

const end = ({ id, address }) =>
  ask({
    title: `Close connection ${id}`,
    text: `The client at ${address} will get no response to its pending requests. It can reconnect.`,
    destroys: String(id),
    verb: "Disconnect",
    run: async () => {
      await change("DELETE", path`clients/${String(id)}`);
      return `Closed connection ${id}.`;
    },
  });

const COLUMNS = [
  { title: "Id", cell: ({ id }) => id },
  {
    title: "Protocol",
    cell: ({ protocol }) => html`<${Badge}>${PROTOCOLS[protocol] ?? protocol}<//>`,
  },
  {
    title: "Client",
    kind: "long",
    cell: ({ name, library }) =>
      name || library
        ? html`<span class="name">${shown(name ?? "")}</span>${" "}
            <span class="muted" title=${library}>${shown(brief(library ?? ""))}</span>`
        : NOTHING,
  },
  { title: "Key", cell: ({ key }) => key ?? NOTHING },
  { title: "Address", kind: "tight mono", cell: ({ address }) => address },
  { title: "Connected", cell: (client) => html`<${Ago} ms=${client.connected_ms} />` },
  {
    title: "Unanswered",
    kind: "number",
    cell: (client) => html`<${Count} of=${client.unanswered} />`,
  },
  { title: "Waiting", kind: "number", cell: (client) => html`<${Count} of=${client.waiting} />` },
  {
    title: "Unsent",
    kind: "number",
    cell: ({ unsent_bytes: bytes }) =>
      bytes ? html`<${Badge} tone="warning">${size(bytes)}<//>` : html`<${Count} of=${0} />`,
  },
  {
    kind: "end",
    cell: (client) =>
      html`<button
        class="danger"
        aria-label="Close connection ${client.id}"
        onClick=${() => end(client)}
      >
        Close
      </button>`,
  },
];

function Connections({ route }) {
  const live = useLive((get) => get.plain("v1/clients"));
  const all = live.data?.clients;
  const counted = (test) => count(all?.filter(test).length);
  const { protocol } = route.query;
  const { rows, next } = pageOf(
    route,
    all?.filter((client) => !protocol || client.protocol === protocol) ?? [],
    ({ name, library, address, key }) => [name, library, address, key].join(" "),
  );
  const tools = html`<${Filter} route=${route} name="filter" label="Name, library or address" />
    <${Choice}
      route=${route}
      name="protocol"
      label="Protocol"
      options=${[["", "All protocols"], ...Object.entries(PROTOCOLS)]}
    />`;
  return html`
    <${Figures}
      of=${{
        ...Object.fromEntries(
          Object.entries(PROTOCOLS).map(([name, title]) => [
            title,
            counted((client) => client.protocol === name),
          ]),
        ),
        Waiting: counted((client) => client.waiting),
        "Reading slowly": counted((client) => client.unsent_bytes),
      }}
    />
    <${Card} tools=${tools}>
      <${Loaded} live=${live}>
        ${() =>
          rows.length
            ? html`<${Table}
              label="Clients"
              columns=${COLUMNS}
              rows=${rows}
              id=${({ id }) => id}
            />`
            : html`<${Empty} title="No connection matches" />`}
      <//>
      <${Pager} route=${route} next=${next} />
    <//>
  `;
}

export function Clients({ route, cluster, access }) {
  if (!may(access, "admin")) {
    return html`<${Heading} title="Clients" />
      <${Lacking} title="Listing clients requires admin permission in all namespaces" access=${access} />`;
  }
  const { hosted, node_id: node } = cluster.data ?? {};
  const note = hosted && `Showing connections to node ${node} only.`;
  return html`
    <${Heading} title="Clients" note=${note} />
    <${Loaded} live=${cluster}>
      ${() =>
        hosted
          ? html`<${Connections} route=${route} />`
          : html`<${Card}>
              <${Empty} title="The client list is available only on a node">
                This console is hosted by another program. Open the console on a node's client port.
              <//>
            <//>`}
    <//>
  `;
}
