import { find, path, useLive, useRates, write } from "../api.js";
import { bytesIn, shown } from "../bytes.js";
import { ask, Field, TimeField } from "../dialog.js";
import { count, NOTHING, plural, rate, size, span } from "../format.js";
import { href } from "../route.js";
import { example } from "../snippets.js";
import {
  Action,
  Ago,
  Card,
  Count,
  Empty,
  Figures,
  Filter,
  Heading,
  Loaded,
  Name,
  PAGE,
  pageOf,
  Pager,
  Table,
  Tabs,
} from "../ui.js";
import { entered, Glimpse, searchable, ValueField } from "../value.js";
import { html } from "../vendor/standalone.module.js";

/** The most messages of one request. Only dead letters have further pages. */
const LOOK_MAX = { messages: 100, dead: 1000 };

const enqueue = (queue) =>
  ask({
    title: queue ? `Enqueue to ${shown(queue)}` : "Enqueue a message",
    fields: html`${!queue && html`<${Field} label="Queue" name="queue" required />`}
      <${ValueField} label="Message" />
      <div class="fields">
        <${Field}
          label="Priority"
          name="priority"
          type="number"
          min="0"
          max="255"
          placeholder="0"
        />
        <${TimeField} label="Delay" name="delay" placeholder="none" />
      </div>`,
    verb: "Enqueue",
    run: async (form) => {
      const { seq } = await write("POST", path`queues/${queue ?? form.queue}/messages`, {
        query: { priority: form.priority, delay: form.delay },
        body: entered(form),
      });
      return `Enqueued message ${seq}.`;
    },
  });

const purge = (queue) =>
  ask({
    title: `Purge ${shown(queue)}`,
    text: "All ready, delayed and leased messages are deleted permanently. Dead letters are kept.",
    destroys: queue,
    verb: "Purge",
    run: async () => {
      const { removed } = await write("POST", path`queues/${queue}/purge`);
      return `Deleted ${plural(removed, "message")}.`;
    },
  });

const deleteDead = (queue) =>
  ask({
    title: `Delete the dead letters of ${shown(queue)}`,
    text: "The dead letters are deleted permanently. Other messages are kept.",
    destroys: queue,
    verb: "Delete",
    run: async () => {
      const { removed } = await write("DELETE", path`queues/${queue}/dead`);
      return `Deleted ${plural(removed, "dead letter")}.`;
    },
  });

async function sendBack(queue, json) {
  const { asked } = await write("POST", path`queues/${queue}/requeue`, { json });
  return `Requeued ${plural(asked, "dead letter")}.`;
}

/** Messages per second that arrive, and that leave for good or as dead letters. */
function flowOf(rateOf, { queue, last_seq: arrived, ready, delayed, leased }) {
  if (arrived === undefined) return {};
  // The counts and the last number are read a moment apart, so a small rate may come out below 0.
  const atLeast0 = (perSecond) => (perSecond === null ? null : Math.max(perSecond, 0));
  return {
    in: atLeast0(rateOf(`in ${queue}`, arrived)),
    out: atLeast0(rateOf(`out ${queue}`, arrived - ready - delayed - leased)),
  };
}

const age = ({ oldest_ms: ms }) =>
  ms ? span(Math.max(Math.round((Date.now() - ms) / 1000), 1) * 1000) : NOTHING;

function usageOf(usage) {
  if (!usage) return {};
  const { messages, payload_bytes: bytes, max_messages: maxMessages, max_bytes: maxBytes } = usage;
  return {
    Size: maxBytes ? `${size(bytes)} of ${size(maxBytes)}` : size(bytes),
    ...(maxMessages && { Limit: `${count(messages)} of ${count(maxMessages)}` }),
  };
}

