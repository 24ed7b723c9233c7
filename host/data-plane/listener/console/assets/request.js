// Shows the request that an audit event is part of, as a tree of calls.
import { html } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { escapeInvisible } from "./display.js";
import { badge, card, facts, loaded, notice, number, table } from "./widgets.js";

/** @import { View } from "./vendor/preact.js" */
/** @import { Json } from "./api.js" */

/** @param {{event: string}} props */
export function RequestTree({ event }) {
  const found = useApi(`audit/events/${encodeURIComponent(event)}/tree`);
  return loaded(found, (tree) => html`
    ${notice(tree.stopped && "This request has been stopped.", "warn")}
    ${notice(tree.truncated && "Some calls are left out: the search reached its limit of size or time.", "warn")}
    ${tree.missing.map((/** @type {Json} */ { cluster, error }) => notice(`The calls in ${cluster} cannot be read: ${error}`, "warn"))}
    ${card("Request", facts([
      ["First event", html`<code>${escapeInvisible(tree.request)}</code>`],
      ["Calls", `${number(tree.callCount)}, ${number(tree.deniedCount)} denied`],
      ["Time", `${number(tree.durationMs)} ms`],
      ["Tokens", `${number(tree.tokens)} of models, ${number(tree.agentTokens)} reported by agents`],
      ["Cost", String(tree.cost)],
    ]))}
    ${card("Calls", table(["Call", "Kind", "Outcome", "Time", "Tokens", "Cost", "Cluster", "Event"], rows(tree.calls, 0), "No call is recorded."))}`);
}

/** @param {Json[]} calls @param {number} depth @returns {View[][]} */
function rows(calls, depth) {
  return calls.flatMap((call) => [[
    html`<span style=${{ paddingLeft: `${depth}em` }}>${depth > 0 && "↳ "}${escapeInvisible(`${call.caller} → ${call.target}${call.tool ? `/${call.tool}` : ""}`)}</span>`,
    call.kind,
    html`${badge(call.outcome.toLowerCase())} <span class="dim">${escapeInvisible([call.reason, call.policy].filter(Boolean).join(" by "))}</span>`,
    call.durationMs === null ? "" : `${number(call.durationMs)} ms`,
    call.tokens ? number(call.tokens) : "",
    call.cost ? String(call.cost) : "",
    escapeInvisible(call.cluster ?? ""),
    html`<code>${escapeInvisible(call.event)}</code>`,
  ], ...rows(call.calls, depth + 1)]);
}
