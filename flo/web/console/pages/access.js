// API keys and the audit.

import { change, path, Problem, useLive } from "../api.js";
import { shown } from "../bytes.js";
import { ask, Field, TimeField } from "../dialog.js";
import { date, NOTHING, plural } from "../format.js";
import { may, rightText, signIn } from "../session.js";
import {
  Ago,
  Alert,
  Badge,
  Card,
  Code,
  Empty,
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
import { html } from "../vendor/standalone.module.js";

const SEARCHED = 1000;
const TONES = { read: "", write: "busy", admin: "other" };

const hasExpired = ({ expires_ms: ms }) => ms !== null && ms <= Date.now();
const managesKeys = (key) => key.allow === "admin" && !key.namespace && !hasExpired(key);

const late = ({ unconfirmed: nodes }) =>
  `${plural(nodes.length, "node")} (${nodes.join(", ")}) did not confirm it`;

/** Keeps the dialog open while the change is not known to hold everywhere. */
function confirmed(answer, told) {
  if (!answer.unconfirmed.length) return told;
  throw new Problem(`${told} But ${late(answer)}: repeat this to ask again.`, { ran: "yes" });
}

const showKey = (made, isTaken) =>
  ask({
    title: `The key ${made.name}`,
    text: "Copy it now: the cluster stores only its hash and cannot show it again.",
    fields: html`<${Code} label="API key" text=${made.key} />
      ${isTaken && html`<p>This tab now uses the new key.</p>`}
      ${made.unconfirmed.length > 0 && html`<${Alert} tone="warning">The key was created, but ${late(made)}.<//>`}`,
  });

const Closing = () =>
  html`<${Alert} tone="warning">
      Creating this key turns on authentication: every client then needs a key, including this console.
    <//>
    <label class="check">
      <input type="checkbox" name="keep_open" /> Keep API keys optional until all clients have one
    </label>`;

const create = ({ keys, required }, access) =>
  ask({
    title: "New API key",
    fields: html`<${Field} label="Name" name="name" maxlength="64" required />
      <div class="fields">
        <label class="field">
          <span>Permission</span>
          <select name="allow">
            ${Object.keys(TONES).map(
              (each) =>
                html`<option value=${each} selected=${each === (keys.length ? "read" : "admin")}>
                  ${each}
                </option>`,
            )}
          </select>
        </label>
        <${Field} label="Namespace" name="namespace" placeholder="all" />
        <${TimeField} label="Expires after" name="expires" placeholder="never" />
      </div>
      ${!required && html`<${Closing} />`}`,
    verb: "Create",
    run: async ({ name, allow, namespace, expires, keep_open: keepsOpen }) => {
      const isAdmin = allow === "admin" && !namespace;
      if (!required && !keepsOpen && !isAdmin && !keys.some(managesKeys)) {
        const advice = "create an admin key for all namespaces first, or keep API keys optional";
        throw new Problem(`no key would have permission to manage API keys: ${advice}`, { ran: "no" });
      }
      const json = { name, allow, keep_open: Boolean(keepsOpen) };
      const made = await change("POST", "v1/keys", {
        json: { ...json, namespace: namespace || undefined, expires: expires || undefined },
      });
      const isTaken = isAdmin && access.key === null && access.rights !== null;
      if (isTaken) signIn(made.key);
      showKey(made, isTaken);
    },
  });

const withdraw = (key, { keys }, access) =>
  ask({
    title: `Revoke the key ${key.name}`,
    text: [
      "Connections that use this key are closed immediately on all nodes.",
      key.name === access.key && "This tab uses the key, so you will have to sign in again.",
      managesKeys(key) &&
        keys.filter(managesKeys).length === 1 &&
        "It is the last key that can manage keys: creating another will require the cluster's secret.",
    ]
      .filter(Boolean)
      .join(" "),
    destroys: key.name,
    verb: "Revoke",
    run: async () =>
      confirmed(await change("DELETE", path`keys/${key.name}`), `Revoked the key ${key.name}.`),
  });

const setRequired = (required) =>
  ask({
    title: required ? "Require keys" : "Open the cluster",
    text: required
      ? "Clients without a key are disconnected, and this console needs one too."
      : "Anyone who can reach a node may then read, change and delete everything, without a key.",
    destroys: required ? undefined : "open",
    verb: required ? "Require keys" : "Open it",
    run: async () =>
      confirmed(
        await change("PUT", "v1/access", { json: { required } }),
        required ? "Every client needs a key now." : "The cluster no longer requires API keys.",
      ),
  });

const keyColumns = (listed, access) => [
  {
    title: "Name",
    kind: "long",
    cell: ({ name }) =>
      html`<${Name} of=${name} /> ${name === access.key && html`<span class="muted">this tab</span>`}`,
  },
  { title: "Permission", cell: ({ allow }) => html`<${Badge} tone=${TONES[allow]}>${allow}<//>` },
  {
    title: "Namespace",
    kind: "long",
    cell: ({ namespace }) =>
      namespace === null ? html`<span class="muted">all</span>` : html`<${Name} of=${namespace} />`,
  },
  {
    title: "Created",
    kind: "tight",
    cell: (key) =>
      html`<${Ago} ms=${key.created_ms} /> <span class="muted">by ${key.created_by}</span>`,
  },
  {
    title: "Expires",
    kind: "tight",
    cell: (key) =>
      hasExpired(key)
        ? html`<${Badge} tone="critical">expired<//>`
        : key.expires_ms
          ? html`<${Ago} ms=${key.expires_ms} />`
          : html`<span class="muted">never</span>`,
  },
  { title: "Last used", kind: "tight", cell: (key) => html`<${Ago} ms=${key.used_ms} />` },
  {
    kind: "end",
    cell: (key) =>
      html`<button
        class="danger"
        aria-label="Revoke ${key.name}"
        onClick=${() => withdraw(key, listed, access)}
      >
        Revoke
      </button>`,
  },
];

function KeyRows({ route, listed, access }) {
  const { rows, next } = pageOf(route, listed.keys, (key) => `${key.name} ${rightText(key)}`);
  const columns = keyColumns(listed, access);
  return html`
    ${
      rows.length
        ? html`<${Table} label="API keys" columns=${columns} rows=${rows} id=${({ name }) => name} />`
        : html`<${Empty} title=${listed.keys.length ? "No key matches" : "No API keys yet"} />`
    }
    <${Pager} route=${route} next=${next} />
  `;
}

const AUDIT_COLUMNS = [
  { title: "Time", kind: "tight muted", cell: ({ time_ms: ms }) => date(ms) },
  { title: "Who", kind: "long", cell: ({ who }) => html`<${Name} of=${who} />` },
  { title: "Action", kind: "tight mono", cell: ({ action }) => action },
  { title: "Namespace", kind: "long", cell: ({ namespace }) => shown(namespace) || NOTHING },
  {
    title: "What",
    kind: "long",
    cell: ({ name, detail }) => html`<${Name} of=${name} /> <span class="muted">${detail}</span>`,
  },
  {
    title: "From",
    kind: "long muted",
    cell: ({ address, door, node }) => [address, door, `node ${node}`].filter(Boolean).join(" · "),
  },
];

function Audit({ route }) {
  const { cursor, filter = "" } = route.query;
  const limit = filter ? SEARCHED : PAGE;
  const live = useLive((get) => get.plain("v1/audit", { cursor, limit }), [cursor, limit]);
  const draw = ({ records }) => {
    const textOf = ({ time_ms: _, ...rest }) => Object.values(rest).join(" ").toLowerCase();
    const rows = records.filter((each) => textOf(each).includes(filter.toLowerCase()));
    const id = (row) => records.indexOf(row);
    return rows.length
      ? html`<${Table} label="Audit" columns=${AUDIT_COLUMNS} rows=${rows} id=${id} />`
      : html`<${Empty} title=${records.length ? "No match on this page" : "No audit records"}>
          The audit log records API key changes and other actions that need admin permission.
          Recording starts when the first key is created.
        <//>`;
  };
  return html`<${Loaded} live=${live}>${draw}<//>
    <${Pager} route=${route} next=${live.data?.cursor} />`;
}

function Managed({ route, access }) {
  const live = useLive((get) => get.plain("v1/keys"));
  const listed = live.data;
  const tab = route.query.tab === "audit" ? "audit" : "keys";
  const tools = html`
    <${Tabs}
      label="Access"
      tabs=${{ keys: "API keys", audit: "Audit" }}
      chosen=${tab}
      also=${{ cursor: null, filter: null }}
    />
    <${Filter} route=${route} name="filter" label="Filter" />
  `;
  return html`
    <${Heading} title="Access" note=${listed?.required && "Every client needs an API key."}>
      ${
        (listed?.required || listed?.keys.length > 0) &&
        html`<button onClick=${() => setRequired(!listed.required)}>
          ${listed.required ? "Open the cluster" : "Require keys"}
        </button>`
      }
      ${listed && html`<button class="solid" onClick=${() => create(listed, access)}>New API key</button>`}
    <//>
    ${
      listed?.required === false &&
      html`<${Alert} tone="warning">
        <strong>The cluster is open.</strong> Anyone who can reach a node has full access without a key.
      <//>`
    }
    <${Card} tools=${tools}>
      ${
        tab === "audit"
          ? html`<${Audit} route=${route} />`
          : html`<${Loaded} live=${live}>
            ${() => html`<${KeyRows} route=${route} listed=${listed} access=${access} />`}
          <//>`
      }
    <//>
  `;
}

/** In place of what the tab's key may not see. */
export const Lacking = ({ title, access, children }) =>
  html`<${Card}>
    <${Empty} title=${title}>
      The key ${access.key} has the permission ${access.rights.map(rightText).join(", ")}. ${children}
    <//>
  <//>`;

export function Access({ route, access }) {
  if (!access) return html`<${Heading} title="Access" />`;
  if (may(access, "admin")) return html`<${Managed} route=${route} access=${access} />`;
  return html`<${Heading} title="Access" />
    <${Lacking} title="API keys and the audit log require admin permission in all namespaces" access=${access} />`;
}
