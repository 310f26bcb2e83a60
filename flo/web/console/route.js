// What the console shows stands in the address: #/queues/mail?namespace=shop&tab=dead

import { decoded, encoded, queryOf } from "./bytes.js";
import { useLayoutEffect, useState } from "./vendor/standalone.module.js";

const CHANGED = "hashchange";

export function current() {
  const [, path, search] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash);
  const query = Object.fromEntries(
    search
      .split("&")
      .filter(Boolean)
      .map((pair) => /^([^=]*)=?(.*)$/s.exec(pair).slice(1).map(decoded)),
  );
  return { path: path.split("/").map(decoded), query, namespace: query.namespace || "default" };
}

/** The address of a page. It stays in the present namespace unless `query` names another. */
export function href(path, query = {}) {
  const { namespace = current().namespace, ...rest } = query;
  const search = queryOf({ namespace: namespace === "default" ? null : namespace, ...rest });
  return `#/${path.map(encoded).join("/")}${search}`;
}

export function go(path, query) {
  location.hash = href(path, query);
}

/** The present address with some parts of its query changed. */
export function varied(changes) {
  const { path, query } = current();
  return href(path, { ...query, ...changes });
}

/** Changes the query without a new entry in the browser's history. */
export function vary(changes) {
  history.replaceState(null, "", varied(changes));
  dispatchEvent(new Event(CHANGED));
}

export function useRoute() {
  const [route, setRoute] = useState(current);
  useLayoutEffect(() => {
    const changed = () => setRoute(current());
    addEventListener(CHANGED, changed);
    return () => removeEventListener(CHANGED, changed);
  }, []);
  return route;
}
