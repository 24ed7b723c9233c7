// Draws who calls what. A refresh changes the figures, but moves nothing.
import { html, useEffect, useRef, useState } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { displayName, escapeInvisible } from "./display.js";
import { chooseUnfolded, countsOf, pathOf, place, sumUp } from "./map-layout.js";
import { linkHere, rangeQuery } from "./range.js";
import { compact, dataNotices, link, loaded, nameLink, number, percent, table } from "./widgets.js";

/** @import { Json } from "./api.js" */
/** @import { Counts, MapEdge, MapNode } from "./map-layout.js" */

const [REFRESH_MS, ROWS_MAX] = [10_000, 5000];
/** How many callers, or tools of one server, keep their own node: usually, and when they have the focus. */
const [UNFOLDED, UNFOLDED_MAX] = [3, 100];
const HEALTH = [
  { tone: "good", sign: "✓", least: 0.99, legend: "99% or more succeed" },
  { tone: "warn", sign: "!", least: 0.9, legend: "90% or more" },
  { tone: "bad", sign: "✕", least: 0, legend: "below 90%" },
];
const IDLE = { tone: "dim", sign: "–", legend: "no allowed call" };

/** @param {Counts} counts */
const successRate = ({ calls, failures, denials }) => (calls > denials ? 1 - failures / (calls - denials) : null);
/** @param {Counts | undefined} counts */
const health = (counts) => HEALTH.find(({ least }) => ((counts && successRate(counts)) ?? -1) >= least) ?? IDLE;
/** @param {MapNode} node */
const title = ({ name, kind, members }) => (kind === "caller" ? displayName : escapeInvisible)(name) || `${members.has("caller:(other)") ? `${number(members.size - 1)}+` : number(members.size)} ${kind}`;

/** @param {{query: Record<string, string>}} props `query.focus` is a node's key, `callers` or `failing` */
export function MeshMap({ query: { focus = "" } }) {
  const found = useApi(`stats?${rangeQuery({ by: "caller,agent,tool,model", limit: ROWS_MAX })}`, REFRESH_MS);
  const targets = useApi(found.data?.unlisted_rows ? `stats?${rangeQuery({ by: "agent,tool,model", limit: ROWS_MAX })}` : null, REFRESH_MS);
  const [redraws, setRedraws] = useState(0);
  return loaded(found, (stats) => {
    if (stats.unlisted_rows > 0 && !targets.data) return loaded(targets, () => null);
    const rows = [...stats.rows, ...remainders(stats.rows, targets.data?.rows ?? [])];
    const all = [...sumUp(rows).nodes.values()];
    const options = all.filter(({ key, fold }) => !fold || key === focus).sort((a, b) => a.key.localeCompare(b.key));
    const failing = all.filter(({ received }) => ["warn", "bad"].includes(health(received).tone)).map(({ key }) => key);
    return html`
      ${dataNotices(stats)}
      <div class="row">
        <select aria-label="Focus" onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => location.assign(linkHere({ focus: event.target.value }))}>
          ${[["", "Everything"], ["failing", `Only what fails (${failing.length})`], ["callers", "Callers"], ...options.map((node) => [node.key, `${node.kind} ${title(node)}`])]
            .map(([key, text]) => html`<option key=${key} value=${key} selected=${key === focus}>${text}</option>`)}
        </select>
        ${focus && html`<a href=${linkHere({ focus: "" })}>Show everything</a>`}<span class="grow" />
        ${[...HEALTH, IDLE].map(({ tone, sign, legend }) => html`<small><b class=${tone}>${sign}</b> ${legend}</small>`)}
      </div>
      <${Drawing} key=${[focus, rangeQuery(), redraws].join()} rows=${rows} focus=${focus} wanted=${focus === "failing" ? failing : [focus]} onRedraw=${() => setRedraws(redraws + 1)} />
      ${stats.unlisted_rows > 0 && html`<p class="note">The ${number(stats.unlisted_rows)} quietest connections count as those of the caller (other).</p>`}`;
  });
}

/** The calls of each target that are in none of the listed rows. @param {Json[]} listed @param {Json[]} targets */
function remainders(listed, targets) {
  const keyOf = (/** @type {Json} */ { agent, tool, model }) => JSON.stringify([agent, tool, model]);
  const rest = new Map(targets.map((row) => [keyOf(row), /** @type {Json} */ ({ ...row, caller: "(other)" })]));
  for (const row of listed) {
    const sum = rest.get(keyOf(row)) ?? {};
    for (const name of ["calls", "failures", "denials"]) sum[name] = Math.max(sum[name] - row[name], 0);
  }
  return [...rest.values()].filter(({ calls }) => calls > 0);
}

