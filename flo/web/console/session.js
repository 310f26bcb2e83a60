// The API key of this tab, and what it may do.

import { shown } from "./bytes.js";
import { useLayoutEffect, useState } from "./vendor/standalone.module.js";

const ITEM = "flo-key";
const RIGHTS = ["read", "write", "admin"];

function stored(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null; // The browser is set to keep nothing, so the key lasts until the next reload.
  }
}

let session = { key: stored((store) => store.getItem(ITEM)), refusal: null };
let tell = () => {};

function enter(key, refusal) {
  stored((store) => (key ? store.setItem(ITEM, key) : store.removeItem(ITEM)));
  tell((session = { key, refusal }));
}

export const ownKey = () => session.key;
export const signIn = (key) => enter(key, null);
export const signOut = () => enter(null, null);

/** Asks for another key, unless the one that was refused has been replaced since. */
export function refused(key, refusal) {
  if (key === session.key && !session.refusal) enter(null, refusal);
}

/** The `key`, and the `refusal` while the console has to ask for one. For one component only. */
export function useSession() {
  const [state, setState] = useState(session);
  useLayoutEffect(() => void (tell = setState), []);
  return state;
}

/** Whether an answer of /v1/access gives a right in a namespace; null stands for all. */
export const may = (access, right, namespace = null) =>
  access?.rights?.some(
    (each) =>
      RIGHTS.indexOf(each.allow) >= RIGHTS.indexOf(right) &&
      (each.namespace === null || each.namespace === namespace),
  ) ?? true;

export const rightText = ({ allow, namespace }) =>
  `${allow} in ${namespace === null ? "all namespaces" : shown(namespace)}`;
