// Draws time series with uPlot, as stacked bars or as lines.
import { html, useEffect, useRef, useState } from "./vendor/preact.js";
import { localTime } from "./range.js";

/** @import { Json } from "./api.js" */
/** @typedef {{label: string, color: string, values: (number | null)[]}} Series */

/** A canvas cannot follow the theme, so these stand out on both backgrounds. */
export const COLORS = { teal: "#14a898", red: "#e5484d", amber: "#e0a020", blue: "#4c8df6", violet: "#9b72e8", pink: "#e06aa8", grey: "#7d8b99" };
const DOTS_MAX = 20;

/** The labels of the time axis: a date at midnight, or else the time. @param {unknown} _ @param {number[]} ticks in seconds */
const timeLabels = (_, ticks) => ticks.map((tick) => new Date(tick * 1000)).map((date) => (date.getHours() + date.getMinutes() === 0
  ? date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })
  : date.toLocaleTimeString("en-GB", { timeStyle: ticks[1] - ticks[0] < 60 ? "medium" : "short" })));

/**
 * Dragging over the chart calls `onSelect` with a start and an end.
 * @param {{label: string, times: number[], series: Series[], format: (value: number) => string, kind?: "bars" | "counts" | "lines" | "shares", onSelect?: (since: number, until: number) => void}} props
 *   `times` are in milliseconds; `counts` are bars with whole numbers, and `shares` are lines up to 1
 */
export function Chart({ label, times, series, format, kind = "counts", onSelect }) {
  const parent = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {Json | null} */ (null));
  const [hovered, setHovered] = useState(/** @type {number | null} */ (null));
  const isBars = kind === "bars" || kind === "counts";
  // A stack is drawn from its top, each bar over the one before.
  const drawn = isBars
    ? series.map((one, at) => ({ ...one, values: one.values.map((own, step) => (own ? series.slice(0, at + 1).reduce((sum, { values }) => sum + (values[step] ?? 0), 0) : null)) })).reverse()
    : series;
  const shape = JSON.stringify([kind, series.map((one) => one.label)]);
  useEffect(() => {
    const element = parent.current;
    if (!element) return undefined;
    const { uPlot } = /** @type {Json} */ (window);
    const axis = { stroke: COLORS.grey, font: "11px system-ui, sans-serif", ticks: { show: false } };
    const size = () => ({ width: element.clientWidth, height: element.clientHeight });
    const select = (/** @type {Json} */ { select: { left, width }, posToVal }) => width > 4 && onSelect?.(posToVal(left, "x") * 1000, posToVal(left + width, "x") * 1000);
    const chart = new uPlot({
      ...size(),
      padding: [8, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, points: { show: !isBars }, drag: { x: Boolean(onSelect), setScale: false } },
      hooks: { setCursor: [(/** @type {Json} */ { cursor }) => setHovered(cursor.idx)], setSelect: [select] },
      scales: {
        x: { range: (/** @type {Json} */ { data: [x] }) => [x[0] - (x[1] - x[0] || 60) / 2, x.at(-1) + (x.at(-1) - x.at(-2) || 60) / 2] },
        y: { range: (/** @type {unknown} */ _, /** @type {number} */ _low, /** @type {number} */ high) => [0, kind === "shares" ? 1 : high * 1.05 || 1] },
      },
      axes: [
        { ...axis, size: 24, space: 64, grid: { show: false }, values: timeLabels },
        { ...axis, size: 54, space: 26, grid: { stroke: `${COLORS.grey}26`, width: 1 },
          values: (/** @type {unknown} */ _, /** @type {number[]} */ ticks) => ticks.map((tick) => (kind === "counts" && tick % 1 ? "" : format(tick))) },
      ],
      series: [{}, ...drawn.map(({ color }) => (isBars
        ? { fill: color, width: 0, paths: uPlot.paths.bars({ size: [element.clientWidth > 5 * times.length ? 0.8 : 1, 28] }), points: { show: false } }
        : { stroke: color, fill: `${color}14`, width: 1.5, spanGaps: true, points: { show: isSparse, size: 5, fill: color } }))],
    }, [[], ...drawn.map(() => [])], element);
    plot.current = chart;
    const observer = new ResizeObserver(() => chart.setSize(size()));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [shape]);
  // The shortest step sets the width of all bars, and the first step can be cut short.
  const seconds = times.map((time, step) => (step === 0 && times.length > 2 ? 2 * times[1] - times[2] : time) / 1000);
  useEffect(() => void plot.current?.setData([seconds, ...drawn.map((one) => one.values)]), [shape, times, series]);
  const at = hovered !== null && hovered < times.length ? hovered : null;
  const valueOf = (/** @type {Series} */ { values }) => at !== null && html` <b>${typeof values[at] === "number" ? format(values[at]) : "–"}</b>`;
  return html`<div ref=${parent} class="chart" role="img" aria-label=${label} />
    <p class="legend">
      ${series.map((one) => html`<span><i style=${{ background: one.color }} />${one.label}${valueOf(one)}</span>`)}
      <span class="last">${at === null ? label : localTime(times[at])}</span>
    </p>`;
}

/** Whether a line has so few values that each gets a dot. @param {Json} chart @param {number} index */
const isSparse = ({ data }, index) => data[index].filter((/** @type {number | null} */ value) => value !== null).length <= DOTS_MAX;

/** A series in a table cell, without axes. @param {number[]} values @param {string} tone */
export function sparkline(values, tone) {
  const high = Math.max(...values) || 1;
  return html`<svg class="sparkline ${tone}" viewBox="0 0 ${values.length} 20" preserveAspectRatio="none" aria-hidden="true">
    <path d="M0 20${values.map((value) => `V${(19.5 - (19.5 * value) / high).toFixed(1)}h1`).join("")}V20z" />
  </svg>`;
}
