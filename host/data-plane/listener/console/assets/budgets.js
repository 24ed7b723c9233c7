// The budgets that the viewer may read, the fullest first, each with its window and forecast, and their model calls.
import { html } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { displayAccount, displayName, escapeInvisible } from "./display.js";
import { linkHere, localTime, setFilter } from "./range.js";
import { badge, bar, card, compact, link, loaded, money, number, table } from "./widgets.js";

/** @import { Json } from "./api.js" */

const [FULLEST_MAX, PAGE_ROWS] = [6, 25];
const WEEK_MS = 7 * 86_400_000;
/** The share at which the mesh raises an alert. */
const NEARLY_USED = 0.8;
const NAMES = { caller: "Caller", model: "Model", provider: "Provider" };
const COUNTS = { calls: "Calls", failed_calls: "Failed", input_tokens: "Input", cached_input_tokens: "Cached input", output_tokens: "Output", estimated_tokens: "Estimated" };

/** A weekday and time in the coming days, or else a date. @param {number} ms */
const when = (ms) => new Date(ms).toLocaleString("en-GB", ms - Date.now() < WEEK_MS * 0.85 ? { weekday: "short", hour: "2-digit", minute: "2-digit" } : { day: "numeric", month: "short" });

/** @param {Json} budget @param {string} currency */
function row(budget, currency) {
  const { account, forecast, window_start_ms: start, cost_limit: costLimit } = budget;
  const used = budget.used_share;
  const state = used >= 1 ? "used up" : forecast?.exhausted_at_ms ? "running out" : used >= NEARLY_USED ? "nearly used" : "active";
  const amounts = [
    costLimit === null ? budget.cost_used > 0 && money(budget.cost_used, currency) : `${money(budget.cost_used, currency)} of ${money(costLimit, currency)}`,
    `${compact(budget.used)}${Number.isSafeInteger(budget.limit) ? ` of ${compact(budget.limit)}` : ""} tokens`,
    budget.reserved > 0 && `${compact(budget.reserved)} reserved`,
  ];
  const remarks = [budget.parent && `in ${budget.parent}`, budget.is_default && "default", budget.warn_only && "warns only"];
  return [
    html`<a class="name" href=${link("budgets", { filter: account, account })}>${displayAccount(account)}</a> <span class="dim">${remarks.filter(Boolean).join(", ")}</span>`,
    badge(state),
    html`${amounts.filter(Boolean).join(" · ")}${bar([[used, used >= 1 ? "bad" : state === "active" ? "accent" : "warn"]])}`,
    start ? html`<span class="nowrap">${budget.window}</span><div class="dim nowrap">from ${localTime(start)}</div>` : "never resets",
    html`<div class="nowrap">${forecast ? `${costLimit === null || !forecast.cost ? `${compact(forecast.tokens)} tokens` : money(forecast.cost, currency)} by ${when(forecast.at_ms)}` : "–"}</div>
      ${used < 1 && forecast?.exhausted_at_ms && html`<div class="warn nowrap">runs out ${when(forecast.exhausted_at_ms)}</div>`}`,
  ];
}

/** @param {Json[]} budgets */
const fullestFirst = (budgets) => [...budgets].sort((a, b) => b.used_share - a.used_share);

/** @param {Json[]} budgets @param {string} currency @param {string} whenEmpty */
const budgetTable = (budgets, currency, whenEmpty) => table(["Account", "State", "Used", "Window", "Forecast"], budgets.map((budget) => row(budget, currency)), whenEmpty, "budgets");

export function FullestBudgets() {
  return loaded(useApi("budgets", 15_000), ({ budgets, currency }) => budgets.length > 0 && card("Budgets, each in its own window",
    budgetTable(fullestFirst(budgets).slice(0, FULLEST_MAX), currency, ""),
    budgets.length > FULLEST_MAX && html`<p><a href=${link("budgets")}>Show more</a></p>`));
}

/** A table row with the sums of model calls. @param {Json[]} rows @param {string[]} names the fields that they share @param {string} currency */
function sums(rows, names, currency) {
  const sum = (/** @type {(row: Json) => number} */ of) => rows.reduce((total, one) => total + of(one), 0);
  const [cost, streams] = [sum((one) => one.cost), sum((one) => one.streams)];
  const cells = [
    ...names.map((name) => (name === "caller" ? displayName : escapeInvisible)(rows[0][name])),
    ...Object.keys(COUNTS).map((name) => number(sum((one) => one[name]))),
    money(cost, currency),
    streams > 0 ? `${number(Math.round(sum((one) => one.mean_first_token_ms * one.streams) / streams))} ms` : "",
  ];
  return { cost, cells };
}

