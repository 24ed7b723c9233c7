// Searches the audit trail.
import { html } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { displayAccount, displayName, escapeInvisible } from "./display.js";
import { rangeDays } from "./range.js";
import { Request } from "./request.js";
import { badge, card, diffView, link, loaded, notice, submitted, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

const CALLS = "INVOKE,INFER,ROUTE";

/** @param {{query: Record<string, string>, member?: Json}} props */
export const Audit = ({ query, member }) => (query.event ? html`<${Request} query=${{ id: query.event }} member=${member} />` : html`<${Search} query=${{ ...rangeDays(), ...query }} />`);

/** @param {{query: Record<string, string>}} props */
function Search({ query }) {
  const { all, ...filter } = query;
  const found = useApi(`audit/events?${new URLSearchParams({ ...(all || filter.trace ? {} : { action: CALLS }), ...filter })}`);
  const search = submitted((fields) => {
    location.assign(link("audit", fields));
    found.reload();
  });
  return html`
    <form class="row" key=${JSON.stringify(query)} onSubmit=${search}>
      ${["caller", "target", "task", "trace"].map((name) => html`<input name=${name} size="10" aria-label=${name} placeholder=${name} defaultValue=${query[name]} />`)}
      <select name="outcome" aria-label="outcome">
        ${["", "allowed", "denied", "failed"].map((name) => html`<option value=${name} selected=${name === query.outcome}>${name || "any outcome"}</option>`)}
      </select>
      ${["start", "end"].map((name) => html`<label>${name} <input type="date" name=${name} defaultValue=${query[name]} /></label>`)}
      <label><input type="checkbox" name="all" defaultChecked=${Boolean(all)} /> not only calls</label>
      <button class="primary">Search</button>
    </form>
    ${loaded(found, ({ events, complete }) => html`
      ${notice(!complete && "Older events were not searched in time. Use `kgents audit search`.", "warn")}
      ${list(events, Boolean(filter.trace))}`)}`;
}

/** @param {Json} reflex */
const reflexMatch = ({ name, mode, actions = [], categories = [] }) => `${name}${mode === "audit" ? " (audit)" : ""}: ${[...actions, ...categories].join(" ")}`;

/** Marks a name that rests only on a sidecar's word. @param {Json} metadata */
const unverified = ({ callerUnverified, chain }) => callerUnverified ? " (unverified)" : chain?.unverifiedOrigin === undefined ? "" : " (for an unverified caller)";

/** Names the caller for whom an agent called. @param {Json} metadata */
const served = ({ callerUnverified, chain }) => (chain?.onBehalfOf && !callerUnverified ? ` for ${displayName(chain.onBehalfOf.name)}` : "");

/** Every decision is stored as APPROVE. This follows `Action::shown_type` in `host/base/audit/src/event.rs`. @param {Json} action */
function shownType({ type, method, operation }) {
  if (type === "APPROVE" && method === "DenyApproval") return operation === "cancelled" ? "CANCEL_APPROVAL" : "DENY_APPROVAL";
  return type === "APPROVE" && method === "RejectProposal" ? "REJECT_PROPOSAL" : type;
}

/** Of a held call, only the wait was allowed. @param {Json} spec */
const outcome = ({ action, decision }) => (action.type === "HOLD_CALL" && decision.outcome === "ALLOWED" ? "held" : decision.outcome.toLowerCase());

/** A proposal's id and its new phase. @param {Json} action */
const phase = ({ type, operation = "" }) => (type === "PROPOSAL" ? escapeInvisible(operation) : "");

/** @param {Json[]} events @param {boolean} withDetails */
function list(events, withDetails) {
  const rows = [...events].reverse().map(({ spec, metadata }) => [
    utc(spec.timestamp), displayName(spec.agent.name) + served(metadata) + unverified(metadata), shownType(spec.action), displayAccount(spec.action.target),
    escapeInvisible(spec.action.tool ?? spec.action.prompt ?? spec.action.resource ?? spec.action.skill ?? ""), spec.routing?.method,
    html`${badge(outcome(spec))} <span class="dim">${spec.decision.reason ?? phase(spec.action)}</span>${spec.action.input_hash === "generated" && html` <span class="badge dim">generated</span>`}`,
    spec.decision.policy,
    escapeInvisible((spec.processing?.reflexes ?? []).map(reflexMatch).join("; ")),
    spec.trace?.trace_id && html`<a href=${link("audit", { trace: spec.trace.trace_id })}><code>${spec.trace.trace_id.slice(0, 8)}…</code></a>`,
    html`<a href=${link("request", { id: metadata.name })}>Explain</a>`,
  ]);
  return card(`Latest events: ${events.length}`,
    table(["UTC", "Caller", "Action", "Target", "Tool", "Routed by", "Outcome", "Policy", "Reflexes", "Trace", "Request"], rows, "No event matches.",
      undefined, events.map(({ metadata }) => metadata.name).reverse()),
    [...events].reverse().filter(({ spec }) => spec.action.diff).map(({ spec: { timestamp, action } }) => html`<details>
      <summary>${utc(timestamp)} ${escapeInvisible(`${[action.target, action.tool].filter(Boolean).join("/")}: ${action.operation}`)}</summary>${diffView(action.diff)}
    </details>`),
    withDetails && html`<details><summary>JSON</summary><pre>${JSON.stringify(events, null, 2)}</pre></details>`);
}
