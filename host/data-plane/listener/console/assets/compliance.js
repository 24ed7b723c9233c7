// The compliance report of a period.
import { html } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { COLORS, Chart } from "./chart.js";
import { displayName } from "./display.js";
import { rangeDays } from "./range.js";
import { NO_DATA, card, facts, headline, link, loaded, money, notice, number, submitted, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

const DAY_MS = 86_400_000;

/** @param {{query: Record<string, string>, member?: Json}} props */
export function Compliance({ query, member }) {
  const day = (/** @type {number} */ ago) => utc(Date.now() - ago * DAY_MS).slice(0, 10);
  const report = useApi(query.start ? `compliance/report?${new URLSearchParams(query)}` : null);
  const compute = submitted((fields) => {
    location.assign(link("compliance", fields));
    report.reload();
  });
  return html`
    <form class="row" onSubmit=${compute}>
      <label>From <input type="date" name="start" defaultValue=${query.start ?? rangeDays().start ?? day(6)} required /></label>
      <label>to <input type="date" name="end" defaultValue=${query.end ?? rangeDays().end ?? day(0)} required /></label>
      <button class="primary">Compute</button>
    </form>
    ${query.start ? loaded(report, (data) => sections(data, member?.currency)) : html`<p class="dim">Verifies this cluster's audit trail and counts its events. Dates are in UTC.</p>`}`;
}

/** @param {Json} report */
function download(report) {
  const href = URL.createObjectURL(new Blob([JSON.stringify(report)], { type: "application/json" }));
  Object.assign(document.createElement("a"), { href, download: "compliance-report.json" }).click();
  URL.revokeObjectURL(href);
}

/** @param {Json} report @param {string} currency */
function sections(report, currency) {
  const { interactions, spending, residency, erasures, audit, anomalies, proof } = report;
  const days = Object.entries(interactions?.by_day ?? {});
  return html`
    ${notice(report.warnings.join("\n"), "warn")}
    <div class="grid">
      ${card("Agent interactions", headline(number(interactions?.total), "in total"),
        facts([["Cross-cluster", number(interactions?.cross_cluster)], ["Policy denials", number(interactions?.denials)], ["Throttled", number(interactions?.throttled)]]))}
      ${card("Data residency", headline(number(residency?.declared), "calls with EU data"),
        facts([["Processed in the EU", number(residency?.in_region)], ["Elsewhere", number(residency?.elsewhere)], ["Region unknown", number(residency?.unknown_region)],
          ["Erasure requests", number(erasures?.requests)], ["Erasures completed", number(erasures?.completed)]]))}
      ${card("Audit trail", headline(number(audit?.events), "events"),
        facts([["With a trace", number(audit?.with_trace)], ["Gaps", number(audit?.gaps)], ["Signed checkpoints", number(proof.checkpoints.length)],
          ["Records verified by an earlier report", number(proof.verified_earlier ?? 0)]]),
        html`<p><button onClick=${() => download(report)}>Download for <code>kgents compliance verify</code></button></p>`)}
    </div>
    ${days.length > 1 && card("Interactions a day", html`<${Chart} label="Interactions" format=${number}
      times=${days.map(([date]) => Date.parse(`${date}T00:00`))} series=${[{ label: "All calls", color: COLORS.teal, values: days.map(([, count]) => count) }]} />`)}
    ${spending && card("Spending by original caller", table(["Caller", "Requests", "Calls", "Agent tokens", "Model tokens", "Cost"],
      [...spending.by_original_caller, ...spending.unlisted ? [{ caller: "Other callers", ...spending.unlisted }] : []].map((one) => [
        displayName(one.caller), ...[one.requests, one.calls, one.agent_tokens, one.model_tokens].map((count) => number(count)), money(one.cost_micros / 1e6, currency),
      ]), ""))}
    ${residency?.violations.length > 0 && card("Residency violations",
      table(["Event", "Data class", "Target", "Region"], residency.violations.map((/** @type {Json} */ one) => [one.event, one.data_class, one.target, one.region]), ""))}
    ${card("Anomalies", table(["Date", "Anomaly", "Events"], (anomalies ?? []).map((/** @type {Json} */ one) => [one.date, one.text, one.events.join(" ")]), anomalies ? "None." : NO_DATA))}`;
}
