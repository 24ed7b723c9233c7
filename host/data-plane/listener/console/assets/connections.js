// The user's own logins at MCP servers: their list, the page of a link, and the return from a login.
import { html, useEffect, useState } from "./vendor/preact.js";
import { call, messageOf, remove, useAction, useApi } from "./api.js";
import { escapeInvisible } from "./display.js";
import { badge, card, facts, loaded, notice, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */
/** @typedef {{server: string, query: Record<string, string>, member?: Json}} Props */

export function Connections() {
  const response = useApi("connections", 10_000);
  const [unrevoked, setUnrevoked] = useState("");
  const action = useAction();
  const disconnect = (/** @type {string} */ server) => action.run(async () => {
    const { revoked } = await (await remove(`connections/${server}`)).json();
    setUnrevoked(revoked ? "" : server);
    response.reload();
  });
  const row = (/** @type {Json} */ { server, url, connected_ms, link }) => [
    server, escapeInvisible(url), badge(connected_ms ? "connected" : "not connected"), connected_ms && utc(connected_ms),
    connected_ms
      ? html`<button class="bad" aria-label="Disconnect ${server}" disabled=${action.isBusy} onClick=${() => disconnect(server)}>Disconnect</button>`
      : html`<a aria-label="Connect ${server}" href=${link ?? `#/connect/${server}`}>Connect</a>`,
  ];
  if (!response.error && !response.data?.connections.length) return null;
  return card("Your connections",
    notice(action.error),
    notice(unrevoked && `The mesh has deleted your tokens. Revoke its access in the settings of ${unrevoked} too.`, "warn"),
    loaded(response, ({ connections }) =>
      table(["Server", "URL", "Status", "Since (UTC)", "Action"], connections.map(row), "")));
}

/** Runs one request when a page opens. @param {() => Promise<Json>} send @returns {{data?: Json, error?: string}} */
function useOnce(send) {
  const [response, setResponse] = useState({});
  useEffect(() => void send().then((data) => setResponse({ data }), (error) => setResponse({ error: messageOf(error) })), []);
  return response;
}

/** Asks before it leaves, since the authorization server may not ask again. @param {Props} props */
export function Connect({ server, query, member }) {
  const response = useOnce(() => call(`connections/${encodeURIComponent(server)}/begin`, { link: query.link }));
  return html`<div class="narrow">${loaded(response, ({ url, server_url, scopes }) => card(`Connect to ${server}`,
    html`<p>The mesh will use your account at this server for your calls, and for the agents that act for you.</p>`,
    facts([["You", member?.name], ["Server", escapeInvisible(server_url)], ["Scopes", escapeInvisible(scopes.join(" ")) || "the server's default"]]),
    html`<p class="row"><a class="button primary" href=${url}>Continue to ${new URL(url).host}</a><a href="#/home">Cancel</a></p>`))}</div>`;
}

/** @param {Props} props */
export function Connected({ server, query: { state, code, iss, error, error_description } }) {
  const response = useOnce(async () => {
    if (!code) throw new Error(`Nothing was connected. The authorization server says: ${(error_description ?? error ?? "").slice(0, 200)}`);
    return call(`connections/${encodeURIComponent(server)}/complete`, { state, code, iss });
  });
  return html`${loaded(response, () => notice(`You are connected to ${server}. Repeat your call.`, "good"))}
    <p><a href="#/home">Go to your page</a></p>`;
}
