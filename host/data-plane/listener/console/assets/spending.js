// Spending over the time range by team, user and model, and the fullest budgets.
import { html } from "./vendor/preact.js";
import { Ranking, hasSpent, perStep, tokensOf, useStats } from "./activity.js";
import { FullestBudgets } from "./budgets.js";
import { COLORS, Chart } from "./chart.js";
import { displayName, escapeInvisible } from "./display.js";
import { linkHere, setRange } from "./range.js";
import { card, compact, dataNotices, headline, loaded, money } from "./widgets.js";

/** @import { Json } from "./api.js" */

const STACK_COLORS = [COLORS.teal, COLORS.blue, COLORS.violet, COLORS.amber, COLORS.pink];
const HEADINGS = { group: "Team", user: "User", model: "Model" };
const [ROWS_FEW, ROWS_MANY] = [8, 500];

/** @param {{query: Record<string, string>}} props */
export function Spending({ query }) {
  const response = useStats({});
  return html`${loaded(response, (stats) => {
    const sort = stats.total.cost > 0 ? "cost" : "tokens";
    if (!hasSpent(stats.total)) return [dataNotices(stats), card("Spending", html`<p class="dim">No tokens were used in this time range.</p>`)];
    return html`${dataNotices(stats)}
      <${OverTime} stats=${stats} sort=${sort} by=${query.by === "model" ? "model" : "user"} />
      <div class="grid top">${Object.entries(HEADINGS).map(([by, heading]) => html`<${Ranking} title="By ${heading.toLowerCase()}" keep=${hasSpent}
        columns=${[heading, "Tokens", "Cost"]} params=${{ by, sort, limit: query.all === by ? ROWS_MANY : ROWS_FEW }}
        more=${query.all !== by && linkHere({ all: by })} />`)}</div>
      <p class="dim">A request counts for the user who began it, and for each of her teams.</p>`;
  })}
  <${FullestBudgets} />`;
}

/** The spending of each step, stacked by the largest spenders. @param {{stats: Json, sort: string, by: string}} props */
function OverTime({ stats: { total, currency }, sort, by }) {
  const response = useStats({ by, sort, limit: STACK_COLORS.length, series: true });
  /** @param {Json} series @returns {number[]} */
  const amounts = (series) => (sort === "cost" ? series.cost : series.model_tokens.map((/** @type {number} */ tokens, /** @type {number} */ step) => tokens + series.agent_tokens[step]));
  const tokens = `${compact(total.model_tokens)} model tokens, ${compact(total.agent_tokens)} reported by agents`;
  return card("Spending", html`<div class="row">
      <div class="grow">${headline(sort === "cost" ? money(total.cost, currency) : compact(tokensOf(total)), tokens)}</div>
      <div class="segments" role="group" aria-label="Stack">${["user", "model"].map((name) => html`<a href=${linkHere({ by: name })} aria-current=${name === by}>By ${name}</a>`)}</div>
    </div>`, loaded(response, (stats) => {
    const rows = /** @type {Json[]} */ (stats.rows).filter(hasSpent);
    const series = rows.map((row, at) => ({ label: (by === "user" ? displayName : escapeInvisible)(row[by]), color: STACK_COLORS[at], values: amounts(row.series) }));
    const rest = amounts(stats.series).map((all, step) => Math.max(series.reduce((left, { values }) => left - values[step], all), 0));
    if (rest.some((amount) => amount > 1e-7)) series.push({ label: "Others", color: COLORS.grey, values: rest });
    return html`<div class="tall"><${Chart} label="${sort === "cost" ? "Cost" : "Tokens"} ${perStep(stats)}" kind="bars" times=${stats.steps_ms} series=${series}
      format=${sort === "cost" ? (/** @type {number} */ cost) => money(cost, currency) : compact} onSelect=${setRange} /></div>`;
  }));
}
