// The catalogue of agents.
import { html, useState } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { badge, card, facts, link, loaded, number, table } from "./widgets.js";

/** @import { Json } from "./api.js" */

const ROWS_MAX = 200;

/** @param {{query: Record<string, string>}} props */
export function Agents({ query }) {
  const [filter, setFilter] = useState("");
  const response = useApi(query.name ? `agents/${encodeURIComponent(query.name)}` : "agents", 5000);
  if (query.name) return loaded(response, details);
  return html`
    <input type="search" aria-label="Filter" placeholder="Filter by name, health, cluster or description" value=${filter}
      onInput=${(/** @type {{target: HTMLInputElement}} */ event) => setFilter(event.target.value)} />
    ${loaded(response, ({ agents }) => list(agents, filter.toLowerCase()))}`;
}

/** @param {Json[]} all @param {string} filter */
function list(all, filter) {
  const agents = all.filter((agent) => `${agent.name} ${agent.health} ${agent.cluster} ${agent.description}`.toLowerCase().includes(filter));
  const rows = agents.slice(0, ROWS_MAX).map((agent) => [
    html`<a href=${link("agents", { name: agent.name })}>${agent.name}</a>`, badge(agent.health), agent.cluster, number(agent.skills.length), agent.description,
  ]);
  return card(`${number(rows.length)} of ${number(all.length)} agents`, table(["Agent", "Health", "Cluster", "Skills", "Description"], rows, "No agent matches."));
}

/** @param {Json} agent */
function details(agent) {
  return html`<div class="grid two">
    ${card(agent.name, html`<p>${agent.description}</p>`, facts([
      ["Health", html`${agent.health_reason} ${badge(agent.health)}`],
      ["Cluster", agent.cluster],
      ["Version", agent.version + (agent.deprecated ? ", deprecated" : "")],
      ["Source", agent.source],
      ["Card signature", agent.signature?.state ?? "none"],
      ...agent.interfaces.map((/** @type {Json} */ one) => [one.binding, one.url]),
      ["Labels", Object.entries(agent.labels ?? {}).map((pair) => pair.join("=")).join(", ") || "none"],
    ]), html`<p><a href=${link("audit", { target: agent.name })}>Its calls</a></p>`)}
    ${card("Skills", table(["Skill", "Description"], agent.skills.map((/** @type {Json} */ skill) => [skill.name, skill.description]), "None."))}
  </div>`;
}
