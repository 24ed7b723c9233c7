// The catalogue of agents, and the forms that add and remove one.
import { html, useState } from "./vendor/preact.js";
import { Activity, success, useStats } from "./activity.js";
import { call, remove, useAction, useApi } from "./api.js";
import { sparkline } from "./chart.js";
import { localTime, setFilter } from "./range.js";
import { Confirm, badge, card, dataNotices, duration, facts, field, link, loaded, nameLink, notice, number, submitted, table } from "./widgets.js";

/** @import { Json } from "./api.js" */

const ROWS_MAX = 200;
const SPARKLINES_MAX = 30;

/** @param {{query: Record<string, string>}} props */
export function Agents({ query }) {
  if (query.add) return html`<${Add} />`;
  return query.name ? html`<${Agent} key=${query.name} name=${query.name} />` : html`<${Catalogue} filter=${query.filter ?? ""} />`;
}

/** @param {{filter: string}} props */
function Catalogue({ filter }) {
  const response = useApi("agents", 5000);
  const stats = useStats({ by: "agent", limit: 5000 });
  const busiest = useStats({ by: "agent", limit: SPARKLINES_MAX, series: true }).data?.rows ?? [];
  const figures = new Map([...stats.data?.rows ?? [], ...busiest].map((row) => [row.agent, row]));
  return html`
    <div class="row">
      <input class="grow" type="search" aria-label="Filter" placeholder="Filter by name, health, cluster or description" value=${filter} onInput=${setFilter} />
      <a class="button primary" href=${link("agents", { add: "on" })}>Add an agent</a>
    </div>
    ${notice(stats.error)}${stats.data && dataNotices(stats.data)}
    ${loaded(response, ({ agents }) => [nextStep(agents), list(agents, filter.toLowerCase(), figures)])}`;
}

/** An agent's figures outlive its entry in the catalogue. @param {{name: string}} props */
function Agent({ name }) {
  const response = useApi(`agents/${encodeURIComponent(name)}`, 5000);
  const agent = response.data;
  return html`${agent && html`<${Actions} agent=${agent} />`}
    <${Activity} kind="agent" name=${name} />
    ${response.status === 404 ? html`<p class="dim">The catalogue has no agent of this name that is visible to you.</p>` : loaded(response, details)}`;
}

/** What to do first, while the viewer sees only built-in agents. @param {Json[]} agents */
export function nextStep(agents) {
  if (agents.length === 0) return notice("No agent is visible to you. Ask an operator for a policy that permits you the action group `use`.", "warn");
  return agents.every((agent) => agent.source === "own") && card("Next step",
    html`<h3>Add your first agent</h3>
      <p>You see only the built-in agents. Add an A2A agent or an MCP server, and the mesh authorizes, budgets and audits each call to it.</p>
      <p class="row"><a class="button primary" href=${link("agents", { add: "on" })}>Add an agent or MCP server</a>
        ${agents.some((agent) => agent.name === "echo") && html`<a class="button" href=${link("call", { agent: "echo" })}>Try a call to echo</a>`}</p>`);
}

function Add() {
  const [added, setAdded] = useState(/** @type {Json | null} */ (null));
  const [replacement, setReplacement] = useState(/** @type {Json | null} */ (null));
  const action = useAction();
  const register = (/** @type {Json} */ body) => call("agents", body).then(setAdded);
  const add = submitted(({ kind, address, name }) => action.run(async () => {
    const body = { [kind]: address, name, probe: true };
    const { agents } = await call("agents");
    if (agents.some((/** @type {Json} */ agent) => agent.name === name)) setReplacement(body);
    else await register(body);
  }));
  const replace = (/** @type {boolean} */ isConfirmed) => {
    if (isConfirmed && replacement) action.run(() => register(replacement));
    setReplacement(null);
  };
  if (added) {
    return card(`${added.created ? "Added" : "Replaced"} ${added.name}`,
      (added.warnings ?? []).map((/** @type {string} */ warning) => notice(warning, "warn")),
      html`<p role="status">A caller can use it once a policy permits that.</p>
        <p class="row"><a class="button primary" href=${link("call", { agent: added.name })}>Call it</a>
          <a class="button" href=${link("policies", { allow: added.name })}>Let everyone use it</a>
          <a class="button" href=${link("agents", { name: added.name })}>Details</a></p>`);
  }
  return card("Add an agent", html`<form class="stack narrow" onSubmit=${add}>
    ${field("Protocol", html`<select name="kind"><option value="url">A2A agent</option><option value="mcp">MCP server</option></select>`)}
    ${field("URL", html`<input name="address" type="url" required placeholder="https://" />`, "The agent's base URL or card, or the server's MCP endpoint.")}
    ${field("Name", html`<input name="name" required maxlength="63" pattern="[a-z0-9]([a-z0-9\\-]*[a-z0-9])?" />`, "Its name in policies and URLs: lower-case letters, digits and hyphens.")}
    ${notice(action.error)}
    <div class="row"><button class="primary" disabled=${action.isBusy}>Add</button></div>
    <p class="dim">For a local program, or a server that needs credentials, use <code>kgents agents add</code>.</p>
  </form>`,
  replacement && html`<${Confirm} question="Replace ${replacement.name}?" verb="Replace" onAnswer=${replace}>
    <p>An agent has this name already. Its calls will go to the new URL.</p>
  <//>`);
}

