// Lists the calls of agents, tools and models: live, filtered and in pages.
import { html, useRef } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { escapeInvisible } from "./display.js";
import { linkHere, rangeQuery } from "./range.js";
import { badge, dataNotices, duration, field, link, loaded, money, nameLink, number, submitted } from "./widgets.js";

/** @import { Json } from "./api.js" */

const NAMES = ["user", "group", "caller", "agent", "tool", "model"];
const [LIVE_MS, RECENT_MS] = [3000, 15_000];
const TIME = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", hour: "2-digit", minute: "2-digit", second: "2-digit" });

/** @param {{query: Record<string, string>}} props */
export function Requests({ query }) {
  const filter = Object.fromEntries([...NAMES, "outcome"].map((name) => [name, query[name]]));
  // A match may be anywhere in its request, and a user's calls include those that agents made for her.
  const needsAll = Object.values(filter).some(Boolean);
  const showsAll = needsAll || Boolean(query.all);
  const path = `calls?${rangeQuery({ ...filter, first_only: !showsAll, before: query.before })}`;
  const found = useApi(path, query.before ? undefined : LIVE_MS);
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  const shown = useRef({ path, data: found.data });
  // New rows would move a link from under the pointer, and push the focused one off the page.
  const isHeld = list.current?.querySelector(matchMedia("(hover: hover)").matches ? "tr:hover, a:focus" : "a:focus");
  if (!isHeld || shown.current.path !== path || !shown.current.data) shown.current = { path, data: found.data };
  return html`
    <form class="row call-filters" key=${JSON.stringify([filter, query.all])} onSubmit=${submitted((fields) => location.assign(link("requests", fields)))}>
      ${NAMES.map((name) => field(name, html`<input name=${name} defaultValue=${query[name]} />`))}
      <select name="outcome" aria-label="outcome">
        ${["", "allowed", "denied", "failed"].map((name) => html`<option value=${name} selected=${name === query.outcome}>${name || "any outcome"}</option>`)}
      </select>
      <label><input type="checkbox" name="all" defaultChecked=${showsAll} disabled=${needsAll} /> inner calls</label>
      <button class="primary">Filter</button>
      ${needsAll && html`<a href=${link("requests")}>Clear</a>`}
    </form>
    ${loaded({ ...found, data: shown.current.data }, (page) => html`
      ${dataNotices(page)}
      <section class="card" aria-label="Calls" ref=${list}>
        <div class="row">
          <h2 class="grow">${showsAll ? "All calls, also those that agents made for a request" : "The first call of each request"}</h2>
          ${!query.before && html`<span class="badge ${isHeld ? "dim" : "good"}">${isHeld ? "paused while you are in the list" : "live"}</span>`}
        </div>
        ${callTable(page, page.older ? "No match so far. Older calls have not been searched yet." : "No call in this time range matches.", true)}
      </section>
      <div class="row">
        ${query.before && html`<a class="button" href=${linkHere({})}>Newest</a>`}
        ${page.older !== null && html`<a class="button" href=${linkHere({ before: String(page.older) })} onClick=${() => scrollTo(0, 0)}>Older</a>`}
      </div>`)}`;
}

/** The latest calls that match `filter`, which has parameters of `/v1/calls`. @param {{filter: Record<string, string>, limit?: number}} props */
export function RecentCalls({ filter, limit = 5 }) {
  return loaded(useApi(`calls?${rangeQuery({ ...filter, limit })}`, RECENT_MS), (page) => html`
    ${callTable(page, page.older ? "None among the latest calls." : "None in this time range.", false)}
    ${page.older !== null && html`<a href=${link("requests", { all: "on", ...filter })}>Show more</a>`}`);
}

/** @param {Json} page @param {string} whenEmpty @param {boolean} withFigures */
function callTable({ calls, currency }, whenEmpty, withFigures) {
  if (calls.length === 0) return html`<p class="dim">${whenEmpty}</p>`;
  return html`<table class="calls">
    <thead><tr>
      ${["Time", "Caller", "Target", "Outcome"].map((name) => html`<th scope="col">${name}</th>`)}
      ${withFigures && ["Latency", "Tokens", "Cost"].map((name) => html`<th scope="col" class="amount">${name}</th>`)}
    </tr></thead>
    <tbody>${calls.map((/** @type {Json} */ call) => html`<tr key=${call.event}>
      <td class="nowrap"><a href=${link("request", { id: call.event })} title="Show the request">${TIME.format(call.start_ms)}</a>
        ${call.generated && html` <span class="badge dim" title="The demo made up this call">generated</span>`}</td>
      <td>${nameLink("caller", call.caller, call.caller_id)}
        ${call.user && call.user_id !== call.caller_id && html` <span class="dim">for</span> ${nameLink("user", call.user, call.user_id)}`}</td>
      <td class="target">${call.model ? nameLink("model", call.model) : nameLink("agent", call.agent ?? "(none)")}${call.tool && ` / ${escapeInvisible(call.tool)}`}</td>
      <td>${badge(call.outcome.toLowerCase())} ${call.reason && html`<a class="reason" href=${link("request", { id: call.event })} title="Show why">${call.reason === call.outcome ? "why" : escapeInvisible(call.reason)}</a>`}</td>
      ${withFigures && amounts(call.latency_ms, call, currency)}
    </tr>`)}</tbody>
  </table>`;
}

/** The cells with a call's latency, tokens and cost. @param {number | null} ms @param {Json} call @param {string} currency */
export const amounts = (ms, { tokens, cost }, currency) => html`
  <td class="amount">${ms !== null && duration(ms)}</td>
  <td class="amount tokens">${tokens > 0 && number(tokens)}</td>
  <td class="amount">${cost > 0 && money(cost, currency)}</td>`;
