// Calls the mesh's public API with the viewer's token.
import { useEffect, useState } from "./vendor/preact.js";

/** A response, as openapi.json describes it. @typedef {Record<string, any>} Json */

const TIMEOUT_MS = 60_000;

/** Moves a token from the URL's fragment to this tab's storage. @returns {string | null} */
export function token() {
  if (location.hash.startsWith("#token=")) {
    sessionStorage.setItem("token", location.hash.slice("#token=".length));
    history.replaceState(null, "", "#/");
  }
  return sessionStorage.getItem("token");
}

/** Stores or removes the token, and shows the matching page. @param {string | null} value */
export function setToken(value) {
  if (value) sessionStorage.setItem("token", value);
  else sessionStorage.removeItem("token");
  dispatchEvent(new Event("hashchange"));
}

/**
 * @param {string} path below `/v1/`
 * @param {Json} [body] makes it a POST
 * @returns {Promise<Json>}
 */
export async function call(path, body) {
  const response = await fetch(`../v1/${path}`, {
    method: body ? "POST" : "GET",
    headers: { Authorization: `Bearer ${token()}`, "Content-Type": "application/json" },
    body: body && JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => {
    throw new Error("The mesh does not answer");
  });
  const json = await response.json().catch(() => ({}));
  if (response.ok) return json;
  const error = json.error ?? json;
  const hint = error.hint ?? error.details?.[0]?.metadata?.hint;
  const message = [error.message ?? `HTTP ${response.status}`, hint].filter(Boolean).join("; ");
  if (response.status === 401) {
    sessionStorage.setItem("refusal", message);
    setToken(null);
  }
  throw new Error(message, { cause: response.status });
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Loads `path`, and again every `everyMs` while the tab is visible. After a failure the last data stays.
 * @param {string | null} path
 * @param {number} [everyMs]
 * @returns {{data?: Json, error?: string, reload: () => void}}
 */
export function useApi(path, everyMs) {
  const [state, setState] = useState(/** @type {{path?: string, data?: Json, error?: string}} */ ({}));
  const [round, setRound] = useState(0);
  useEffect(() => {
    if (!path) return undefined;
    let [timer, watchdog, isCurrent] = [0, 0, true];
    /** @param {string} error */
    const fail = (error) => isCurrent && setState((last) => ({ path, error, data: last.path === path ? last.data : undefined }));
    const load = async () => {
      if (everyMs) watchdog = setTimeout(() => fail("The mesh is slow to answer"), 5 * everyMs);
      await call(path).then((data) => isCurrent && setState({ path, data }), (error) => {
        fail(messageOf(error));
        // Each denial is an audit event, and many are an anomaly.
        if (error.cause === 403) isCurrent = false;
      });
      clearTimeout(watchdog);
      if (everyMs && isCurrent) wait();
    };
    const wait = () => {
      timer = setTimeout(() => (document.hidden ? wait() : load()), everyMs);
    };
    load();
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [path, everyMs, round]);
  return { ...(state.path === path ? state : {}), reload: () => setRound((last) => last + 1) };
}

/**
 * Runs the requests of a form, one at a time.
 * @returns {{run: (work: () => Promise<unknown>) => void, isBusy: boolean, error?: string}}
 */
export function useAction() {
  const [state, setState] = useState(/** @type {{isBusy: boolean, error?: string}} */ ({ isBusy: false }));
  return {
    ...state,
    run(work) {
      setState({ isBusy: true });
      work().then(() => setState({ isBusy: false }), (error) => setState({ isBusy: false, error: messageOf(error) }));
    },
  };
}
