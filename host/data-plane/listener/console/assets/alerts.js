// The firing alerts, each with links to its cause.
import { html } from "./vendor/preact.js";
import { badge, card, headline, link, number, utc } from "./widgets.js";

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
      return [failing.map((agent) => anchor(link("agents", { name: agent.name }), agent.name)), anchor("#/agents?filter=degraded", "Show the degraded agents")];
    }
    case "AgentsFailed": {
      const failed = /** @type {string[][]} */ (agents.ailing).filter(([, state]) => state === "failed").slice(0, LINKS_MAX);
      return [failed.map(([agent]) => anchor(link("agents", { name: agent }), agent)), anchor("#/agents?filter=failed", "Show the failed agents")];
    }
    case "Anomalies":
      return [
        message.includes("unusual access") && anchor(link("compliance", { start: utc(at_ms - HOUR_MS).slice(0, 10), end: utc(at_ms).slice(0, 10) }), "Show the anomalies"),
        message.includes("tool change") && anchor("#/audit?action=TOOL_CHANGE", "Show the tool changes"),
      ];
    case "BudgetExceeded":
    case "BudgetProjectedOver": return anchor("#/budgets", "Show the budgets");
    case "ClusterUnreachable": return anchor("#/?cluster=all", "Show all clusters");
    case "ConfigurationDiffers": return "Give every replica the same valid mesh folder. A changed mesh.yaml needs a restart.";
    case "DatabaseNotDurable": return "Check fsync and synchronous_standby_names in PostgreSQL.";
    case "DecidersUnreachable": return "The list of components below has the cause.";
    case "LoopDetected": return anchor("#/audit?outcome=denied", "Show the denied calls");
    case "NoStandby": return "Start another replica of the nucleus.";
    case "PoliciesInvalid": return anchor("#/policies", "Show the errors");
    case "ProposalBacklog": return anchor("#/proposals", "Review the proposals");
    case "ReflexesNotInForce": return anchor("#/signals", "Show the reflexes");
    case "SidecarNotJoined": return anchor("#/audit?outcome=denied&all=on", "Show the denied requests");
    case "StatusStale": return "The mesh is still reading its audit trail.";
    default: return "The mesh's log has the cause.";
  }
}

/** @param {Json} status @param {string | undefined} ownCluster the only cluster that the other pages show */
export function alerts(status, ownCluster) {
  return card("Alerts",
    headline(number(status.alerts.length), "firing"),
    status.alerts.map((/** @type {Json} */ alert) => html`
      <p>${badge(alert.name)} ${status.clusters.length > 1 && `${alert.cluster}: `}${alert.message}</p>
      <div class="row dim">${ownCluster && (alert.cluster === ownCluster ? cause(alert, status) : `The console of ${alert.cluster} has the cause.`)}</div>`));
}
