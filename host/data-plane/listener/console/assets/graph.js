// Draws callers on the left and their targets on the right, joined by lines as wide as their traffic.
import { html } from "./vendor/preact.js";
import { link, number } from "./widgets.js";

const [WIDTH, LEFT, RIGHT, ROW, EDGES_MAX, NAME_MAX] = [560, 140, 390, 26, 24, 20];

/** @param {{caller: string, target: string, count: number, errors: number}[]} all busiest first */
export function graph(all) {
  if (all.length === 0) return html`<p class="dim">No calls that you may see.</p>`;
  const edges = all.slice(0, EDGES_MAX);
  const callers = [...new Set(edges.map((edge) => edge.caller))].sort();
  const targets = [...new Set(edges.map((edge) => edge.target))].sort();
  const height = Math.max(callers.length, targets.length, 9) * ROW;
  const most = Math.max(...edges.map((edge) => edge.count));
  const y = (/** @type {string[]} */ names, /** @type {string} */ name) => ((names.indexOf(name) + 0.5) * height) / names.length;
  /** @param {string[]} names @param {"caller" | "target"} role */
  const nodes = (names, role) => names.map((name) => {
    const [x, offset, anchor] = role === "caller" ? [LEFT, -12, "end"] : [RIGHT, 12, "start"];
    const label = name.length > NAME_MAX ? `${name.slice(0, NAME_MAX - 1)}…` : name || "no agent";
    return html`<a href=${link("audit", { [role]: name })}>
      <title>${name}</title>
      <circle cx=${x} cy=${y(names, name)} r="5" />
      <text x=${x + offset} y=${y(names, name) + 4} text-anchor=${anchor}>${label}</text>
    </a>`;
  });
  const lines = edges.map(({ caller, target, count, errors }) => {
    const [from, to, middle] = [y(callers, caller), y(targets, target), (LEFT + RIGHT) / 2];
    return html`<path class=${errors * 2 > count ? "bad" : "accent"} stroke-width=${1 + (4 * count) / most}
      d="M${LEFT} ${from} C${middle} ${from} ${middle} ${to} ${RIGHT} ${to}">
      <title>${caller} → ${target}: ${number(count)} calls, ${number(errors)} denied or failed</title>
    </path>`;
  });
  return html`<svg class="graph" viewBox="0 0 ${WIDTH} ${height}">${lines}${nodes(callers, "caller")}${nodes(targets, "target")}</svg>
    <p class="dim">Red: most calls were denied or failed.${all.length > edges.length && ` The ${edges.length} busiest pairs are shown.`}</p>`;
}
