// Asks the policies about a request without making it, and says which policy decides.
import { html, useEffect, useState } from "./vendor/preact.js";
import { call, useAction } from "./api.js";
import { escapeInvisible } from "./display.js";
import { parseField } from "./schema-form.js";
import { badge, card, facts, field, link, notice, shortName, submitted } from "./widgets.js";

/** @import { Json } from "./api.js" */

const ACTIONS = ["invoke", "list", "route", "ask", "infer", "register", "remove", "observe", "audit", "explain", "propose", "approve", "balance", "act-alone", "stop-request"];

/** @param {Json} answer */
function reason({ allowed, approval, policy, checked, refusal, action, conditional_permits: permits }) {
  if (allowed) return approval === undefined ? `The policy \`${policy}\` permits it.` : `The policy \`${policy}\` holds it for approval: ${approval}`;
  if (policy === "invalid-call") return `The call is invalid: ${refusal}`;
  if (policy === "policy-error") return "A policy failed to evaluate, which denies the request. The mesh's log has the error.";
  if (policy !== "default-deny") return `The policy \`${policy}\` forbids it.`;
  if (permits) return `The policy \`${permits.join("` or `")}\` gives access only under a condition, and does not cover this request. A further permit would lift that condition.`;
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
      <span class="dim">Uses the policies in force now. For a call that has happened, see <a href=${link("why")}>Why</a>.</span></div>
    ${notice(asking.error)}${answer && verdict(answer)}
  </form>`);
}
