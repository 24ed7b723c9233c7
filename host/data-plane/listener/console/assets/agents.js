// The catalogue of agents, and the forms that add and remove one.
import { html, useState } from "./vendor/preact.js";
import { call, remove, useAction, useApi } from "./api.js";
import { Confirm, badge, card, facts, field, link, loaded, notice, number, percent, submitted, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

const ROWS_MAX = 200;
const CALL_COLUMNS = ["Calls a minute", "Success rate", "p50", "p95", "Last failure"];

/** @param {{query: Record<string, string>}} props */
export function Agents({ query }) {
  const [filter, setFilter] = useState(query.filter ?? "");
  const response = useApi(query.add ? null : `agents${query.name ? `/${encodeURIComponent(query.name)}` : ""}`, 5000);
  if (query.add) return html`<${Add} />`;
  if (query.name) return loaded(response, details);
  return html`
    <div class="row">
      <input class="grow" type="search" aria-label="Filter" placeholder="Filter by name, health, cluster or description" value=${filter}
        onInput=${(/** @type {{target: HTMLInputElement}} */ event) => setFilter(event.target.value)} />
      <a class="button primary" href="#/agents?add=on">Add an agent</a>
    </div>
    ${loaded(response, ({ agents }) => [nextStep(agents), list(agents, filter.toLowerCase())])}`;
}

/** What to do first, while the viewer sees only built-in agents. @param {Json[]} agents */
export function nextStep(agents) {
  if (agents.length === 0) return notice("No agent is visible to you. Ask an operator for a policy that permits you the action group `use`.", "warn");
  return agents.every((agent) => agent.source === "own") && card("Next step",
    html`<h3>Add your first agent</h3>
      <p>You see only the built-in agents. Add an A2A agent or an MCP server, and the mesh authorizes, budgets and audits each call to it.</p>
      <p class="row"><a class="button primary" href="#/agents?add=on">Add an agent or MCP server</a>
        ${agents.some((agent) => agent.name === "echo") && html`<a class="button" href="#/call?agent=echo">Try a call to echo</a>`}</p>`);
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
function Actions({ agent: { name, source } }) {
  const [isAsking, setAsking] = useState(false);
  const action = useAction();
  const answer = (/** @type {boolean} */ isConfirmed) => {
    setAsking(false);
    if (isConfirmed) action.run(() => remove(`agents/${encodeURIComponent(name)}`).then(() => location.assign("#/agents")));
  };
  return html`<p class="row">
      <a class="button primary" href=${link("call", { agent: name })}>Call it</a>
      <a class="button" href=${link("audit", { target: name })}>Its calls</a>
      ${source !== "own" && html`<button class="bad" disabled=${action.isBusy} onClick=${() => setAsking(true)}>Remove</button>`}
    </p>
    ${notice(action.error)}
    ${isAsking && html`<${Confirm} question="Remove ${name}?" verb="Remove" onAnswer=${answer}><p>Calls to it will fail, and its grants and keys are revoked. Other policies that name it stay.</p><//>`}`;
}

/** `paused`, or else the agent's health. @param {Json} agent */
const state = (agent) => (agent.paused ? "paused" : agent.health);

/** @param {number} ms */
const duration = (ms) => (ms < 1000 ? `${ms}\u00a0ms` : `${(ms / 1000).toFixed(1)}\u00a0s`);

/** The values of `CALL_COLUMNS`. @param {Json | undefined} calls */
function callFigures(calls) {
  const failure = calls?.last_failure;
  return [
    calls?.per_minute.toFixed(1) ?? "-",
    ...(calls?.count ? [percent(calls.success_rate), duration(calls.p50_ms), duration(calls.p95_ms)] : ["-", "-", "-"]),
    failure ? `${failure.reason}, ${utc(failure.at_ms)} UTC` : "-",
  ];
}

/** @param {Json[]} all @param {string} filter */
function list(all, filter) {
  const agents = all.filter((agent) => `${agent.name} ${state(agent)} ${agent.cluster} ${agent.description}`.toLowerCase().includes(filter));
  const rows = agents.slice(0, ROWS_MAX).map((agent) => [
    html`<a class="nowrap" href=${link("agents", { name: agent.name })}>${agent.name}</a>`, badge(state(agent)), agent.cluster, number(agent.skills.length),
    ...callFigures(agent.calls), agent.description,
  ]);
  return card(`${number(rows.length)} of ${number(all.length)} agents`, table(["Agent", "Health", "Cluster", "Skills", ...CALL_COLUMNS, "Description"], rows, "No agent matches."));
}

/** @param {Json} agent */
function details(agent) {
  return html`<div class="grid two">
    ${card(agent.name, html`<p>${agent.description}</p>`,
      notice(agent.paused && `It is paused, and gets no new calls until \`kgents agents resume ${agent.name}\`.`, "warn"), facts([
      ["Health", html`${agent.health_reason} ${badge(agent.health)}`],
      ["Cluster", agent.cluster],
      ["Version", agent.version + (agent.deprecated ? ", deprecated" : "")],
      ["Source", agent.source],
      ["Card signature", agent.signature?.state ?? "none"],
      ...agent.interfaces.map((/** @type {Json} */ one) => [one.binding, one.url]),
      ["Labels", Object.entries(agent.labels ?? {}).map((pair) => pair.join("=")).join(", ") || "none"],
    ]), html`<${Actions} key=${agent.name} agent=${agent} />`)}
    ${agent.calls && card("Calls in the last five minutes", facts(callFigures(agent.calls).map((figure, index) => [CALL_COLUMNS[index], figure])))}
    ${card("Skills", table(["Skill", "Description"], agent.skills.map((/** @type {Json} */ skill) => [skill.name, skill.description]), "None."))}
  </div>`;
}
