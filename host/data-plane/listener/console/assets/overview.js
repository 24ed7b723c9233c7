// The calls of the time range, the failing agents and top spenders, and the status now.
import { html } from "./vendor/preact.js";
import { Ranking, charts, hasSpent, useStats } from "./activity.js";
import { nextStep } from "./agents.js";
import { alerts } from "./alerts.js";
import { useApi } from "./api.js";
import { displayAccount, displayName } from "./display.js";
import { NO_DATA, badge, bar, card, dataNotices, facts, headline, link, loaded, notice, number, percent } from "./widgets.js";

/** @import { Json } from "./api.js" */

const RANKED_MAX = 5;

/** @param {{query: Record<string, string>}} props */
export function Overview({ query }) {
  const status = useApi(`status?${new URLSearchParams(query.cluster ? { cluster: query.cluster } : {})}`, 2000);
  const own = useApi("status", 30_000).data;
  const agents = useApi("agents").data?.agents;
  const stats = useStats({});
  const peers = own?.peers ?? [];
  const select = (/** @type {{target: HTMLSelectElement}} */ event) => location.assign(link("", { cluster: event.target.value }));
  return html`
    ${agents && nextStep(agents)}
    ${status.data && alerts(status.data, own?.clusters[0])}
    ${loaded(stats, history)}
    <div class="row"><h2 class="section grow">Right now</h2>
      ${peers.length > 0 && html`${peers.map((/** @type {Json} */ peer) => html`<span class="dim">${peer.cluster} ${badge(peer.state)}</span>`)}
      <label>Cluster <select value=${query.cluster ?? ""} onChange=${select}>
        <option value="">${own?.clusters[0]}</option>
        ${peers.map((/** @type {Json} */ peer) => html`<option value=${peer.cluster}>${peer.cluster}</option>`)}
        <option value="all">All clusters</option>
      </select></label>`}
    </div>
    ${loaded(status, (data) => panels(data, peers.length > 0))}`;
}

/** Calls that reached no agent are no agent's failures. @param {Json} row */
const isFailingAgent = ({ agent, failures }) => failures > 0 && agent !== "(none)";