/** Keeps its first layout. @param {{rows: Json[], focus: string, wanted: string[], onRedraw: () => void}} props */
function Drawing({ rows, focus, wanted, onRedraw }) {
  const around = (/** @type {string[]} */ keys) => rows.filter((row) => !focus || pathOf(row).slice(focus === "failing" ? 1 : 0).some(({ key, fold = key }) => keys.includes(key) || keys.includes(fold)));
  const [first] = useState(() => {
    const whole = sumUp(around(wanted));
    const isCrowded = [...whole.nodes.values()].filter(({ fold }) => !fold).length > 30;
    const unfolded = chooseUnfolded(whole, (fold, count) => {
      if (focus === fold.replace("tools:", "agent:")) return UNFOLDED_MAX;
      return isCrowded || (fold === "callers" && !focus && count > UNFOLDED + 1) ? 0 : UNFOLDED;
    });
    const traffic = sumUp(around(wanted), unfolded);
    return { wanted, unfolded, ...traffic, ...place(traffic) };
  });
  const [pointed, setPointed] = useState("");
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const now = sumUp(around(first.wanted), first.unfolded);
  const hasNews = [...sumUp(around(wanted), first.unfolded).edges.keys()].some((key) => !first.edges.has(key));
  useEffect(() => void (hasNews && first.nodes.size === 0 && onRedraw()), [hasNews]);
  useEffect(() => {
    const [element, centre] = [frame.current, first.boxes.get(focus)];
    if (centre) element?.scrollTo(centre.x - element.clientWidth / 2, centre.y - element.clientHeight / 2);
  }, []);
  if (first.nodes.size === 0) return html`<p class="card dim">${focus ? "No calls in this time range match the focus." : "No calls in this time range."}</p>`;
  const most = Math.max(...[...now.edges.values()].map(({ calls }) => calls), 1);
  const name = (/** @type {string} */ key) => title(/** @type {MapNode} */ (now.nodes.get(key)));
  const lines = [...first.paths].map(([key, path]) => {
    const [{ from, to }, counts] = [/** @type {MapEdge} */ (first.edges.get(key)), now.edges.get(key)];
    return html`<path key=${key} class="${health(counts).tone} ${pointed && ([from, to].includes(pointed) ? "near" : "far")}" d=${path}
      stroke-width=${1 + 3 * Math.sqrt((counts?.calls ?? 0) / most)} marker-end="url(#arrow)" />`;
  });
  const items = [...first.boxes].sort(([, a], [, b]) => a.x - b.x || a.y - b.y).map(([key, { x, y, width, height }]) => {
    const counts = now.nodes.has(key) ? countsOf(/** @type {MapNode} */ (now.nodes.get(key))) : undefined;
    const node = /** @type {MapNode} */ (now.nodes.get(key) ?? first.nodes.get(key));
    const [{ tone, sign }, rate] = [health(counts), counts && successRate(counts)];
    return html`<li key=${key} class=${tone} data-node=${key} data-kind=${node.kind} aria-current=${key === focus} title="${node.name && `${node.kind} `}${title(node)}: ${number(counts?.calls ?? 0)} calls, ${number(counts?.failures ?? 0)} failed, ${number(counts?.denials ?? 0)} denied"
      style=${{ left: `${x - width / 2}px`, top: `${y - height / 2}px`, width: `${width}px`, height: `${height}px` }}
      onPointerEnter=${() => setPointed(key)} onPointerLeave=${() => setPointed("")}>
      ${nodeLink(node)}
      <small><b class=${tone} aria-hidden="true">${sign}</b> ${!counts ? "no calls" : rate === null ? `${compact(counts.calls)} denied` : `${percent(rate)} of ${compact(counts.calls - counts.denials)}`}</small>
      ${node.name && key !== focus && html`<a class="focus" href=${linkHere({ focus: key })} aria-label="Focus on ${title(node)}" title="Show only its neighbours">◎</a>`}
    </li>`;
  });
  return html`
  ${first.paths.size < first.edges.size && html`<p class="note">${first.paths.size} of ${number(first.edges.size)} connections are drawn. Focus on a node with ◎ to see all of its own.</p>`}
  <div class="map">
    ${hasNews && html`<button class="primary" onClick=${onRedraw}>Draw the new connections</button>`}
    <div class="card" ref=${frame} role="region" aria-label="Callers, agents, tools and models" tabindex="0">
      <svg width=${first.width} height=${first.height} aria-hidden="true">
        <marker id="arrow" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="8" markerHeight="8" markerUnits="userSpaceOnUse" orient="auto"><polygon points="0,0 8,4 0,8" /></marker>
        ${lines}
      </svg>
      <ul>${items}</ul>
    </div>
  </div>
  <details><summary>Connections as a table</summary>${table(["Connection", "Calls", "Failed", "Denied", "Success"], [...now.edges.values()].map((edge) =>
    [`${name(edge.from)} → ${name(edge.to)}`, number(edge.calls), number(edge.failures), number(edge.denials), percent(successRate(edge))]), "No calls.", "figures")}</details>`;
}

/** @param {MapNode} node */
function nodeLink(node) {
  const { kind, name, id, agent } = node;
  if (kind === "tool") return html`<a href=${link("requests", { agent, tool: name })}>${title(node)}</a>`;
  if (kind === "tools") return html`<a href=${linkHere({ focus: `agent:${agent}` })}>${title(node)}</a>`;
  return kind === "callers" ? html`<a href=${linkHere({ focus: "callers" })}>${title(node)}</a>` : nameLink(kind, name, id);
}
