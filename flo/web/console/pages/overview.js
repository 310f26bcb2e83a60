import { change, useLive } from "../api.js";
import { Chart } from "../chart.js";
import { ask } from "../dialog.js";
import { count, NOTHING, plural, size, span } from "../format.js";
import { Icon } from "../icons.js";
import { href } from "../route.js";
import { may } from "../session.js";
import {
  Badge,
  Card,
  Count,
  Empty,
  Filter,
  Heading,
  Loaded,
  pageOf,
  Pager,
  Sentence,
  Table,
} from "../ui.js";
import { html, useState } from "../vendor/standalone.module.js";
import { FAILED } from "./run.js";
import { Usage } from "./usage.js";
import { Work } from "./work.js";

/** Each partition with its leader, and for each of its replicas what that node has told last. */
function partitionsOf(status) {
  const told = new Map(status.partitions.map((row) => [`${status.node_id} ${row.partition}`, row]));
  const there = new Set(status.nodes.filter(isUp).map(({ id }) => id));
  for (const { node_id: node, columns, rows } of status.reports ?? []) {
    for (const cells of there.has(node) ? rows : []) {
      const row = Object.fromEntries(columns.map((name, at) => [name, cells[at]]));
      told.set(`${node} ${row.partition}`, row);
    }
  }
  const moves = new Map(status.plan?.moving.map((move) => [move.partition, move]));
  return [...status.partitions, ...(status.elsewhere ?? [])]
    .sort((a, b) => a.partition - b.partition)
    .map(({ partition, leader, replicas: nodes, voters = nodes }) => {
      const planned = moves.get(partition)?.planned;
      const replicas = [...new Set([...nodes, ...(planned ?? [])])].map((node) => ({
        ...told.get(`${node} ${partition}`),
        node,
        voter: voters.includes(node),
        comes: !nodes.includes(node),
        goes: planned?.includes(node) === false,
        up: there.has(node),
      }));
      const most = (field) => Math.max(0, ...replicas.map((row) => row[field] ?? 0));
      // Reports are seconds apart, so every busy replica would seem to lag behind its leader.
      // It is compared with that only if its node says that it does not keep up.
      const committed = replicas.find(({ node }) => node === leader)?.commit_index ?? 0;
      for (const row of replicas.filter((each) => each.applied_index !== undefined)) {
        const isBehind =
          row.learning || reportOf(status, row.node)?.vitals?.behind.includes(partition);
        row.lag = Math.max(isBehind ? committed : 0, row.commit_index) - row.applied_index;
      }
      return {
        partition,
        leader: there.has(leader) ? leader : 0,
        replicas,
        term: most("term"),
        entries: most("commit_index"),
        waiting: most("waiting"),
      };
    });
}

const reportOf = (status, node) =>
  node === status.node_id ? status : status.reports?.find((report) => report.node_id === node);

const isUp = (node) => node.self || node.connected;

function troubleOf(replica) {
  if (!replica.up) return ["critical", "unreachable"];
  if (replica.broken) return ["critical", "stopped"];
  if (replica.disk_full) return ["critical", "disk full"];
  if (replica.learning && replica.voter) return ["warning", `being repaired${copied(replica)}`];
  if (replica.takes_part === false) return ["warning", "not voting"];
  return null;
}

const copied = ({ copied_bytes: done, copy_bytes: all }) =>
  all ? `, ${Math.floor((100 * done) / all)} %` : "";

/** What the plan has a replica do, which is no trouble. */
function planFor(replica) {
  if (replica.learning) return `being copied${copied(replica)}`;
  if (replica.comes) return "planned";
  if (replica.goes) return "leaving";
  return !replica.voter && "non-voting replica";
}

const SEVERITIES = ["critical", "warning", "advisory"];

const STATES_OF = { function_failing: FAILED.join(","), runs_unserved: "ready" };

/** The link to what a finding is about, if it names that. */
function Subject({ code, names: { namespace, function: name, run, queue, stream, group } }) {
  const link = (text, path, query) =>
    html`<a class="subject" href=${href(path, { namespace, ...query })}>${text}</a>`;
  if (run) return link("Show the run", ["runs", run]);
  if (name) return link("Show the runs", ["runs"], { function: name, state: STATES_OF[code] });
  const path = queue ? ["queues", queue] : group && ["streams", stream, "groups", group];
  if (!path) return null;
  if (code.endsWith("_dead_letters")) return link("Show the dead letters", path, { tab: "dead" });
  return link(queue ? "Show the queue" : "Show the group", path);
}

const ALIKE_SHOWN = 2;

