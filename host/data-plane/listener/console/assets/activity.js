// The figures of some calls over the time range, and the pages of a caller, user, group or model.
import { html } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { COLORS, Chart, sparkline } from "./chart.js";
import { escapeInvisible } from "./display.js";
import { rangeQuery, setRange } from "./range.js";
import { RecentCalls } from "./requests.js";
import { card, compact, dataNotices, duration, headline, link, loaded, money, nameLink, notice, number, percent, table } from "./widgets.js";

/** @import { View } from "./vendor/preact.js" */
/** @import { Json } from "./api.js" */
/** @import { Params } from "./range.js" */

const REFRESH_MS = 15_000;
const ROWS_MAX = 8;
const UNITS = /** @type {[string, number][]} */ ([["day", 86_400_000], ["hour", 3_600_000], ["minute", 60_000]]);

/** @param {Params | null} params */
export const useStats = (params) => useApi(params && `stats?${rangeQuery(params)}`, REFRESH_MS);

/** The length of a step, such as `per hour` or `per 15 minutes`. @param {Json} stats */
export function perStep({ steps_ms: steps, until_ms: until }) {
  const ms = Math.max(...[...steps.slice(1, 4), until].slice(0, 3).map((end, at) => end - steps[at]));
  const [unit, unitMs] = UNITS.find(([, length]) => ms % length === 0) ?? ["second", 1000];
  return ms === unitMs ? `per ${unit}` : `per ${Math.round(ms / unitMs)} ${unit}s`;
}

/** The mean rate, in the shortest unit that has a call. @param {Json} stats */
function rate({ total, since_ms: since, until_ms: until }) {
  const [unit, ms] = UNITS.filter(([, length]) => total.calls * length >= until - since).at(-1) ?? UNITS[0];
  return `${compact((total.calls * ms) / (until - since))} per ${unit}`;
}

/** @param {Json} figures */
export const tokensOf = (figures) => figures.model_tokens + figures.agent_tokens;

/** @param {number | null} share */
export const success = (share) => (share === null ? "–" : html`<span class=${share < 0.9 ? "bad" : share < 0.99 ? "warn" : ""}>${percent(share)}</span>`);

/** Calls, success rate, latency and spending, each with its chart. @param {Json} stats @param {Json} [spent] figures with a series, if other calls have the cost */
export function charts(stats, spent = { ...stats.total, series: stats.series }) {
  const { total, series, currency, steps_ms: times } = stats;
  if (total.calls === 0) return card("Calls", html`<p class="dim">No calls in this time range.</p>`);
  /** @param {string} label @param {string} kind @param {(value: number) => string} format @param {...[string, string, unknown[]]} lines */
  const chart = (label, kind, format, ...lines) => html`<${Chart} label=${label} kind=${kind} format=${format} times=${times} onSelect=${setRange}
    series=${lines.map(([name, color, values]) => ({ label: name, color, values }))} />`;
  const succeeded = /** @type {number[]} */ (series.calls).map((calls, step) => calls - series.failures[step] - series.denials[step]);
  const shares = succeeded.map((calls, step) => (calls + series.failures[step] > 0 ? calls / (calls + series.failures[step]) : null));
  const per = perStep(stats);
  return html`<div class="grid two">
    ${card("Calls", headline(number(total.calls), rate(stats)),
      chart(`Calls ${per}`, "counts", compact, ["Succeeded", COLORS.teal, succeeded], ["Denied", COLORS.amber, series.denials], ["Failed", COLORS.red, series.failures]))}
    ${card("Success rate", headline(percent(total.success_rate), `${number(total.failures)} failed, ${number(total.denials)} denied`),
      chart("Of the calls that were not denied", "shares", (share) => percent(share).replace(".0", ""), ["Succeeded", COLORS.teal, shares]))}
    ${card("Latency", headline(duration(total.p95_ms), total.p95_ms === null ? "" : `p95; p50 ${duration(total.p50_ms)}, p99 ${duration(total.p99_ms)}`),
      chart("Until the end of a call", "lines", duration, ["p95", COLORS.violet, series.p95_ms], ["p50", COLORS.blue, series.p50_ms]))}
    ${spent.cost > 0
      ? card("Spending", headline(money(spent.cost, currency), `${compact(spent.model_tokens)} model tokens`),
        chart(`Cost ${per}`, "bars", (cost) => money(cost, currency), ["Model calls", COLORS.blue, spent.series.cost]))
      : tokensOf(total) > 0 && card("Spending", headline(compact(tokensOf(total)), "tokens"),
        chart(`Tokens ${per}`, "counts", compact, ["Of models", COLORS.blue, series.model_tokens], ["Reported by agents", COLORS.violet, series.agent_tokens]))}
  </div>`;
}

/** @param {Json} row */
const rowKey = (row) => JSON.stringify([row.model, row.agent, row.caller_id, row.user_id, row.group, row.tool]);

/** The name of a row of `/v1/stats`, as a link. @param {Json} row */
function rowName(row) {
  const kind = ["model", "agent", "caller", "user", "group"].find((name) => row[name] !== undefined) ?? "tool";
  const tool = row.tool && html` <span class="dim">${escapeInvisible(row.tool)}</span>`;
  return kind === "tool" ? escapeInvisible(row.tool) : html`${nameLink(kind, row[kind], row[`${kind}_id`])}${tool}`;
}

