// The frame: navigation, the namespace, the key, and whether the node answers.

import { useLive } from "./api.js";
import { shown } from "./bytes.js";
import { ask, Dialogs, Field } from "./dialog.js";
import { clock, plural } from "./format.js";
import { Icon } from "./icons.js";
import { Access, Lacking } from "./pages/access.js";
import { Clients } from "./pages/clients.js";
import { Docs } from "./pages/docs.js";
import { Events } from "./pages/events.js";
import { Keys } from "./pages/keys.js";
import { Overview } from "./pages/overview.js";
import { Queues } from "./pages/queues.js";
import { Runs } from "./pages/runs.js";
import { Schedules } from "./pages/schedules.js";
import { SignIn } from "./pages/sign_in.js";
import { Streams } from "./pages/streams.js";
import { TryIt } from "./pages/try.js";
import { Workers } from "./pages/workers.js";
import { Workflows } from "./pages/workflows.js";
import { go, href, useRoute, vary } from "./route.js";
import { may, ownKey, rightText, signOut, useSession } from "./session.js";
import { Alert, Empty, Heading, Notices, Sentence } from "./ui.js";
import {
  html,
  render,
  useErrorBoundary,
  useLayoutEffect,
  useRef,
  useState,
} from "./vendor/standalone.module.js";

const PAGES = [
  { at: "", icon: "overview", title: "Overview", Page: Overview, isGlobal: true },
  { at: "queues", title: "Queues", Page: Queues },
  { at: "streams", title: "Streams", Page: Streams },
  { at: "keys", title: "Keys", Page: Keys },
  { at: "runs", title: "Runs", Page: Runs },
  { at: "workers", title: "Workers", Page: Workers },
  { at: "events", title: "Events", Page: Events },
  { at: "workflows", title: "Workflows", Page: Workflows },
  { at: "schedules", title: "Schedules", Page: Schedules },
  { at: "clients", title: "Clients", Page: Clients, isGlobal: true },
  { at: "access", title: "Access", Page: Access, isGlobal: true },
  { at: "try", title: "Try it", Page: TryIt },
  { at: "docs", title: "API", Page: Docs, isGlobal: true },
];

/** The namespace to begin in: that of the key, if it has one. */
const homeOf = (access) => access?.rights?.[0]?.namespace ?? "default";

function Namespaces({ route, access }) {
  const { data } = useLive((get) => get.plain("v1/namespaces", { limit: 1000 }));
  const known = data?.namespaces.map((each) => each.namespace);
  const names = [...new Set([homeOf(access), ...(known ?? []), route.namespace])];
  // What is shown of one namespace means nothing in another: go to the list.
  const enter = (namespace) => go([route.path[0]], { namespace });
  const chosen = ({ target }) => {
    const name = names[target.selectedIndex];
    if (name !== undefined) return enter(name);
    target.selectedIndex = names.indexOf(route.namespace);
    ask({
      title: "Another namespace",
      text: "A namespace is created by the first write to it.",
      fields: html`<${Field} label="Name" name="name" required />`,
      verb: "Open",
      run: (form) => enter(form.name),
    });
  };
  return html`<label class="namespace">
    <span>Namespace</span>
    <select aria-label="Namespace" onChange=${chosen}>
      ${names.map(
        (name) =>
          html`<option key=${name} selected=${name === route.namespace}>${shown(name)}</option>`,
      )}
      <option key="">Another…</option>
    </select>
  </label>`;
}

function Health({ cluster: { data, error, late } }) {
  const findings = (data?.findings ?? []).filter(({ severity }) => severity !== "advisory");
  let [tone, text] = ["good", "Healthy"];
  if (error || late) [tone, text] = ["critical", "No response"];
  else if (!data) [tone, text] = ["", "Connecting"];
  else if (findings.length) {
    tone = findings.some(({ severity }) => severity === "critical") ? "critical" : "warning";
    text = plural(findings.length, "finding");
  }
  return html`<a class="health ${tone}" href=${href([""])}>${text}</a>`;
}

/** The choice is kept in the browser while it differs from that of the system. */
function Theme() {
  const system = () => matchMedia("(prefers-color-scheme: dark)").matches;
  const stored = (use) => {
    try {
      return use(localStorage);
    } catch {
      return null; // The browser is set to keep nothing.
    }
  };
  const [theme, setTheme] = useState(() => stored((store) => store.getItem("flo-theme")));
  useLayoutEffect(() => {
    document.documentElement.dataset.theme = theme ?? "";
    stored((store) => (theme ? store.setItem("flo-theme", theme) : store.removeItem("flo-theme")));
  }, [theme]);
  const dark = theme ? theme === "dark" : system();
  const switched = () => setTheme(dark !== system() ? null : dark ? "light" : "dark");
  return html`<button class="plain" aria-label="Dark mode" aria-pressed=${dark} onClick=${switched}>
    <${Icon} name="theme" />
  </button>`;
}

