// Shows one request: the answer of `kgents why`, and a waterfall of its calls.
import { html, useEffect, useState } from "./vendor/preact.js";
import { call as post, useAction, useApi } from "./api.js";
import { displayName, escapeInvisible, escapeLines } from "./display.js";
import { localTime } from "./range.js";
import { amounts } from "./requests.js";
import { Confirm, badge, card, duration, link, loaded, money, nameLink, notice, number, submitted, tone } from "./widgets.js";

/** @import { Json } from "./api.js" */

const RUNNING_MS = 3000;
/** A caller may stop her own request for a day. */
const STOPPABLE_MS = 86_400_000;
const INDENT_LEVELS_MAX = 8;

/** @param {{server?: string, query: Record<string, string>, member?: Json}} props `server` is the path's second segment, an event */
export function Request({ server, query, member }) {
  const id = server ?? query.id ?? "";
  const [isRunning, setRunning] = useState(false);
  const found = useApi(`why?${new URLSearchParams({ id })}`, isRunning ? RUNNING_MS : undefined);
  useEffect(() => setRunning(Boolean(found.data?.waterfall.calls.some((/** @type {Json} */ call) => call.outcome === "RUNNING"))), [found.data]);
  const search = submitted((fields) => {
    location.assign(link("why", fields));
    found.reload();
  });
  return html`
    <form class="row" key=${id} onSubmit=${search}>
      <input name="id" class="grow narrow" aria-label="Event, trace or task" placeholder="event, trace or task; empty for your last failure" defaultValue=${id} />
      <button class="primary">Explain</button>
    </form>
    ${loaded(found, (why) => html`
      ${notice(why.waterfall.stopped && "This request has been stopped.", "warn")}
      ${explanation(why)}
      ${why.event && html`${waterfall(why, member?.currency ?? "")}<${Stop} key=${why.event} why=${why} onStopped=${found.reload} />`}`)}`;
}

/** @param {Json} why */
function explanation({ text, cause }) {
  // The second paragraph draws the calls, which the waterfall does here.
  const [summary, , ...rest] = escapeLines(text).split("\n\n");
  // An indented line is a command, or the words of an agent.
  const blocks = rest.join("\n").match(/(?:^ {2}.*\n?)+|.+/gm) ?? [];
  const sentence = (/** @type {string} */ line) => line.split(/`([^`]+)`/).map((piece, index) => (index % 2 ? html`<code>${piece}</code>` : piece));
  return card("Explanation", html`<div class="explanation ${cause ? "has-cause" : ""}">
    <p><b>${summary}</b></p>
    ${blocks.map((block) => (block.startsWith("  ") ? html`<pre class="whole">${block.replace(/^ {2}/gm, "")}</pre>` : html`<p>${sentence(block)}</p>`))}
  </div>`);
}

/** @param {Json} call */
const rules = ({ policy, routedBy, reflexes }) => escapeInvisible([
  policy && `policy ${policy}`,
  routedBy && `routed by ${routedBy}`,
  ...reflexes.map((/** @type {Json} */ { name, enforced, actions }) => `reflex ${name}${enforced ? "" : " (audit mode)"}: ${actions.join(", ")}`),
].filter(Boolean).join(" · "));

/** @param {Json} call */
const target = ({ target: name }) => (name === "mesh" ? name : nameLink(name.startsWith("model:") ? "model" : "agent", name.replace(/^model:/, "")));

/** @param {Json} why @param {string} currency */
function waterfall({ event, cause, waterfall: { calls, modelTokens, cost } }, currency) {
  const start = Math.min(...calls.map((/** @type {Json} */ call) => call.startMs));
  const length = Math.max(...calls.map((/** @type {Json} */ call) => call.startMs + (call.durationMs ?? 0) - start));
  const share = (/** @type {number} */ ms) => `${(100 * ms) / Math.max(length, 1)}%`;
  const totals = [localTime(start), `${number(calls.length)} ${calls.length === 1 ? "call" : "calls"}`, duration(length), `${number(modelTokens)} model tokens`, money(cost, currency)];
  return card("Waterfall", html`<p class="totals">${totals.join(" · ")}</p><table class="calls waterfall">
    <thead><tr>
      <th scope="col">Call</th><th scope="col">Outcome</th><th scope="col" class="span">0 to ${duration(length)}</th>
      ${["Time", "Tokens", "Cost"].map((name) => html`<th scope="col" class="amount">${name}</th>`)}
    </tr></thead>
    <tbody>${calls.map((/** @type {Json} */ call) => html`<tr key=${call.event} aria-current=${calls.length > 1 && call.event === event}>
      <td class="call"><div style=${{ marginLeft: `${Math.min(call.depth, INDENT_LEVELS_MAX)}em` }}>
        ${call.depth > 0 && "↳ "}${displayName(call.caller)} → ${target(call)}${escapeInvisible(`${call.tool ? ` / ${call.tool}` : ""}${call.cluster ? ` in ${call.cluster}` : ""}`)}
        <small class="dim">${rules(call)}</small>
      </div></td>
      <td>${badge(call.outcome.toLowerCase())} ${call.event === cause?.event && html`<b class="bad nowrap">← the cause</b>`}
        ${call.reason && call.reason !== call.outcome && html`<small><a class="reason" href=${link("request", { id: call.event })} title="Explain this call">${call.reason}</a></small>`}</td>
      <td class="span"><div role="img" aria-label="Began after ${duration(call.startMs - start)}">
        <i class=${tone(call.outcome)} style=${{ marginLeft: share(call.startMs - start), width: share(call.durationMs ?? 0) }} />
      </div></td>
      ${amounts(call.durationMs, call, currency)}
    </tr>`)}</tbody>
  </table>`);
}

/** Tasks can outlive their calls, so a request that has been answered can be stopped too. @param {{why: Json, onStopped: () => void}} props */
function Stop({ why: { event, waterfall: { stopped, calls: [first] } }, onStopped }) {
  const [isAsking, setAsking] = useState(false);
  const stopping = useAction();
  const answer = (/** @type {boolean} */ isConfirmed) => {
    setAsking(false);
    if (isConfirmed) stopping.run(() => post(`requests/${encodeURIComponent(event)}/stop`, {}).then(onStopped));
  };
  if (stopped || first.outcome === "DENIED" || first.target === "mesh" || Date.now() - first.startMs > STOPPABLE_MS) return null;
  return html`<div><button class="bad" disabled=${stopping.isBusy} onClick=${() => setAsking(true)}>Stop the request</button></div>
    ${notice(stopping.error)}
    ${isAsking && html`<${Confirm} question="Stop this request?" verb="Stop" onAnswer=${answer}>
      <p>The mesh ends its open calls, cancels its tasks and refuses its further calls. This cannot be undone.</p>
    <//>`}`;
}