/** @type {Record<string, (row: Json, stats: Json) => View>} */
const CELLS = {
  Calls: (row) => number(row.calls),
  Failed: (row) => number(row.failures),
  When: (row) => sparkline(row.series.failures, "bad"),
  Success: (row) => success(row.success_rate),
  p95: (row) => (row.p95_ms === null ? "–" : duration(row.p95_ms)),
  Tokens: (row) => compact(row.model_tokens || row.agent_tokens),
  Cost: (row, { currency }) => money(row.cost, currency),
  Trend: (row) => sparkline(row.cost > 0 ? row.series.cost : row.model_tokens > 0 ? row.series.model_tokens : row.series.agent_tokens, "accent"),
};

/**
 * The first rows of a grouping. Without rows it shows nothing, and without a cost no column for it.
 * @param {{title: string, columns: string[], params: Params, keep?: (row: Json) => boolean, more?: string, children?: View}} props `columns` are a heading and keys of `CELLS`
 */
export function Ranking({ title, columns, params, keep = () => true, more, children }) {
  const response = useStats({ limit: ROWS_MAX, series: columns.includes("When") || columns.includes("Trend"), ...params });
  const rows = /** @type {Json[]} */ (response.data?.rows ?? []).filter(keep);
  if (rows.length === 0 && !response.error) return null;
  const shown = columns.filter((name) => name !== "Cost" || rows.some((row) => row.cost > 0));
  return card(title, loaded(response, (stats) => html`
    ${table(shown, rows.map((row) => [rowName(row), ...shown.slice(1).map((name) => CELLS[name](row, stats))]), "", "figures", rows.map(rowKey))}
    ${stats.unlisted_rows > 0 && keep(stats.rows.at(-1)) && html`<p class="dim">${more ? html`<a href=${more}>Show more</a>` : `And ${number(stats.unlisted_rows)} more.`}</p>`}`), children);
}

/** @param {Json} row */
export const hasSpent = (row) => row.cost > 0 || tokensOf(row) > 0;

/** The charts, callers, targets and failures of one name. @param {{kind: string, name: string, id?: string}} props */
export function Activity({ kind, name, id }) {
  const filter = { [kind]: id ?? name };
  const response = useStats(filter);
  /** @param {string} title @param {string} heading @param {Params} params @param {(row: Json) => boolean} [keep] */
  const ranking = (title, heading, params, keep) => html`<${Ranking} title=${title} params=${params} keep=${keep} columns=${[heading, "Calls", "Success", "p95", "Cost"]} />`;
  // A user can have an agent's name.
  const isByAgent = (/** @type {Json} */ row) => row.caller_id?.includes("/agents/");
  // An agent's cost is that of the model calls that it makes.
  const spent = useStats(kind === "agent" ? { caller: name, by: "caller", series: true } : null).data?.rows.find(isByAgent);
  return loaded(response, (stats) => html`
    ${dataNotices(stats)}${charts(stats, spent)}
    ${stats.total.failures > 0 && card("Recent failures", html`<${RecentCalls} filter=${{ ...filter, outcome: "failed" }} limit=${5} />`)}
    <div class="grid two top">
      ${["agent", "model"].includes(kind) && ranking("Callers", "Caller", { ...filter, by: "caller" })}
      ${kind === "agent" && ranking("Its tools", "Tool", { ...filter, by: "tool" })}
      ${kind === "agent" && ranking("Agents that it calls", "Agent", { caller: name, by: "caller,agent,tool" }, (row) => isByAgent(row) && row.agent)}
      ${kind === "agent" && ranking("Models that it calls", "Model", { caller: name, by: "caller,model" }, (row) => isByAgent(row) && row.model)}
      ${["model", "group"].includes(kind) && ranking("Users", "User", { ...filter, by: "user", sort: stats.total.cost > 0 && "cost" })}
      ${!["agent", "model"].includes(kind) && [ranking("Agents and tools", "Agent", { ...filter, by: "agent,tool" }, (row) => row.agent), ranking("Models", "Model", { ...filter, by: "model" })]}
    </div>`);
}

const SCOPES = /** @type {Record<string, string>} */ ({
  caller: "The calls that this caller made itself.",
  user: "All calls of the requests that this user began, including those that agents made.",
  group: "All calls of the requests that this team's members began.",
  model: "All calls of this model.",
});

/** @param {{kind: string, query: Record<string, string>}} props */
export function Subject({ kind, query: { name, id } }) {
  if (!name) return notice(`This address names no ${kind}. Choose one on the page Spending or Map.`);
  return html`<div class="row"><span class="grow dim">${SCOPES[kind]}</span>
      ${kind === "caller" && html`<a class="button" href=${link("user", { name, id })}>With the calls of agents</a>`}
      <a class="button" href=${link("requests", { [kind]: id ?? name })}>Requests</a></div>
    <${Activity} kind=${kind} name=${name} id=${id} />`;
}
