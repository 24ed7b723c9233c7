// The six panels of the status, the rate of calls, the call graph and the components.
import { html } from "./vendor/preact.js";
import { nextStep } from "./agents.js";
import { alerts } from "./alerts.js";
import { useApi } from "./api.js";
import { graph } from "./graph.js";
import { Chart, NO_DATA, badge, bar, card, facts, headline, link, loaded, notice, number, percent } from "./widgets.js";

/** @import { Json } from "./api.js" */

const BUCKET_SECONDS = 10;

/** @param {{query: Record<string, string>}} props */
export function Overview({ query }) {
  const status = useApi(`status?${new URLSearchParams(query.cluster ? { cluster: query.cluster } : {})}`, 2000);
  const own = useApi("status", 30_000).data;
  const agents = useApi("agents").data?.agents;
  const peers = own?.peers ?? [];
  const select = (/** @type {{target: HTMLSelectElement}} */ event) => location.assign(link("", { cluster: event.target.value }));
  return html`
    ${agents && nextStep(agents)}
    ${peers.length > 0 && html`<div class="row">
      <label>Cluster <select value=${query.cluster ?? ""} onChange=${select}>
        <option value="">${own?.clusters[0]}</option>
        ${peers.map((/** @type {Json} */ peer) => html`<option value=${peer.cluster}>${peer.cluster}</option>`)}
        <option value="all">All clusters</option>
      </select></label>
      ${peers.map((/** @type {Json} */ peer) => html`<span class="dim">${peer.cluster}</span>${badge(peer.state)}`)}
    </div>`}
    ${loaded(status, (data) => panels(data, own?.clusters[0]))}`;
}

/** @param {Json} status @param {string | undefined} ownCluster */
function panels(status, ownCluster) {
  return html`
    ${status.missing.map((/** @type {Json} */ one) => notice(`No status from ${one.cluster}: ${one.reason}`, "warn"))}
    <div class="grid">
      ${health(status.agents)}${routing(status.routing)}${tokens(status.tokens, status.other_budgets ?? [], status.alerts.some((/** @type {Json} */ alert) => /^Budget/.test(alert.name)))}
      ${proposals(status.proposals, status.approvals)}${traffic(status)}${alerts(status, ownCluster)}
    </div>
    <div class="grid two">
      ${card("Calls per second", rate(status))}
      ${card(`Who calls whom in ${status.clusters[0]}, last five minutes`, status.requests ? graph(status.calls) : NO_DATA)}
    </div>
    ${components(status.components ?? [])}`;
}

/** @param {Json[]} all */
function components(all) {
  const state = (/** @type {Json} */ { problem, digest }) =>
    problem ? html`${badge("failed")} ${problem}` : html`<span class="dim" title=${digest}>${digest?.slice(0, 19) ?? "no digest reported"}</span>`;
  return card("Components", facts(all.map((one) => [one.name, html`${one.location} ${state(one)}`])));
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

/** @param {Json | null} it */
function routing(it) {
  return card("Semantic routing",
    headline(percent(it?.cache_hit_rate), "cache hit rate"),
    bar([[it?.cache_hit_rate ?? 0, "accent"]]),
    facts([["P99 latency", it ? `${it.p99_ms.toFixed(2)} ms` : NO_DATA], ["Fallback rate", percent(it?.fallback_rate)], ["Decisions", number(it?.decisions)]]));
}

/** @param {Json | null} it @param {Json[]} others the budgets that are not daily @param {boolean} isHeadingOver */
function tokens(it, others, isHeadingOver) {
  const top = it?.top_consumers[0];
  const elsewhere = it?.used_of_other_budgets ?? 0;
  return card("Token economy",
    headline(number(it?.used), "used today"),
    bar(it?.budget ? [[(it.used - elsewhere) / it.budget, isHeadingOver ? "warn" : "accent"]] : []),
    facts([["Daily budget", number(it?.budget)], ["Projected", number(it?.projected)], ["Top consumer", top ? `${top[0]} (${percent(top[1] / Math.max(it?.used, 1))})` : NO_DATA]]),
    ...others.slice(0, 3).map((one) => facts([[`${one.account} (${one.window})`, `${number(one.used)} of ${number(one.limit)}`]])),
    others.length > 3 && html`<a href="#/budgets">${others.length - 3} more budgets</a>`);
}

/** @param {Json} it @param {Json | null} approvals */
function proposals(it, approvals) {
  const kinds = [[approvals?.calls, "call"], [approvals?.tools, "tool"]].filter(([count]) => count > 0);
  const waiting = kinds.map(([count, kind]) => `${count} ${kind}${count === 1 ? "" : "s"}`).join(", ") || "0";
  return card("Proposal activity",
    headline(number(it.pending), "pending"),
    facts([["Review queue", html`<a href="#/proposals">${number(it.human_queue)}</a>`], ["Auto-merged today", number(it.auto_merged_today)], ["Rejected today", number(it.rejected_today)],
      ["Waiting approvals", approvals ? html`<a href="#/approvals">${waiting}</a>` : NO_DATA]]));
}

/** @param {Json} status */
function traffic({ traffic: flows, requests }) {
  const total = flows.reduce((/** @type {number} */ sum, /** @type {Json} */ flow) => sum + flow.per_minute, 0);
  return card("Cross-cluster traffic",
    headline(requests ? total.toFixed(1) : NO_DATA, "calls a minute"),
    facts(flows.map((/** @type {Json} */ flow) => [`${flow.from} → ${flow.to}`, `${flow.per_minute.toFixed(1)}/min`])));
}

/** @param {Json} status */
function rate({ requests, at_ms }) {
  if (!requests) return NO_DATA;
  // The last bucket is still filling.
  const counts = /** @type {number[]} */ (requests.slice(0, -1));
  const end = Math.floor(at_ms / 1000 / BUCKET_SECONDS) * BUCKET_SECONDS;
  return html`<${Chart} label="Calls per second" values=${counts.map((count) => count / BUCKET_SECONDS)}
    seconds=${counts.map((_, index) => end - (counts.length - 1 - index) * BUCKET_SECONDS)} />`;
}