/** @param {Json} stats */
function history(stats) {
  const { total } = stats;
  const [sort, amount] = total.cost > 0 ? ["cost", "Cost"] : ["tokens", "Tokens"];
  return html`${dataNotices(stats)}${charts(stats)}
    <div class="grid two">
      ${total.failures > 0 && html`<${Ranking} title="Agents that fail most" columns=${["Agent", "When", "Failed", "Success"]}
        params=${{ by: "agent", sort: "failures", limit: RANKED_MAX }} keep=${isFailingAgent} more=${link("agents")}>
        <p><a href=${link("requests", { outcome: "failed" })}>Show all failed calls</a></p>
      <//>`}
      ${hasSpent(total) && html`<${Ranking} title="Top spenders" columns=${["User", "Trend", "Calls", amount]}
        params=${{ by: "user", sort, limit: RANKED_MAX }} keep=${hasSpent} more=${link("spending")} />`}
    </div>`;
}

/** The panels of the features that are in use. @param {Json} status @param {boolean} hasPeers */
function panels(status, hasPeers) {
  const others = status.other_budgets ?? [];
  const hasReviews = [status.proposals, status.approvals ?? {}].some((counts) => Object.values(counts).some(Boolean));
  return html`
    ${status.missing.map((/** @type {Json} */ one) => notice(`No status from ${one.cluster}: ${one.reason}`, "warn"))}
    <div class="grid fit">
      ${health(status.agents)}${status.routing && routing(status.routing)}
      ${(status.tokens || others.length > 0) && tokens(status.tokens, others, status.alerts.some((/** @type {Json} */ alert) => /^Budget/.test(alert.name)))}
      ${hasReviews && proposals(status.proposals, status.approvals)}${hasPeers && traffic(status)}
    </div>
    ${components(status.components ?? [])}`;
}

/** @param {Json[]} all */
function components(all) {
  const state = (/** @type {Json} */ { problem, digest }) =>
    problem ? html`${badge("failed")} ${problem}` : html`<span class="dim" title=${digest}>${digest?.slice(0, 19) ?? "no digest reported"}</span>`;
  return html`<details class="card" open=${all.some((one) => one.problem || one.warning)}>
    <summary>Components</summary>${facts(all.map((one) => [one.name, html`${one.location} ${one.source ?? ""} ${state(one)} ${one.warning ?? ""}`]))}
  </details>`;
}

/** @param {Json} agents */
function health(agents) {
  const withNames = (/** @type {string} */ state) => {
    const paused = (agents.listed ?? []).filter((/** @type {Json} */ one) => one.state === "paused").map((/** @type {Json} */ one) => [one.name, one.state]);
    const names = [...agents.ailing, ...paused].filter((/** @type {string[]} */ one) => one[1] === state).slice(0, 3);
    return number(agents[state]) + (names.length ? ` (${names.map((/** @type {string[]} */ one) => one[0]).join(", ")})` : "");
  };
  return card("Agent health",
    headline(`${number(agents.healthy)}/${number(agents.total)}`, "healthy"),
    bar([[agents.healthy / agents.total, "good"], [agents.degraded / agents.total, "warn"], [agents.failed / agents.total, "bad"]]),
    facts([["Degraded", withNames("degraded")], ["Failed", withNames("failed")], ["Paused", withNames("paused")], ["Not probed", number(agents.unknown)]]));
}

/** @param {Json} it */
function routing(it) {
  return card("Semantic routing",
    headline(percent(it.cache_hit_rate), "cache hit rate"),
    bar([[it.cache_hit_rate, "accent"]]),
    facts([["P99 latency", `${it.p99_ms.toFixed(2)} ms`], ["Fallback rate", percent(it.fallback_rate)], ["Decisions", number(it.decisions)]]));
}

/** @param {Json | null} it @param {Json[]} others the budgets that are not daily @param {boolean} isHeadingOver */
function tokens(it, others, isHeadingOver) {
  const top = it?.top_consumers[0];
  const elsewhere = it?.used_of_other_budgets ?? 0;
  return card("Token economy",
    headline(number(it?.used), "used today"),
    bar(it?.budget ? [[(it.used - elsewhere) / it.budget, isHeadingOver ? "warn" : "accent"]] : []),
    facts([["Daily budget", number(it?.budget)], ["Projected today", number(it?.projected)], ["Top consumer", top ? `${displayName(top[0])} (${percent(top[1] / Math.max(it?.used, 1))})` : NO_DATA]]),
    ...others.slice(0, 3).map((one) => facts([[`${displayAccount(one.account)} (${one.window})`, `${number(one.used)} of ${number(one.limit)}`]])),
    others.length > 3 && html`<a href=${link("budgets")}>${others.length - 3} more budgets</a>`);
}

/** @param {Json} it @param {Json | null} approvals */
function proposals(it, approvals) {
  const kinds = [[approvals?.calls, "call"], [approvals?.tools, "tool"]].filter(([count]) => count > 0);
  const waiting = kinds.map(([count, kind]) => `${count} ${kind}${count === 1 ? "" : "s"}`).join(", ") || "0";
  return card("Proposal activity",
    headline(number(it.pending), "pending"),
    facts([["Review queue", html`<a href=${link("proposals")}>${number(it.human_queue)}</a>`], ["Auto-merged today", number(it.auto_merged_today)], ["Rejected today", number(it.rejected_today)],
      ["Waiting approvals", approvals ? html`<a href=${link("approvals")}>${waiting}</a>` : NO_DATA]]));
}

/** @param {Json} status */
function traffic({ traffic: flows, requests }) {
  const total = flows.reduce((/** @type {number} */ sum, /** @type {Json} */ flow) => sum + flow.per_minute, 0);
  return card("Cross-cluster traffic",
    headline(requests ? total.toFixed(1) : NO_DATA, "calls a minute"),
    facts(flows.map((/** @type {Json} */ flow) => [`${flow.from} → ${flow.to}`, `${flow.per_minute.toFixed(1)}/min`])));
}