/** @param {{agent: Json}} props */
function Actions({ agent }) {
  const { name, source } = agent;
  const [isAsking, setAsking] = useState(false);
  const action = useAction();
  const answer = (/** @type {boolean} */ isConfirmed) => {
    setAsking(false);
    if (isConfirmed) action.run(() => remove(`agents/${encodeURIComponent(name)}`).then(() => location.assign(link("agents"))));
  };
  const resumption = agent.paused_in ? `the cluster \`${agent.paused_in}\` resumes it` : `\`kgents agents resume ${name}\``;
  return html`<div class="row">
      ${badge(state(agent))}<span class="grow dim summary">${agent.description}</span>
      <a class="button primary" href=${link("call", { agent: name })}>Call it</a>
      <a class="button" href=${link("requests", { agent: name })}>Requests</a>
      ${source !== "own" && html`<button class="bad" disabled=${action.isBusy} onClick=${() => setAsking(true)}>Remove</button>`}
    </div>
    ${notice(agent.paused && `It is paused, and gets no new calls until ${resumption}.`, "warn")}
    ${notice(action.error)}
    ${isAsking && html`<${Confirm} question="Remove ${name}?" verb="Remove" onAnswer=${answer}><p>Calls to it will fail, and its grants and keys are revoked. Other policies that name it stay.</p><//>`}`;
}

/** `paused`, or else the agent's health. @param {Json} agent */
const state = (agent) => (agent.paused ? "paused" : agent.health);

/** @param {Json} agent */
const lastFailure = ({ calls }) => (calls?.last_failure ? `${calls.last_failure.reason}, ${localTime(calls.last_failure.at_ms)}` : "–");

/** The matching agents, the busiest first. @param {Json[]} all @param {string} filter @param {Map<string, Json>} figures by agent */
function list(all, filter, figures) {
  const calls = (/** @type {Json} */ agent) => figures.get(agent.name)?.calls ?? 0;
  const agents = all.filter((agent) => `${agent.name} ${state(agent)} ${agent.cluster} ${agent.description}`.toLowerCase().includes(filter));
  const shown = agents.sort((a, b) => calls(b) - calls(a)).slice(0, ROWS_MAX);
  const rows = shown.map((agent) => {
    const { series, success_rate: share = null, p95_ms: p95 = null } = figures.get(agent.name) ?? {};
    return [html`${nameLink("agent", agent.name)}<div class="dim summary">${agent.description}</div>`, badge(state(agent)), agent.cluster,
      series && sparkline(series.calls, "accent"), number(calls(agent)), success(share), p95 === null ? "–" : duration(p95), lastFailure(agent)];
  });
  return card(`${number(rows.length)} of ${number(all.length)} agents`,
    table(["Agent", "Health", "Cluster", "Trend", "Calls", "Success", "p95", "Last failure"], rows, "No agent matches.", "figures agents", shown.map((agent) => agent.name)));
}

/** The settings that differ from their defaults. @param {Json} settings */
const settings = ({ timeout_ms: timeout, ca_file: caFile, forward_headers: headers, credentials, program, endpoint }) => [
  ["Endpoint", endpoint], ["Program", program?.command], ["Variables", program?.env.join(", ")], ["Directory", program?.cwd],
  ["Timeout", timeout && duration(timeout)], ["CA file", caFile], ["Forwarded headers", headers?.join(", ")], ["Credentials", credentials?.join("; ")],
].filter(([, value]) => value);

/** @param {Json} agent */
function details(agent) {
  return html`<div class="grid two top">
    ${card("Details", html`<p>${agent.description}</p>`, facts([
      ["Health", html`${agent.health_reason} ${badge(agent.health)}`],
      ["Last failure", lastFailure(agent)],
      ["Cluster", agent.cluster],
      ["Version", agent.version + (agent.deprecated ? ", deprecated" : "")],
      ["Source", agent.source],
      ["Card signature", agent.signature?.state ?? "none"],
      ...agent.interfaces.map((/** @type {Json} */ one) => [one.binding, one.url]),
      ["Labels", Object.entries(agent.labels ?? {}).map((pair) => pair.join("=")).join(", ") || "none"],
      ...settings(agent.settings ?? {}),
      ...(agent.pheromones ?? []).map((/** @type {Json} */ one) => [`Pheromone ${one.id}`, `${one.type} at ${one.intensity.toFixed(2)}`]),
      ...(agent.pheromones_error ? [["Pheromones", agent.pheromones_error]] : []),
    ]))}
    ${card("Skills", table(["Skill", "Description"], agent.skills.map((/** @type {Json} */ skill) => [skill.name, skill.description]), "None."))}
  </div>`;
}