/** Dozens of failing functions would push the rest of the page out of sight. */
const isAmongFirst = ({ code, severity }, at, all) =>
  severity !== "advisory" || all[at - ALIKE_SHOWN]?.code !== code;

function Findings({ status }) {
  const [showsAll, setShowsAll] = useState(false);
  const { findings = [], nodes, partition_count: partitions } = status;
  const moving = status.plan?.moving.filter(({ partition }) => partition < partitions).length;
  const worstFirst = (a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity);
  const toneOf = (severity) => (severity === "advisory" ? "warning" : severity);
  const listed = findings.toSorted(worstFirst).filter(showsAll ? Boolean : isAmongFirst);
  const hidden = findings.length - listed.length;
  return html`<ul class="findings" aria-label="Findings">
    ${listed.map(
      ({ code, severity, sentence, advice, ...names }) =>
        html`<li class="alert ${toneOf(severity)}">
          <${Icon} name=${toneOf(severity)} />
          <div>
            <span class="unseen">${severity}: </span>
            <strong><${Sentence} text=${sentence} /></strong>
            <${Subject} code=${code} names=${names} />
            <p><${Sentence} text=${advice} /></p>
          </div>
          <${Badge} tone=${toneOf(severity)}>${code}<//>
        </li>`,
    )}
    ${
      hidden > 0 &&
      html`<li>
      <button class="small" onClick=${() => setShowsAll(true)}>
        Show ${plural(hidden, "more advisory finding")}
      </button>
    </li>`
    }
    ${
      findings.length === 0 &&
      html`<li class="alert good">
      <${Icon} name="good" />
      <div>
        <strong>Nothing is wrong.</strong>${" "}
        <span class="muted">
          ${nodes.filter(isUp).length} of ${plural(nodes.length, "node")} up,${" "}
          ${plural(partitions, "partition")}, replication ${status.replication}.
          ${moving > 0 && ` Replicas of ${plural(moving, "partition")} are moving.`}
        </span>
      </div>
    </li>`
    }
  </ul>`;
}

function Rates() {
  const samples = useLive((get) => get.plain("v1/rates")).data?.samples ?? [];
  return html`<div class="pair">
    <${Chart}
      title="Requests per second"
      unit=""
      samples=${samples}
      lines=${[
        { field: "requests_per_s", label: "All", tone: "busy" },
        { field: "failures_per_s", label: "Failed", tone: "critical" },
      ]}
    />
    <${Chart}
      title="Latency"
      unit=" ms"
      samples=${samples}
      lines=${[
        { field: "p50_ms", label: "Median", tone: "busy" },
        { field: "p99_ms", label: "99th percentile", tone: "other" },
      ]}
    />
  </div>`;
}

const handOver = (node) =>
  ask({
    title: `Hand over the leadership of node ${node}`,
    text:
      "Other nodes take over the partitions that this node leads. Leadership returns after about a minute, " +
      `unless the node stops. To prevent that, run: flo cluster drain ${node}`,
    verb: "Hand over",
    run: async () => {
      const { still_led: kept } = await change("POST", "v1/cluster/hand-over");
      if (kept.length) {
        const reason = `no other node took over partition ${kept.join(", ")}`;
        throw Object.assign(new Error(reason), { ran: "yes" });
      }
      return `Node ${node} leads no partition now.`;
    },
  });

const STATES = { draining: "drained", leaving: "being removed" };