/** One budget's model calls, the dearest first. @param {{budgets: Json[], query: Record<string, string>, currency: string}} props budgets that have some */
function Breakdown({ budgets, query, currency }) {
  const by = Object.hasOwn(NAMES, query.by) ? query.by : "";
  const shown = budgets.find((budget) => budget.account === query.account) ?? budgets[0];
  const { rows, other_tokens, other_cost } = shown.breakdown;
  const columns = Object.entries(NAMES).filter(([name]) => !by || name === by);
  const names = columns.map(([name]) => name);
  const groups = /** @type {Map<string, Json[]>} */ (new Map());
  for (const one of rows) {
    const key = JSON.stringify(names.map((name) => one[name]));
    groups.set(key, [...(groups.get(key) ?? []), one]);
  }
  const sorted = [...groups.values()].map((group) => sums(group, names, currency)).sort((a, b) => b.cost - a.cost);
  const changes = (/** @type {{target: HTMLSelectElement}} */ { target }) => location.assign(linkHere({ page: query.page, [target.name]: target.value }));
  return card("Model calls", html`
    <div class="row">
      <label>Account <select name="account" value=${shown.account} onChange=${changes}>
        ${budgets.map((budget) => html`<option value=${budget.account}>${displayAccount(budget.account)}</option>`)}
      </select></label>
      <label>Group by <select name="by" value=${by} onChange=${changes}>
        <option value="">Caller, model and provider</option>
        ${Object.entries(NAMES).map(([name, title]) => html`<option value=${name}>${title}</option>`)}
      </select></label>
    </div>
    ${table([...columns.map(([, title]) => title), ...Object.values(COUNTS), "Cost", "First token (mean)"], sorted.map(({ cells }) => cells), "")}
    ${(other_tokens > 0 || other_cost > 0) && html`<p class="dim">Other usage, such as calls of agents: ${number(other_tokens)} tokens, ${money(other_cost, currency)}</p>`}`);
}

/** @param {{query: Record<string, string>}} props */
export function Budgets({ query }) {
  const filter = query.filter ?? "";
  return loaded(useApi("budgets", 15_000), ({ budgets, currency, unlisted_users: unlisted }) => {
    if (budgets.length === 0) return card("Budgets", html`<p class="dim">No budget is visible to you. Reading one needs the action <code>balance</code> on its account.</p>`);
    const matching = fullestFirst(budgets).filter(({ account, parent }) => `${account} ${displayAccount(account)} ${parent ?? ""}`.toLowerCase().includes(filter.toLowerCase()));
    const pages = Math.ceil(matching.length / PAGE_ROWS);
    const page = Math.max(Math.min(Math.floor(Number(query.page)) || 1, pages), 1);
    const shown = matching.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS);
    const withModels = shown.filter((budget) => budget.breakdown?.rows.length > 0).sort((a, b) => b.cost_used - a.cost_used);
    const consumers = shown.find((budget) => budget.account === query.account)?.top_consumers ?? [];
    return html`<input type="search" aria-label="Filter" placeholder="Filter by account or parent" value=${filter} onInput=${setFilter} />
      ${card(`${number(matching.length)} of ${number(budgets.length)} budgets`, budgetTable(shown, currency, "No budget matches."), pages > 1 && html`<p class="row">
        ${page > 1 && html`<a class="button" href=${linkHere({ page: page - 1 })}>Previous</a>`}<span class="dim">Page ${page} of ${pages}</span>
        ${page < pages && html`<a class="button" href=${linkHere({ page: page + 1 })}>Next</a>`}</p>`)}
      ${unlisted > 0 && html`<p class="dim">${number(unlisted)} more users have used less of their default budgets. <code>kgents budget show users/NAME</code> shows one.</p>`}
      ${consumers.length > 0 && card(`Top consumers of ${displayAccount(query.account)}`,
        table(["Caller", "Tokens"], consumers.map((/** @type {[string, number]} */ [name, tokens]) => [displayName(name), number(tokens)]), ""))}
      ${withModels.length > 0 && html`<${Breakdown} budgets=${withModels} query=${query} currency=${currency} />`}`;
  });
}
