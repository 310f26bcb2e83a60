import { fetchWithKey, Problem } from "../api.js";
import { bytesOf, shown } from "../bytes.js";
import { ask } from "../dialog.js";
import { capital, span } from "../format.js";
import { ownKey } from "../session.js";
import { CALLS, LANGUAGES, urlOf } from "../snippets.js";
import { Action, Alert, Badge, Card, Code, Heading, Tabs, useTyped } from "../ui.js";
import { Value } from "../value.js";
import { html, useState } from "../vendor/standalone.module.js";

const CALL_TABS = Object.fromEntries(Object.keys(CALLS).map((name) => [name, capital(name)]));

/** Where the other protocols are served: at this address, unless it is not that of a node. */
function nodeAddress(status) {
  const told = status?.nodes.find((node) => node.self)?.client_address;
  if (status?.hosted === false && told) return told;
  return `${location.hostname}:${location.port || (location.protocol === "https:" ? 443 : 80)}`;
}

async function send({ method, target, body }) {
  const began = performance.now();
  try {
    const response = await fetchWithKey(urlOf(target), {
      method,
      body: body === undefined ? undefined : bytesOf(body),
    });
    const bytes = new Uint8Array(await response.arrayBuffer());
    return { response, bytes, ms: performance.now() - began };
  } catch {
    throw new Problem("The node is not responding.", { ran: method === "GET" ? "no" : "unknown" });
  }
}

function Call({ route, call, address }) {
  const [answer, setAnswer] = useState(null);
  const inputs = call.fields.map((field) => [field, ...useTyped(route, field.name)]);
  const values = Object.fromEntries(
    inputs.map(([{ name, example }, text]) => [name, text || example]),
  );
  let written, objection;
  try {
    written = Object.entries(LANGUAGES)
      .map(([name, { title, write }]) => [name, { title, text: write(call, values, address) }])
      .filter(([, { text }]) => text);
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
    objection = error.message;
  }
  const [language, snippet] =
    written?.find(([name]) => name === route.query.as) ?? written?.[0] ?? [];
  const sent = async () => setAnswer(await send(call.http(values)));
  const destroys = call.destroys?.(values);
  const run = destroys
    ? () => ask({ title: `Delete ${shown(destroys)}`, verb: "Delete", destroys, run: sent })
    : sent;

  return html`
    <${Card} title=${call.title}>
      <div class="inside">
        ${call.note && html`<p class="muted">${call.note}</p>`}
        ${inputs.map(
          ([{ label, example, lines }, text, set]) =>
            html`<label class="field">
              <span>${label}</span>
              <${lines ? "textarea" : "input"}
                rows=${lines}
                value=${text}
                placeholder=${example}
                autocapitalize="off"
                spellcheck=${false}
                onInput=${({ target }) => set(target.value)}
              />
            </label>`,
        )}
        ${
          objection
            ? html`<${Alert}>${objection}<//>`
            : html`<${Tabs}
                label="Language"
                name="as"
                tabs=${Object.fromEntries(written.map(([name, { title }]) => [name, title]))}
                chosen=${language}
              />
              <${Code} label="Snippet" text=${snippet.text} />
              <div class="actions">
                <${Action} class="solid" run=${run}>Run<//>
                <span class="muted">The request runs against this cluster's real data.</span>
              </div>`
        }
      </div>
    <//>
    <div aria-live="polite">${answer && html`<${Answer} ...${answer} />`}</div>
  `;
}

const Answer = ({ response: { ok, status, statusText }, bytes, ms }) =>
  html`<${Card}
    title="Answer"
    tools=${html`<span class="muted">${span(ms)}</span>
      <${Badge} tone=${ok ? "good" : "critical"}>${status} ${statusText}<//>`}
  >
    <div class="inside"><${Value} bytes=${bytes} label="Body" /></div>
  <//>`;

export function TryIt({ route, cluster }) {
  const name = Object.hasOwn(CALLS, route.query.call) ? route.query.call : "put";
  const note = html`The same call for each client, ready to copy.
  ${ownKey() && html` Put your API key into the environment variable <code>FLO_KEY</code> first.`}`;
  return html`
    <${Heading} title="Try it" note=${note} />
    <${Tabs} label="Call" name="call" tabs=${CALL_TABS} chosen=${name} />
    <${Call} key=${name} route=${route} call=${CALLS[name]} address=${nodeAddress(cluster.data)} />
  `;
}