function List({ route }) {
  const { prefix, cursor } = route.query;
  const live = useLive(
    (get) => get("v1/queues", { prefix, cursor, limit: PAGE, details: true }),
    [prefix, cursor],
  );
  const rateOf = useRates(live.at);
  const counted = (title, field, tone) => ({
    title,
    kind: "number",
    cell: (row) => html`<${Count} of=${row[field]} tone=${tone} />`,
  });
  const columns = [
    {
      title: "Queue",
      kind: "long",
      cell: ({ queue }) => html`<${Name} of=${queue} to=${href(["queues", queue])} />`,
    },
    counted("Ready", "ready"),
    counted("Delayed", "delayed"),
    counted("Leased", "leased"),
    counted("Dead", "dead", "critical"),
    { title: "In", kind: "number", cell: (row) => rate(flowOf(rateOf, row).in) },
    { title: "Out", kind: "number", cell: (row) => rate(flowOf(rateOf, row).out) },
    { title: "Oldest", kind: "number", cell: age },
  ];
  return html`
    <${Heading} title="Queues">
      <button class="solid" onClick=${() => enqueue()}>Enqueue</button>
    <//>
    <${Card} tools=${html`<${Filter} route=${route} label="Name begins with" />`}>
      <${Loaded} live=${live}>
        ${({ queues }) =>
          queues.length
            ? html`<${Table}
              label="Queues"
              columns=${columns}
              rows=${queues}
              id=${(row) => row.queue}
            />`
            : prefix || cursor
              ? html`<${Empty} title="No queue matches" />`
              : html`<${Empty} title="No queues yet" command=${example("enqueue")}>
                  A queue is created by its first message.
                <//>`}
      <//>
      <${Pager} route=${route} next=${live.data?.cursor} />
    <//>
  `;
}

function Messages({ route, queue, tab, data: { info, messages, cursor } }) {
  const isDead = tab === "dead";
  const total = isDead ? info.dead : info.ready;
  const textOf = (message) => `${message.seq} ${searchable(bytesIn(message, "payload"))}`;
  const wanted = (route.query.filter ?? "").toLowerCase();
  const { rows, next } = isDead
    ? { rows: messages.filter((each) => textOf(each).toLowerCase().includes(wanted)), next: cursor }
    : pageOf(route, messages, textOf);
  const columns = [
    { title: "Seq", cell: ({ seq }) => seq },
    {
      title: "Payload",
      kind: "wide",
      cell: (message) => html`<${Glimpse} bytes=${bytesIn(message, "payload")} label="Payload" />`,
    },
    { title: "Priority", kind: "number", cell: ({ priority }) => priority },
    { title: "Deliveries", kind: "number", cell: (message) => message.delivery_count },
    {
      title: "Enqueued",
      kind: "number",
      cell: (message) => html`<${Ago} ms=${message.enqueued_at_ms} />`,
    },
    isDead && {
      kind: "end",
      cell: ({ seq }) =>
        html`<${Action} aria-label="Requeue ${seq}" run=${() => sendBack(queue, { seqs: [seq] })}>
          Requeue
        <//>`,
    },
  ];
  const label = isDead ? "Dead letters" : "Messages";
  const none = isDead ? "No dead letters" : "No message is ready";
  return html`
    ${
      rows.length
        ? html`<${Table} label=${label} columns=${columns} rows=${rows} id=${({ seq }) => seq} />`
        : html`<${Empty} title=${messages.length ? "No message matches" : none} />`
    }
    ${
      !next &&
      !(isDead && route.query.cursor) &&
      messages.length > 0 &&
      total > messages.length &&
      html`<p class="foot">
        Only the first ${count(messages.length)} of ${count(total)} can be shown.
      </p>`
    }
    <${Pager} route=${route} next=${next} />
  `;
}

function Queue({ route, queue }) {
  const tab = route.query.tab === "dead" ? "dead" : "messages";
  const cursor = tab === "dead" ? route.query.cursor : undefined;
  const reach = tab === "dead" ? PAGE : (Math.abs(parseInt(route.query.cursor)) || 0) + PAGE + 1;
  const limit = Math.min(route.query.filter ? Infinity : reach, LOOK_MAX[tab]);
  const live = useLive(
    async (get) => {
      const info = await find(get, "queue", queue, { details: true });
      const page = info ? await get(path`queues/${queue}/${tab}`, { limit, cursor }) : {};
      // Nodes before 0.18.0 cannot answer this.
      const usage = info && (await get(path`queues/${queue}/usage`).catch(() => null));
      return { info, ...page, tab, usage };
    },
    [tab, limit, cursor],
  );
  const rateOf = useRates(live.at);
  const info = live.data?.info;
  const tools = html`
    <${Tabs} label="Messages" tabs=${{ messages: "Ready", dead: "Dead letters" }} chosen=${tab} />
    <${Filter} route=${route} name="filter" label="Payload contains" />
    ${
      tab === "dead" &&
      info?.dead > 0 &&
      html`<${Action} run=${() => sendBack(queue, { all: true })}>Requeue all<//>
      <button class="danger" onClick=${() => deleteDead(queue)}>Delete all</button>`
    }
  `;
  const note =
    info?.max_attempts !== undefined &&
    (info.delivery === "lease"
      ? `Leases last ${span(info.visibility_ms)}. ` +
        `A message is delivered up to ${plural(info.max_attempts, "time")}.`
      : "Each message is delivered at most once.");
  return html`
    <${Heading} title=${queue} above=${[["Queues", ["queues"]]]} note=${note}>
      ${info && html`<button class="danger" onClick=${() => purge(queue)}>Purge</button>`}
      <button class="solid" onClick=${() => enqueue(queue)}>Enqueue</button>
    <//>
    <${Loaded} live=${live}>
      ${(data) =>
        info
          ? html`<${Figures}
                of=${{
                  Ready: count(info.ready),
                  Delayed: count(info.delayed),
                  Leased: count(info.leased),
                  Dead: html`<${Count} of=${info.dead} tone="critical" />`,
                  In: rate(flowOf(rateOf, info).in),
                  Out: rate(flowOf(rateOf, info).out),
                  Oldest: age(info),
                  ...usageOf(data.usage),
                }}
              />
              <${Card} tools=${tools}>
                <${Messages}
                  key=${data.tab}
                  route=${route}
                  queue=${queue}
                  tab=${data.tab}
                  data=${data}
                />
              <//>`
          : html`<${Card}>
              <${Empty} title="There is no such queue">A queue is created by its first message.<//>
            <//>`}
    <//>
  `;
}

export const Queues = ({ route }) =>
  route.path[1]
    ? html`<${Queue} route=${route} queue=${route.path[1]} />`
    : html`<${List} route=${route} />`;