function Silence({ cluster: { data, error, at } }) {
  const others = data?.hosted ? data.nodes.filter((node) => !node.self && node.client_address) : [];
  return html`<${Alert}>
    <strong>
      ${error?.status ? html`<${Sentence} text=${error.message} />` : "The node is not responding."}
    </strong>
    <p>
      ${at && `Showing data from ${clock(at)}. `}Retrying automatically.
      ${others.length > 0 && " Try the console on another node:"}
      ${others.map(
        ({ id, client_address: address }) =>
          html`${" "}<a href="//${address}/${location.hash}">node ${id}</a>`,
      )}
    </p>
  <//>`;
}

const Lost = () =>
  html`<${Heading} title="No such page" />
    <${Empty} title="There is no such page"><a href=${href([""])}>Go to the overview</a><//>`;

const Elsewhere = ({ route, access }) =>
  html`<${Heading} title=${PAGES.find(({ at }) => at === route.path[0]).title} />
    <${Lacking} title="The namespace ${shown(route.namespace)} is not permitted for this key" access=${access}>
      <a href=${href([route.path[0]], { namespace: homeOf(access) })}>Switch namespace</a>
    <//>`;

function OwnKey({ access }) {
  if (!ownKey()) return null;
  return html`<div class="own-key">
    <div>
      <strong>${access?.key}</strong>${" "}
      <span class="muted">${access?.rights?.map(rightText).join(", ")}</span>
    </div>
    <button class="small" onClick=${signOut}>Sign out</button>
  </div>`;
}

/** A fault in one page leaves the navigation usable. */
function Guarded({ Page, ...rest }) {
  const [error] = useErrorBoundary((fault) => reportError(fault));
  if (error) return html`<${Alert}>This page cannot be shown: ${error.message}<//>`;
  return html`<${Page} ...${rest} />`;
}

function App() {
  const route = useRoute();
  const cluster = useLive((get) => get.plain("v1/cluster"));
  const { data: access, error: unknown } = useLive((get) => get.plain("v1/access"));
  const isAway = !route.query.namespace && homeOf(access) !== "default";
  useLayoutEffect(() => void (isAway && vary({ namespace: homeOf(access) })), [isAway, route]);
  const main = useRef();
  const page = PAGES.find(({ at }) => at === route.path[0]);
  const place = JSON.stringify([route.namespace, route.path]);
  const first = useRef(place);
  useLayoutEffect(() => {
    if (first.current === place) return;
    first.current = null;
    // The arrow keys go through the namespaces one by one.
    if (!document.activeElement.closest(".namespace")) main.current.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [place]);
  const isReached = page?.isGlobal || may(access, "read", route.namespace);
  const Page = page ? (isReached ? page.Page : Elsewhere) : Lost;
  const silent = cluster.error || cluster.late;
  const { hosted, node_id: node, version } = cluster.data ?? {};

  return html`
    <button class="skip" onClick=${() => main.current.focus()}>Skip to the content</button>
    <aside>
      <div class="brand">
        <img src="console/favicon.svg" alt="" width="28" height="28" />
        <strong>Flo</strong>
        <${Health} cluster=${cluster} />
      </div>
      <${Namespaces} route=${route} access=${access} />
      <nav aria-label="Main">
        ${PAGES.map(
          (each) =>
            html`<a href=${href([each.at])} aria-current=${each === page ? "page" : null}>
              <${Icon} name=${each.icon ?? each.at} />${each.title}
            </a>`,
        )}
      </nav>
      <${OwnKey} access=${access} />
      <footer>
        <span class="muted" title=${version}>
          ${hosted && `Node ${node} · `}${version?.split(" ")[0]}
        </span>
        <${Theme} />
      </footer>
    </aside>
    <main ref=${main} tabindex="-1" class=${silent ? "silent" : ""}>
      <div class="silence">${silent && html`<${Silence} cluster=${cluster} />`}</div>
      <div class="page" key=${place}>
        ${
          (access || unknown) &&
          !isAway &&
          html`<${Guarded} Page=${Page} route=${route} cluster=${cluster} access=${access} />`
        }
      </div>
    </main>
  `;
}

/** Dialogs outlast a change of the key: one of them may show a new key for the only time. */
function Root() {
  const { key, refusal } = useSession();
  return html`
    ${refusal ? html`<${SignIn} refusal=${refusal} />` : html`<${App} key=${key ?? ""} />`}
    <${Dialogs} />
    <${Notices} />
  `;
}

render(html`<${Root} />`, document.getElementById("app"));
