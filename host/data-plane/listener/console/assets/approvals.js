// Lists held calls and tool changes, and shows one for review.
import { html } from "./vendor/preact.js";
import { call, sourceOf, useAction, useApi } from "./api.js";
import { displayName, escapeInvisible, indentedMember } from "./display.js";
import { badge, card, diffView, facts, link, loaded, notice, submitted, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

/** @param {{query: Record<string, string>}} props */
export function Approvals({ query }) {
  const path = query.id ? `approvals/${encodeURIComponent(query.id)}` : `approvals${query.all ? "" : "?status=pending"}`;
  const response = useApi(path, 2000);
  return loaded(response, (data) => (query.id
    ? html`<${Review} key=${path} approval=${data} path=${path} reload=${response.reload} />`
    : list(data.approvals, Boolean(query.all))));
}

/** @param {Json} approval */
const subject = ({ agent, tool }) => escapeInvisible(tool ? `${agent}/${tool}` : agent);

/** @param {Json[]} approvals @param {boolean} isAll */
function list(approvals, isAll) {
  const rows = approvals.map((one) => [
    html`<a href=${link("approvals", { id: one.id })}>${subject(one)}</a>`, one.kind, badge(one.status),
    one.chain ? `${displayName(one.caller)} for ${displayName(one.chain.onBehalfOf)}` : displayName(one.caller ?? ""), utc(one.createdMs), escapeInvisible(one.reason),
  ]);
  return card(`${isAll ? "All" : "Pending"} approvals: ${rows.length}`,
    table(["Target", "Kind", "Status", "Caller", "UTC", "Reason"], rows, "None is visible to you.", undefined, approvals.map((one) => one.id)),
    html`<p><a href=${link("approvals", isAll ? {} : { all: "on" })}>${isAll ? "Show only pending" : "Show all"}</a></p>`);
}

/** @param {{approval: Json, path: string, reload: () => void}} props */
function Review({ approval, path, reload }) {
  const action = useAction();
  const decide = submitted(({ verb, comment }) => action.run(() => call(`${path}/${verb}`, { comment }).then(reload)));
  const fields = Object.entries({
    ID: approval.id, Caller: approval.caller && displayName(approval.caller), "On behalf of": approval.chain && displayName(approval.chain.onBehalfOf),
    Via: approval.chain?.via.map(displayName).join(", "), Request: approval.chain?.request,
    Policy: approval.policy, Reason: approval.reason, "Created (UTC)": utc(approval.createdMs),
    "Expires (UTC)": approval.expiresMs && utc(approval.expiresMs), "Decided by": approval.decidedBy && displayName(approval.decidedBy), Comment: approval.comment,
  }).filter(([, value]) => value);
  return card(subject(approval),
    html`<p>${badge(approval.status)}</p>`,
    facts(fields.map(([name, value]) => [name, escapeInvisible(value)])),
    "arguments" in approval && html`<pre class="whole" aria-label="Arguments">${indentedMember(sourceOf(approval), "arguments")}</pre>`,
    approval.diff && diffView(approval.diff),
    notice(action.error),
    // The disabled first button keeps Enter in the comment from deciding.
    approval.status === "pending" && html`<form class="row" onSubmit=${decide}>
      <button disabled hidden />
      <input class="grow" name="comment" aria-label="Comment" placeholder="Comment" maxlength="1000" />
      <button class="primary" name="verb" value="approve" disabled=${action.isBusy}>Approve</button>
      <button name="verb" value="deny" disabled=${action.isBusy}>Deny</button>
    </form>`);
}
