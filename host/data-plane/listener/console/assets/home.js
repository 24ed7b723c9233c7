// A member's own page: her connections, agents, spending, waiting calls and client settings.
import { html, useState } from "./vendor/preact.js";
import { charts, useStats } from "./activity.js";
import { useAction, useApi } from "./api.js";
import { Connections } from "./connections.js";
import { displayAccount, displayName, escapeInvisible } from "./display.js";
import { useLoginSettings } from "./login.js";
import { card, dataNotices, facts, headline, link, loaded, money, notice, number, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

const UNKNOWN_GROUPS = "Your token does not list your groups, so you are refused wherever a group is forbidden. Ask an operator to have the issuer send them.";

export function Home() {
  return loaded(useApi("me", 10_000), ({ name, groups, agents, spending, waiting, currency }) => html`
    <div class="grid two">
      ${card("You", facts([["Name", displayName(name)], ["Name in policies", name], ["Groups", escapeInvisible(groups.join(", ")) || "none"]]),
        notice(groups.some((/** @type {string} */ group) => group.endsWith("(unknown)")) && UNKNOWN_GROUPS, "warn"))}
      ${card("Your spending", spending ? spendingView(spending, currency) : html`<p class="dim">No budget counts your calls yet.</p>`)}
    </div>
    <${OwnCalls} name=${name} />
    <${Connections} />
    ${waiting.length > 0 && card("Your waiting calls", table(["Target", "Since (UTC)", "Reason"], waiting.map(waitingRow), ""))}
    ${card("Your agents and tools",
      table(["Agent", "Description", "Skills or tools"], agents.map(agentRow), "None yet. Give an operator your name or one of your groups."))}
    <${ClientSettings} />`);
}

/** @param {{name: string}} props */
const OwnCalls = ({ name }) => loaded(useStats({ user: name }), (stats) => [dataNotices({ ...stats, own_only: false }), charts(stats)]);

/** @param {Json} spending @param {string} currency */
function spendingView({ account, window, tokens, cost, limit, cost_limit }, currency) {
  const limits = [limit !== null && `${number(limit)} tokens`, cost_limit !== null && money(cost_limit, currency)].filter(Boolean).join(" and ");
  return html`${headline(number(tokens), window === "total" ? "tokens in all" : window === "day" ? "tokens today" : `tokens this ${window}`)}
    ${facts([["Cost of model calls", money(cost, currency)], ["Paid by", limits ? `${displayAccount(account)}, up to ${limits}` : displayAccount(account)]])}`;
}

/** @param {Json} approval */
const waitingRow = ({ id, agent, tool, createdMs, reason }) =>
  [html`<a href=${link("approvals", { id })}>${escapeInvisible(tool ? `${agent}/${tool}` : agent)}</a>`, utc(createdMs), escapeInvisible(reason)];

/** @param {Json} agent */
const agentRow = ({ name, description, skills }) =>
  [html`<a href=${link("call", { agent: name })}>${name}</a>`, escapeInvisible(description.split("\n")[0].slice(0, 200)), escapeInvisible(skills.join(", "))];

/** The text to paste, by client. None has a secret. @param {Json} settings @returns {Record<string, string>} */
function clientSettings({ url: base, issuer, public_client_id: clientId }) {
  const url = `${base}/mcp`;
  const file = (/** @type {string} */ key, /** @type {Json} */ kgents) => JSON.stringify({ [key]: { kgents } }, null, 2);
  const withKey = { "Any client, with an API key": file("mcpServers", { type: "http", url, headers: { Authorization: "Bearer YOUR_API_KEY" } }) };
  return {
    ...(clientId && {
      "Claude Code (.mcp.json)": file("mcpServers", { type: "http", url, oauth: { clientId, callbackPort: 8787 } }),
      "VS Code (mcp.json)": file("servers", { type: "http", url, oauth: { clientId } }),
      "Cursor (mcp.json)": file("mcpServers", { url, auth: { CLIENT_ID: clientId } }),
    }),
    ...(issuer && { [`Any client, after kgents login ${base}`]: file("mcpServers", { command: "kgents", args: ["--server", base, "mcp", "serve", "--stdio"] }) }),
    ...withKey,
  };
}

function ClientSettings() {
  const settings = useLoginSettings();
  const [chosen, setChosen] = useState("");
  const [copied, setCopied] = useState("");
  const action = useAction();
  if (!settings.url) return notice(settings.error);
  const all = clientSettings(settings);
  const text = all[chosen] ?? Object.values(all)[0];
  const copy = () => action.run(() => navigator.clipboard.writeText(text).then(() => setCopied(text)));
  return card("Settings for your MCP client", html`<div class="row">
      <select aria-label="Client" onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => setChosen(event.target.value)}>
        ${Object.keys(all).map((name) => html`<option value=${name}>${name}</option>`)}
      </select>
      ${navigator.clipboard && html`<button onClick=${copy}>${copied === text ? "Copied" : "Copy"}</button>`}
    </div>
    ${notice(action.error)}<pre tabindex="0">${text}</pre>`);
}
