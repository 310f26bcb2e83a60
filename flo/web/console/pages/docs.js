// The OpenAPI document, for reading.

import { request } from "../api.js";
import { capital } from "../format.js";
import { vary } from "../route.js";
import { ownKey } from "../session.js";
import { Badge, Card, Empty, Filter, Heading, Loaded, Sentence, Table } from "../ui.js";
import { html, useLayoutEffect, useRef, useState } from "../vendor/standalone.module.js";

const METHODS = { get: "busy", post: "good", put: "warning", patch: "warning", delete: "critical" };
const DEPTH_MAX = 6;
const AGAIN_MS = 2000;

/** What a `$ref` points to, or the item itself. */
function resolved(document, item) {
  if (!item?.$ref) return item;
  const steps = item.$ref.split("/").slice(1);
  return resolved(
    document,
    steps.reduce((part, step) => part[step], document),
  );
}

/** A schema, written like a type of TypeScript. */
function shape(document, given, depth = 0) {
  const schema = resolved(document, given);
  if (!schema || depth > DEPTH_MAX) return "any";
  const choices = schema.anyOf ?? schema.oneOf;
  if (schema.enum) return schema.enum.map((each) => JSON.stringify(each)).join(" | ");
  if (schema.properties) {
    const indent = "  ".repeat(depth);
    const lines = Object.entries(schema.properties).map(([name, each]) => {
      const mark = schema.required?.includes(name) ? "" : "?";
      const told = each.description ? `${indent}  // ${each.description}\n` : "";
      return `${told}${indent}  ${name}${mark}: ${shape(document, each, depth + 1)}\n`;
    });
    return `{\n${lines.join("")}${indent}}`;
  }
  if (choices) return choices.map((each) => shape(document, each, depth)).join(" | ");
  if (schema.items) return `[${shape(document, schema.items, depth)}]`;
  return [schema.type ?? "any"].flat().join(" | ");
}

const Bodies = ({ document, content = {} }) =>
  Object.entries(content).map(([type, { schema }]) => {
    const body = type.endsWith("/json") ? `\n${shape(document, schema)}` : "";
    return html`<pre class="block" tabindex="0"><span class="muted">${type}</span>${body}</pre>`;
  });

function Details({ document, operation }) {
  const parameters = operation.parameters.map((each) => resolved(document, each));
  const body = resolved(document, operation.requestBody);
  const answers = Object.entries(operation.responses ?? {}).map(([status, answer]) => ({
    status,
    ...resolved(document, answer),
  }));
  const told = ({ description }) => html`<${Sentence} text=${description ?? ""} />`;
  const problems = answers.filter(({ status }) => !(status < 400));
  return html`<div class="inside">
    ${operation.description && html`<p>${told(operation)}</p>`}
    ${
      parameters.length > 0 &&
      html`<${Table}
      label="Parameters"
      rows=${parameters}
      id=${(each) => `${each.in} ${each.name}`}
      columns=${[
        { title: "Parameter", kind: "tight mono", cell: ({ name }) => name },
        { title: "In", cell: (each) => `${each.in}${each.required ? ", required" : ""}` },
        { title: "Type", kind: "mono", cell: ({ schema }) => shape(document, schema) },
        { title: "Meaning", kind: "long", cell: told },
      ]}
    />`
    }
    ${body && html`<h3>Body</h3><${Bodies} document=${document} content=${body.content} />`}
    ${answers
      .filter(({ status }) => status < 400)
      .map(
        (answer) =>
          html`<h3>${answer.status} · ${told(answer)}</h3>
            <${Bodies} document=${document} content=${answer.content} />`,
      )}
    ${
      problems.length > 0 &&
      html`<${Table}
      label="Errors"
      rows=${problems}
      id=${({ status }) => status}
      columns=${[
        { title: "Error", kind: "mono", cell: ({ status }) => status },
        { title: "When", kind: "long", cell: told },
      ]}
    />`
    }
  </div>`;
}

function Route({ document, operation, open }) {
  const { id, method, path, summary } = operation;
  const clicked = (event) => {
    event.preventDefault();
    vary({ route: open ? null : id });
  };
  // For an address that names it.
  const row = useRef();
  useLayoutEffect(() => void (open && row.current.scrollIntoView({ block: "nearest" })), []);
  return html`<details ref=${row} class="route" open=${open}>
    <summary onClick=${clicked}>
      <${Badge} tone=${METHODS[method]}>${method.toUpperCase()}<//>
      <span class="mono">${path}</span>
      <span class="muted"><${Sentence} text=${summary ?? ""} /></span>
    </summary>
    ${open && html`<${Details} document=${document} operation=${operation} />`}
  </details>`;
}

function Routes({ document, route }) {
  const wanted = (route.query.filter ?? "").toLowerCase();
  const groups = new Map();
  for (const [path, item] of Object.entries(document.paths)) {
    for (const method of Object.keys(item).filter((each) => each in METHODS)) {
      const operation = { ...item[method], id: `${method} ${path}`, method, path };
      operation.parameters = [...(item.parameters ?? []), ...(operation.parameters ?? [])];
      if (!`${operation.id} ${operation.summary}`.toLowerCase().includes(wanted)) continue;
      const tag = operation.tags?.[0] ?? "routes";
      groups.set(tag, [...(groups.get(tag) ?? []), operation]);
    }
  }
  if (!groups.size) return html`<${Card}><${Empty} title="No route matches" /><//>`;
  return [...groups].map(
    ([tag, operations]) =>
      html`<${Card} key=${tag} title=${capital(tag)}>
        ${operations.map(
          (operation) =>
            html`<${Route}
              key=${operation.id}
              document=${document}
              operation=${operation}
              open=${operation.id === route.query.route}
            />`,
        )}
      <//>`,
  );
}

export function Docs({ route }) {
  // It does not change, so it is asked for only until it has come.
  const [live, setLive] = useState({});
  useLayoutEffect(() => {
    if (live.data) return;
    const load = () =>
      request("GET", "openapi.json").then(
        (data) => setLive({ data }),
        (error) => setLive({ error }),
      );
    const timer = setTimeout(load, live.error ? AGAIN_MS : 0);
    return () => clearTimeout(timer);
  }, [live]);
  // A link would carry no key.
  const source = ownKey()
    ? html`<code>GET /openapi.json</code>`
    : html`<a href="openapi.json">openapi.json</a>`;
  const note = html`The HTTP API behind this console. OpenAPI document: ${source}`;
  return html`
    <${Heading} title="API" note=${note}>
      <${Filter} route=${route} name="filter" label="Find a route" />
    <//>
    <${Loaded} live=${live}>
      ${(document) => html`<${Routes} document=${document} route=${route} />`}
    <//>
  `;
}
