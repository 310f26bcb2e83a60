// The events of a namespace, newest first, with the runs that they have started.

import { useLive } from "../api.js";
import { bytesIn, shown } from "../bytes.js";
import { NOTHING } from "../format.js";
import { href } from "../route.js";
import { Ago, Card, Empty, Filter, Heading, Loaded, Name, PAGE, Pager, Table } from "../ui.js";
import { Glimpse } from "../value.js";
import { html } from "../vendor/standalone.module.js";
import { emit } from "./functions.js";
import { isRunId } from "./run.js";

const Source = ({ source }) =>
  isRunId(source) ? html`<a href=${href(["runs", source])}>a run</a>` : shown(source) || NOTHING;

const COLUMNS = [
  {
    title: "Event",
    kind: "long",
    cell: ({ id, name, key }) =>
      html`<${Name} of=${name} />
        <div class="muted mono tight">${shown(id)}</div>
        ${key && html`<div class="muted">key <code>${shown(key)}</code></div>`}`,
  },
  {
    title: "Data",
    kind: "wide",
    cell: (event) => html`<${Glimpse} bytes=${bytesIn(event, "data")} label="Data" />`,
  },
  {
    title: "Starts",
    kind: "long",
    cell: ({ runs }) =>
      runs.length
        ? runs.map((run) => html`<div><${Name} of=${run.function} to=${href(["runs", run.id])} /></div>`)
        : NOTHING,
  },
  { title: "Source", cell: ({ source }) => html`<${Source} source=${source ?? ""} />` },
  { title: "Emitted", kind: "number", cell: (event) => html`<${Ago} ms=${event.time_ms} />` },
];

export function Events({ route }) {
  const { name: typed = "", cursor } = route.query;
  // Names have no spaces.
  const part = typed.trim().replaceAll(/\s+/g, "*");
  const name = part && (part.includes("*") ? part : `*${part}*`);
  const live = useLive((get) => get("v1/events", { name, cursor, limit: PAGE }), [name, cursor]);
  const listed = ({ events, cursor: next }) => {
    if (events.length) {
      return html`<${Table} label="Events" columns=${COLUMNS} rows=${events} id=${(it) => it.id} />`;
    }
    if (next) return html`<${Empty} title="No match so far">Select Next to search older events.<//>`;
    if (name || cursor) return html`<${Empty} title="No event matches" />`;
    return html`<${Empty} title="No events yet">Events start, wake and cancel runs.<//>`;
  };
  return html`
    <${Heading} title="Events"><button class="solid" onClick=${() => emit()}>Emit an event</button><//>
    <${Card} tools=${html`<${Filter} route=${route} name="name" label="Name, such as order.*" />`}>
      <${Loaded} live=${live}>${listed}<//>
      <${Pager} route=${route} next=${live.data?.cursor} />
    <//>
  `;
}
