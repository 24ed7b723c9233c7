// Asks the policies about a request without making it, and says which policy decides.
import { html, useEffect, useState } from "./vendor/preact.js";
import { call, useAction } from "./api.js";
import { escapeInvisible } from "./display.js";
import { parseField } from "./schema-form.js";
import { badge, card, facts, field, link, notice, shortName, submitted } from "./widgets.js";

/** @import { Json } from "./api.js" */

const ACTIONS = ["invoke", "list", "route", "ask", "infer", "register", "remove", "observe", "audit", "explain", "propose", "approve", "balance", "act-alone", "stop-request"];
/** The actions of the audit event types that have another name. */
const EVENT_ACTIONS = /** @type {Record<string, string>} */ ({
  ROUTE: "ask", CARD: "list", DESCRIBE: "list", HOLD_CALL: "invoke",
  GET_TASK: "read-task", LIST_TASKS: "read-task", SUBSCRIBE: "read-task", PUSH_CONFIG: "read-task", NOTIFY: "read-task",
});

/** The mesh's own rules that an event names in place of a policy. */
const RULES = new Map([
  ["invalid-chain", "its chain of callers was changed, had ended or was not its own"],
  ["request-stopped", "its request had been stopped"],
  ["loop-limit", "its request reached a loop limit"],
  ["request-cap", "its request had used up its cap"],
  ["stale-chain", "its MCP session may have carried another user's chain"],
  ["not-connected", "its user had not logged in at that server"],
]);

/** The page that explains an audit event's request. @param {Json} event its `spec` @param {Json} [chain] its `metadata.chain` */
export function explainLink({ agent, decision, action: { type, target, tool, operation } }, chain) {
  const caller = {
    as: agent.svid || "anonymous",
    ...(RULES.has(decision.policy) ? { rule: decision.policy } : { denied: `${decision.reason}, policy ${decision.policy}` }),
    ...(chain?.onBehalfOf && { origin: chain.onBehalfOf.svid || "anonymous", via: chain.via?.slice(0, -1).join(", ") ?? "" }),
  };
  if (type === "INVOKE" && operation) {
    // The call was allowed, and a built-in agent refused the operation, recorded as "ACTION [ACCOUNT]".
    const [action, resource = ""] = operation.split(" ");
    return link("policies", { ...caller, action, resource });
  }
  const isRouted = type === "INVOKE" && target === "mesh";
  const action = isRouted ? "ask" : EVENT_ACTIONS[type] ?? type.toLowerCase().replaceAll("_", "-");
  return link("policies", { ...caller, action, resource: target.replace(/^model:/, ""), ...(tool && { tool }) });
}

/** @param {Json} answer */
function reason({ allowed, approval, policy, checked, refusal, action }) {
  if (allowed) return approval === undefined ? `The policy \`${policy}\` permits it.` : `The policy \`${policy}\` holds it for approval: ${approval}`;
  if (policy === "invalid-call") return `The call is invalid: ${refusal}`;
  if (policy === "policy-error") return "A policy failed to evaluate, which denies the request. The mesh's log has the error.";
  if (policy !== "default-deny") return `The policy \`${policy}\` forbids it.`;
  return `No policy permits \`${action}\`${checked.length > 0 ? ": the conditions of those checked are false" : ""}. Add one that does.`;
}

/** @param {Json} answer */
const verdict = (answer) => html`<div role="status">
  <p>${badge(answer.allowed ? (answer.approval === undefined ? "allowed" : "needs approval") : "denied")} ${escapeInvisible(reason(answer))}</p>
  ${notice(answer.denies_origin && `The denial is that of ${shortName(answer.on_behalf_of)}, on whose behalf the agent calls.`, "warn")}
  ${notice(answer.note, "warn")}${notice(answer.depends_on && `The result depends on the ${answer.depends_on}, which you left out.`, "warn")}
  <div class="narrow">${facts([["Caller", shortName(answer.principal)], ["Deciding action", answer.action], ["Policies checked", escapeInvisible(answer.checked.join(", ")) || "none"]])}</div>
</div>`;

/** @param {string | undefined} list */
const names = (list) => list?.split(/[\s,]+/).filter(Boolean);

/** @param {{query: Record<string, string>}} props */
export function Explain({ query }) {
  const [answer, setAnswer] = useState(/** @type {Json | null} */ (null));
  const asking = useAction();
  const ask = (/** @type {Record<string, string>} */ { as, action, resource, tool, groups, args, origin, originGroups, via }) => asking.run(async () => {
    setAnswer(null);
    const parsed = args && parseField({ name: "Arguments", text: args });
    setAnswer(await call("policies/explain", {
      as, action, resource, tool, groups: names(groups), arguments: parsed, on_behalf_of: origin, on_behalf_of_groups: names(originGroups), via: names(via),
    }));
  });
  useEffect(() => void (query.as && ask(query)), []);
  return card("Explain a decision", html`<form class="stack" onSubmit=${submitted(ask)}>
    <div class="fields">
      ${field("Caller", html`<input name="as" required placeholder="user:NAME or agent:NAME" defaultValue=${query.as} />`)}
      ${field("Action", html`<input name="action" required list="actions" defaultValue=${query.action ?? "invoke"} />`)}
      ${field("Resource", html`<input name="resource" placeholder="an agent, account or model" defaultValue=${query.resource} />`)}
    </div>
    <div class="fields">
      ${field("Groups", html`<input name="groups" placeholder="optional, separated by commas" />`)}
      ${field("Tool", html`<input name="tool" placeholder="optional" defaultValue=${query.tool} />`)}
      ${field("Arguments", html`<input name="args" placeholder="optional JSON" />`)}
    </div>
    <div class="fields">
      ${field("On behalf of", html`<input name="origin" placeholder="optional: the original caller" defaultValue=${query.origin} />`)}
      ${field("Member of", html`<input name="originGroups" placeholder="optional: the original caller's groups" />`)}
      ${field("Via", html`<input name="via" placeholder="optional: the agents in between" defaultValue=${query.via} />`)}
    </div>
    <datalist id="actions">${ACTIONS.map((name) => html`<option value=${name} />`)}</datalist>
    <div class="row"><button class="primary" disabled=${asking.isBusy}>Explain</button>
      <span class="dim">Uses the policies in force now. Audit events have no groups or arguments, so add those yourself.</span></div>
    ${notice(RULES.has(query.rule) && `No policy refused the event that you came from: ${RULES.get(query.rule)}. The verdict below is only that of the policies.`, "warn")}
    ${notice(asking.error)}${answer && verdict(answer)}
    ${answer?.allowed && notice(query.denied && `The event that you came from was denied (${query.denied}). The policies have changed since, or the cause is another: a budget, a reflex, or the request's details.`, "warn")}
  </form>`);
}
