// The firing alerts, each with links to its cause.
import { html } from "./vendor/preact.js";
import { badge, link, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

const HOUR_MS = 3_600_000;
const LINKS_MAX = 5;

/** @param {string} href @param {string} text */
const anchor = (href, text) => html`<a href=${href}>${text}</a>`;

/** Links to the cause of an alert, or advice if no page shows it. @param {Json} alert @param {Json} status */
function cause({ name, message }, { agents, at_ms }) {
  switch (name) {
    case "AgentCallsFailing": {
      const failing = /** @type {Json[]} */ (agents.listed ?? []).filter((agent) => agent.has_failing_calls).slice(0, LINKS_MAX);
      return [failing.map((agent) => anchor(link("agents", { name: agent.name }), agent.name)), anchor(link("agents", { filter: "degraded" }), "Show the degraded agents")];
    }
    case "AgentsFailed": {
      const failed = /** @type {string[][]} */ (agents.ailing).filter(([, state]) => state === "failed").slice(0, LINKS_MAX);
      return [failed.map(([agent]) => anchor(link("agents", { name: agent }), agent)), anchor(link("agents", { filter: "failed" }), "Show the failed agents")];
    }
    case "Anomalies":
      return [
        message.includes("unusual access") && anchor(link("compliance", { start: utc(at_ms - HOUR_MS).slice(0, 10), end: utc(at_ms).slice(0, 10) }), "Show the anomalies"),
        message.includes("tool change") && anchor(link("audit", { action: "TOOL_CHANGE" }), "Show the tool changes"),
      ];
    case "BudgetExceeded":
    case "BudgetNearLimit":
    case "BudgetProjectedOver": return anchor(link("budgets"), "Show the budgets");
    case "ClusterUnreachable": return anchor(link("", { cluster: "all" }), "Show all clusters");
    case "ConfigurationDiffers": return "Give every replica the same valid mesh folder. A changed mesh.yaml needs a restart.";
    case "DatabaseNotDurable": return "Check fsync and synchronous_standby_names in PostgreSQL.";
    case "DecidersUnreachable": return "The list of components below has the cause.";
    case "LoopDetected": return anchor(link("audit", { outcome: "denied" }), "Show the denied calls");
    case "NoStandby": return "Start another replica of the nucleus. kgents status names a standby that is not ready to lead.";
    case "PoliciesInvalid": return anchor(link("policies"), "Show the errors");
    case "ProposalBacklog": return anchor(link("proposals"), "Review the proposals");
    case "ReflexesNotInForce": return anchor(link("signals"), "Show the reflexes");
    case "SidecarNotJoined": return anchor(link("audit", { outcome: "denied", all: "on" }), "Show the denied requests");
    case "StatusStale": return "After a start, wait. Otherwise the mesh's log has the cause.";
    case "UsageUnpriced": return "Add the price to the provider's prices or features in mesh.yaml, and restart the mesh.";
    default: return "The mesh's log has the cause.";
  }
}

/** @param {Json} status @param {string | undefined} ownCluster the only cluster that the other pages show */
export function alerts(status, ownCluster) {
  return status.alerts.length > 0 && html`<section class="card alerts" aria-label="Alerts">
    ${status.alerts.map((/** @type {Json} */ alert) => html`<div class="row">
      ${badge(alert.name)}<span class="grow">${status.clusters.length > 1 && `${alert.cluster}: `}${alert.message}</span>
      <span class="row dim">${ownCluster && (alert.cluster === ownCluster ? cause(alert, status) : `The console of ${alert.cluster} has the cause.`)}</span>
    </div>`)}
  </section>`;
}
