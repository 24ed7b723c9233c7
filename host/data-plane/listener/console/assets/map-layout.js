// Turns the rows of `/v1/stats` into a graph, and places it in layers with dagre.
import { Graph, layout } from "./vendor/dagre.js";
import { idPath } from "./widgets.js";

/** @import { Json } from "./api.js" */
/** @typedef {{calls: number, failures: number, denials: number}} Counts */
/** `fold` is the node that stands for this one where there are many. @typedef {{key: string, kind: string, name: string, id?: string, agent?: string, fold?: string}} Waypoint */
/** @typedef {Waypoint & {received: Counts, sent: Counts, members: Set<string>}} MapNode */
/** @typedef {Counts & {key: string, from: string, to: string}} MapEdge */
/** @typedef {{nodes: Map<string, MapNode>, edges: Map<string, MapEdge>}} Traffic */

const NODE_HEIGHT = 46;
/** More lines cannot be followed by eye, and take seconds to place. */
const EDGES_MAX = 150;
const NO_CALLS = { calls: 0, failures: 0, denials: 0 };

/** The nodes that a row's calls pass: the caller, then an agent and its tool, or a model. @param {Json} row @returns {Waypoint[]} */
export function pathOf({ caller, caller_id: id, agent, tool, model }) {
  const named = (/** @type {string} */ kind, /** @type {string} */ name) => ({ key: `${kind}:${name}`, kind, name });
  // Another cluster's caller has its SPIFFE ID as its name.
  const isLocal = id && id !== caller;
  return [
    isLocal && id.includes("/agents/") ? named("agent", caller) : { key: `caller:${isLocal ? idPath(id) : caller}`, kind: "caller", name: caller, id, fold: "callers" },
    model ? named("model", model) : named("agent", agent ?? "(none)"),
    ...(tool ? [{ key: `tool:${agent}/${tool}`, kind: "tool", name: tool, agent, fold: `tools:${agent}` }] : []),
  ];
}

/** @template {Counts} T @param {T} sum @param {Json} row @returns {T} */
const plus = (sum, row) => ({ ...sum, calls: sum.calls + row.calls, failures: sum.failures + row.failures, denials: sum.denials + row.denials });

/** Sums up rows by node and by edge. @param {Json[]} rows @param {Set<string>} [unfolded] the callers and tools that keep their own node; default all @returns {Traffic} */
export function sumUp(rows, unfolded) {
  const /** @type {Traffic} */ { nodes, edges } = { nodes: new Map(), edges: new Map() };
  for (const row of rows) {
    let from = "";
    for (const point of pathOf(row)) {
      const own = point.fold && unfolded?.has(point.key) === false ? { key: point.fold, kind: `${point.kind}s`, name: "", agent: point.agent } : point;
      const node = nodes.get(own.key) ?? { ...own, received: NO_CALLS, sent: NO_CALLS, members: new Set() };
      const side = from ? "received" : "sent";
      const key = JSON.stringify([from, own.key]);
      nodes.set(own.key, { ...node, [side]: plus(node[side], row), members: node.members.add(point.key) });
      if (from) edges.set(key, plus(edges.get(key) ?? { key, from, to: own.key, ...NO_CALLS }, row));
      from = own.key;
    }
  }
  return { nodes, edges };
}

/** The calls that a node received, or else those that it made. @param {MapNode} node */
export const countsOf = ({ received, sent }) => (received.calls > 0 ? received : sent);

/** @param {Counts} a @param {Counts} b */
const byUrgency = (a, b) => b.failures - a.failures || b.calls - a.calls;

/** The callers and tools that keep their own node. @param {Traffic} traffic @param {(fold: string, count: number) => number} limitOf */
export function chooseUnfolded({ nodes }, limitOf) {
  const all = [...nodes.values()].sort((a, b) => byUrgency(countsOf(a), countsOf(b)));
  return new Set([...new Set(all.flatMap((node) => node.fold ?? []))].flatMap((fold) => {
    const keys = all.filter((node) => node.fold === fold).map((node) => node.key);
    const limit = limitOf(fold, keys.length);
    return keys.length === limit + 1 ? keys : keys.slice(0, limit);
  }));
}