function Nodes({ status, partitions, access }) {
  const replicasOf = ({ id }) =>
    partitions.flatMap(({ replicas }) => replicas.filter(({ node }) => node === id));
  const lagOf = (node) => {
    const lags = replicasOf(node).flatMap(({ lag }) => lag ?? []);
    return lags.length ? Math.max(...lags) : null;
  };
  const link = (node) =>
    isUp(node)
      ? html`<${Badge} tone="good">up<//>`
      : html`<${Badge} tone="critical">
          ${node.silent_s == null ? "never seen" : `unreachable ${span(Math.ceil(node.silent_s) * 1000)}`}
        <//>`;
  const state = (node) =>
    node.state in STATES
      ? html`${link(node)} <${Badge} tone="busy">${STATES[node.state]}<//>`
      : link(node);
  // A node has measured its disk once it names its directory.
  const diskOf = ({ id }) => {
    const vitals = reportOf(status, id)?.vitals;
    return vitals?.data_dir ? vitals : null;
  };
  const used = (node) => {
    if (!diskOf(node)) return NOTHING;
    const { state_bytes: state, log_bytes: log, snapshot_bytes: snapshots } = diskOf(node);
    const parts = `state ${size(state)}, log ${size(log)}, snapshots ${size(snapshots)}`;
    return html`<span title=${parts}>${size(state + log + snapshots)}</span>`;
  };
  const free = (node) =>
    replicasOf(node).some((replica) => replica.disk_full)
      ? html`<${Badge} tone="critical">full<//>`
      : size(diskOf(node)?.free_bytes);
  const columns = [
    {
      title: "Node",
      cell: ({ id, self }) =>
        html`<span class="name">${id}</span> ${self && html`<span class="muted">this node</span>`}`,
    },
    { title: "State", kind: "tight", cell: state },
    { title: "Address", kind: "tight mono", cell: (node) => node.client_address ?? NOTHING },
    status.nodes.some(({ machine }) => machine) && {
      title: "Machine",
      kind: "tight mono",
      cell: ({ machine }) => machine || NOTHING,
    },
    status.nodes.some(({ zone }) => zone) && { title: "Zone", cell: ({ zone }) => zone },
    {
      title: "Release",
      cell: ({ version }) =>
        html`<span title=${version}>${version?.split(" ")[0] ?? NOTHING}</span>`,
    },
    {
      title: "Leads",
      kind: "number",
      cell: ({ id }) =>
        `${partitions.filter(({ leader }) => leader === id).length} of ${partitions.length}`,
    },
    { title: "Lag", kind: "number", cell: (node) => html`<${Count} of=${lagOf(node)} />` },
    { title: "Data", kind: "number", cell: used },
    { title: "Disk free", kind: "number", cell: free },
    status.hosted &&
      may(access, "admin") &&
      status.nodes.length > 1 && {
        kind: "end",
        cell: (node) =>
          node.self &&
          !(node.state in STATES) &&
          html`<button onClick=${() => handOver(node.id)}>Hand over</button>`,
      },
  ];
  const spare = status.tolerated_failures;
  return html`<${Card} title="Nodes">
    ${
      spare >= 0 &&
      html`<div class="inside muted">Fault tolerance: ${plural(spare, "node")} may fail.</div>`
    }
    <${Table} label="Nodes" columns=${columns} rows=${status.nodes} id=${({ id }) => id} />
  <//>`;
}

function replicaText(replica) {
  const lag = replica.lag > 0 && `${count(replica.lag)} behind`;
  const trouble = troubleOf(replica)?.[1] ?? (planFor(replica) || lag);
  return `node ${replica.node}${trouble ? `: ${trouble}` : ""}`;
}

const PARTITION_COLUMNS = [
  { title: "Partition", cell: ({ partition }) => html`<span class="name">${partition}</span>` },
  {
    title: "Leader",
    cell: ({ leader }) =>
      html`<${Badge} tone=${leader ? "busy" : "critical"}>
        ${leader ? `node ${leader}` : "none"}
      <//>`,
  },
  {
    title: "Followers",
    kind: "long",
    cell: ({ replicas, leader }) =>
      html`<span class="badges">
        ${replicas
          .filter((each) => each.node !== leader || troubleOf(each) || each.goes)
          .map((each) => html`<${Badge} tone=${troubleOf(each)?.[0]}>${replicaText(each)}<//>`)}
      </span>`,
  },
  { title: "Term", kind: "number", cell: ({ term }) => count(term) },
  { title: "Committed", kind: "number", cell: ({ entries }) => count(entries) },
  { title: "Waiting", kind: "number", cell: ({ waiting }) => html`<${Count} of=${waiting} />` },
];

function Partitions({ route, partitions }) {
  const { rows, next } = pageOf(route, partitions, ({ partition, leader, replicas }) =>
    [`partition ${partition}`, `leader ${leader || "none"}`, ...replicas.map(replicaText)].join(
      " ",
    ),
  );
  const filter = html`<${Filter} route=${route} name="filter" label="Filter: leader 2, unreachable" />`;
  return html`<${Card} title="Partitions" tools=${filter}>
    ${
      rows.length
        ? html`<${Table}
          label="Partitions"
          columns=${PARTITION_COLUMNS}
          rows=${rows}
          id=${({ partition }) => partition}
        />`
        : html`<${Empty} title="No partition matches" />`
    }
    <${Pager} route=${route} next=${next} />
  <//>`;
}

export function Overview({ route, cluster, access }) {
  return html`
    <${Heading} title="Overview" />
    <${Loaded} live=${cluster}>
      ${(status) => {
        const partitions = partitionsOf(status);
        return html`
          <${Findings} status=${status} />
          ${may(access, "read", route.namespace) && html`<${Work} route=${route} status=${status} />`}
          ${status.hosted && html`<${Rates} />`}
          <${Nodes} status=${status} partitions=${partitions} access=${access} />
          <${Usage} route=${route} />
          <${Partitions} route=${route} partitions=${partitions} />
        `;
      }}
    <//>
  `;
}
