// Calls the mesh's public API with the viewer's token.
import { useEffect, useState } from "./vendor/preact.js";
import { parseExact } from "./display.js";

/** A response, as openapi.json describes it. @typedef {Record<string, any>} Json */

const TIMEOUT_MS = 60_000;

/** @type {WeakMap<Json, string>} */
const sources = new WeakMap();

/** The text that a response was parsed from. @param {Json} response */
export const sourceOf = (response) => sources.get(response) ?? "";

/** @param {string} text @returns {Json} */
function parse(text) {
  const json = JSON.parse(text);
  sources.set(json, text);
  return json;
}

/** Moves a token from the URL's fragment to this tab's storage. @returns {string | null} */
export function token() {
  if (location.hash.startsWith("#token=")) {
    const [tokens, page = "/"] = location.hash.slice("#token=".length).split("&page=");
    const [own, gateway] = tokens.split("&gateway=");
    sessionStorage.removeItem("refresh");
    sessionStorage.setItem("from-link", "yes");
    sessionStorage.setItem("token", own ?? "");
    sessionStorage.setItem("gateway", gateway ?? "");
    history.replaceState(null, "", `#/${page.slice(1)}`);
  }
  return sessionStorage.getItem("token");
}

/** The headers with which the console is its own gateway, for a nucleus that serves only gateways. @returns {Record<string, string>} */
function asGateway() {
  const gateway = sessionStorage.getItem("gateway");
  return gateway ? { "kgents-gateway": `Bearer ${gateway}`, "kgents-host": location.host } : {};
}

/** Stores or removes the token, and shows the matching page. @param {string | null} value */
export function setToken(value) {
  for (const name of ["refresh", "from-link"]) sessionStorage.removeItem(name);
  if (value) sessionStorage.setItem("token", value);
  else sessionStorage.removeItem("token");
  dispatchEvent(new Event("hashchange"));
}

/** Stores the tokens of single sign-on. @param {Json} session */
export function setSession({ token: value, refresh_token, refresh_in_ms }) {
  sessionStorage.setItem("token", value);
  if (refresh_token) sessionStorage.setItem("refresh", JSON.stringify({ refresh_token, due_ms: Date.now() + refresh_in_ms }));
}

/** @type {Promise<void> | undefined} */
let refreshing;

/** Refreshes the token of single sign-on if that is due. Concurrent requests share one refresh. */
function refreshIfDue() {
  const stored = sessionStorage.getItem("refresh");
  const { refresh_token, due_ms } = JSON.parse(stored ?? "{}");
  if (Date.now() >= due_ms) {
    refreshing ??= signOn("refresh", { refresh_token })
      // The user may have logged out meanwhile.
      .then((session) => void (sessionStorage.getItem("refresh") === stored && setSession(session)))
      // During an outage the old token may still be valid.
      .catch((error) => (error.cause === 401 ? Promise.reject(error) : undefined))
      .finally(() => (refreshing = undefined));
  }
  return refreshing;
}

/** @param {string} path below `/login/` @param {Json} [body] @returns {Promise<Json>} */
export const signOn = async (path, body) => (await request(`login/${path}`, { body })).json();

/** The message, hint, agent and event of an error of the REST API, A2A or MCP. `notice` links the event. @param {Json} error */
export function describe(error) {
  /** @type {Json[]} */
  const infos = [error.details, error.data?.["io.kgents/error"]].flat();
  const { hint, agent, event, source } = (infos.find((info) => info?.metadata?.event) ?? infos[0])?.metadata ?? {};
  const message = source && agent ? `\`${agent}\` failed: ${error.message}` : error.message;
  const text = [message, error.hint ?? hint].filter(Boolean).join("; ");
  return event ? `${text} [${[agent, event].filter(Boolean).join(", ")}]` : text;
}

/**
 * Sends a request with the token as a header, never as a cookie. Throws unless it succeeds; the error's `cause` is the status.
 * @param {string} path below the mesh's root
 * @param {{method?: string, body?: Json, headers?: Record<string, string>, signal?: AbortSignal}} options
 */
export async function request(path, { body, method = body ? "POST" : "GET", headers, signal = AbortSignal.timeout(TIMEOUT_MS) }) {
  if (!path.startsWith("login/")) await refreshIfDue();
  const response = await fetch(`../${path}`, {
    method,
    headers: { Authorization: `Bearer ${token()}`, "Content-Type": "application/json", ...asGateway(), ...headers },
    body: body && JSON.stringify(body),
    signal,
  }).catch(() => {
    throw new Error("The mesh does not answer");
  });
  if (response.ok) return response;
  const json = await response.json().catch(() => ({}));
  const message = describe({ message: `HTTP ${response.status}`, ...(json.error ?? json) });
  if (response.status === 401) {
    sessionStorage.setItem("refusal", message);
    setToken(null);
  }
  throw new Error(message, { cause: response.status });
}

/**
 * @param {string} path below `/v1/`
 * @param {Json} [body] makes it a POST
 * @returns {Promise<Json>}
 */
export async function call(path, body) {
  return parse(await (await request(`v1/${path}`, { body })).text());
}

/** @param {string} path below `/v1/` */
export const remove = (path) => request(`v1/${path}`, { method: "DELETE" });

/**
 * The messages of a response: each server-sent event, or the one JSON body.
 * @param {Response} response
 * @returns {AsyncGenerator<Json>}
 */
export async function* messages(response) {
  if (!response.body || !response.headers.get("Content-Type")?.startsWith("text/event-stream")) {
    yield parseExact(await response.text());
    return;
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { done, value } = await reader.read().catch(() => {
      throw new Error("The connection to the mesh was lost");
    });
    if (done) return;
    const events = (rest + value).split(/\r?\n\r?\n/);
    rest = events.pop() ?? "";
    for (const event of events) {
      const data = event.split(/\r?\n/).filter((line) => line.startsWith("data:")).map((line) => line.slice("data:".length)).join("\n");
      if (data.trim()) yield parseExact(data);
    }
  }
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Loads `path`, and again every `everyMs` while the tab is visible. After a failure the last data stays.
 * @param {string | null} path
 * @param {number} [everyMs]
 * @returns {{data?: Json, error?: string, status?: number, reload: () => void}} `status` is that of a refusal
 */
export function useApi(path, everyMs) {
  const [state, setState] = useState(/** @type {{path?: string, data?: Json, error?: string, status?: number}} */ ({}));
  const [round, setRound] = useState(0);
  useEffect(() => {
    if (!path) return undefined;
    let [timer, watchdog, isCurrent] = [0, 0, true];
    /** @param {string} error @param {number} [status] */
    const fail = (error, status) => isCurrent && setState((last) => ({ path, error, status, data: last.path === path ? last.data : undefined }));
    const load = async () => {
      if (everyMs) watchdog = setTimeout(() => fail("The mesh is slow to answer"), 5 * everyMs);
      await call(path).then((data) => isCurrent && setState({ path, data }), (error) => {
        fail(messageOf(error), error.cause);
        // Each denial is an audit event, and many are an anomaly.
        if ([403, 404].includes(error.cause)) isCurrent = false;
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