/** A shortest path to each node, and then the most urgent edges up to the limit. @param {string[]} keys @param {MapEdge[]} all */
function chooseEdges(keys, all) {
  all.sort(byUrgency);
  const /** @type {Set<MapEdge>} */ chosen = new Set();
  const reached = new Set(keys.filter((key) => !all.some(({ to }) => to === key)));
  for (const key of reached) {
    for (const edge of all.filter(({ from, to }) => from === key && !reached.has(to))) {
      reached.add(edge.to);
      chosen.add(edge);
    }
  }
  for (const key of keys) {
    const own = all.filter(({ from, to }) => from === key || to === key);
    if (!own.some((edge) => chosen.has(edge))) chosen.add(own[0]);
  }
  for (const edge of all) if (chosen.size < EDGES_MAX) chosen.add(edge);
  return [...chosen].sort((a, b) => a.key.localeCompare(b.key));
}

/** Callers come first, each agent after those that call it, and tools and models last. @param {string[]} keys @param {MapEdge[]} edges */
function layersOf(keys, edges) {
  const /** @type {Map<string, number>} */ layers = new Map();
  /** @param {string} key @returns {number} */
  const visit = (key) => {
    if (!layers.has(key)) {
      // A cycle that returns to this agent ends at this entry.
      layers.set(key, 0);
      layers.set(key, Math.max(0, ...edges.filter(({ from, to }) => to === key && from !== key).map(({ from }) => visit(from) + 1)));
    }
    return layers.get(key) ?? 0;
  };
  const last = Math.max(...keys.map(visit));
  return (/** @type {string} */ key) => (/^(tool|model)/.test(key) ? last : visit(key));
}

/** The centre and size of each node, and the SVG path of each edge that is drawn. @param {Traffic} traffic */
export function place({ nodes, edges }) {
  const keys = [...nodes.keys()].sort();
  const chosen = chooseEdges(keys, [...edges.values()]);
  // A letter takes about 7.5 pixels. A longer name than fits is cut.
  const width = Math.min(Math.max(166, ...[...nodes.values()].map(({ name, kind }) => (["tool", "model"].includes(kind) ? 64 : 20) + 7.5 * name.length)), 250);
  const layerOf = layersOf(keys, chosen);
  const graph = new Graph({ multigraph: true }).setGraph({ rankdir: "LR", align: "UL", nodesep: 10, edgesep: 6, ranksep: keys.length > 30 ? 72 : 46, marginx: 8, marginy: 8 });
  for (const key of keys) graph.setNode(key, { width, height: NODE_HEIGHT });
  const labels = chosen.map(({ key, from, to }) => {
    const /** @type {Json} */ label = { minlen: Math.abs(layerOf(to) - layerOf(from)), isBack: layerOf(to) < layerOf(from) };
    if (from !== to) graph.setEdge(label.isBack ? to : from, label.isBack ? from : to, label, key);
    return label;
  });
  layout(graph);
  const paths = chosen.map(({ key, from, to }, index) => /** @type {const} */ ([key, curve(graph.node(from), graph.node(to), labels[index])]));
  return { width: graph.graph().width, height: graph.graph().height, boxes: new Map(keys.map((key) => [key, graph.node(key)])), paths: new Map(paths) };
}

/** A line from side to side, which passes each layer between them in the gap that dagre has left. @param {Json} from @param {Json} to @param {Json} label */
function curve(from, to, { points, isBack }) {
  if (from === to) return `M${from.x + from.width / 2} ${from.y - 16} c30 -4 30 12 0 8`;
  const [half, shift] = isBack ? [-from.width / 2, 12] : [from.width / 2, 0];
  // The points alternate between the space between two layers and a layer.
  const gaps = points.slice(1, -1).filter((/** @type {Json} */ _, /** @type {number} */ index) => index % 2);
  const stops = [{ x: from.x, y: from.y + shift }, ...(isBack ? gaps.reverse() : gaps), { x: to.x, y: to.y + shift }];
  return `M${from.x + half} ${stops[0].y}${stops.slice(1).map(({ x, y }, index) => {
    const middle = (stops[index].x + x) / 2;
    return `C${middle} ${stops[index].y} ${middle} ${y} ${x - half * 1.05} ${y}H${index + 2 < stops.length ? x + half : x - half}`;
  }).join("")}`;
}
