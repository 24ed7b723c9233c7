// Formatting and the small components that all pages share.
import { html, useEffect, useRef } from "./vendor/preact.js";
import { escapeInvisible, escapeLines } from "./display.js";

/** @import { View } from "./vendor/preact.js" */
/** @import { Json } from "./api.js" */

export const NO_DATA = "no data";

/** @param {number | null | undefined} value */
export const number = (value) => value?.toLocaleString("en-US") ?? NO_DATA;

/** @param {number | null | undefined} share from 0 to 1 */
export const percent = (share) => (typeof share === "number" ? `${(share * 100).toFixed(1)}%` : NO_DATA);

/** @param {string | number} time */
export const utc = (time) => new Date(time).toISOString().slice(0, 19).replace("T", " ");

/** The end of a SPIFFE ID, such as `users/ada`. @param {string} id */
export const shortName = (id) => id.replace(/^spiffe:\/\/[^/]+\//, "");

/** @param {string} page @param {Record<string, string>} query */
export const link = (page, query) => `#/${page}?${new URLSearchParams(query)}`;

/**
 * A submit handler that passes on the fields that are filled in.
 * @param {(fields: Record<string, string>) => void} handle
 */
export const submitted = (handle) => (/** @type {SubmitEvent} */ event) => {
  event.preventDefault();
  const form = new FormData(/** @type {HTMLFormElement} */ (event.target), event.submitter);
  handle(Object.fromEntries([...form].map(([name, value]) => [name, String(value).trim()]).filter(([, value]) => value)));
};

const TONES = {
  good: ["healthy", "live", "merged", "allowed", "running", "low", "passed", "decided", "approved", "used", "completed", "active", "connected"],
  bad: ["failed", "denied", "rejected", "unavailable", "rollingback", "stopped", "high", "critical", "used up", "revoked"],
  dim: ["unknown", "expired", "superseded", "undecided", "cancelled", "canceled"],
};

/** @param {string} word */
export const tone = (word) => Object.entries(TONES).find(([, words]) => words.includes(word.toLowerCase()))?.[0] ?? "warn";

/** @param {string} word */
export const badge = (word) => html`<span class="badge ${tone(word)}">${word}</span>`;

/** A link to the explanation of an event. @param {string} event */
export const whyLink = (event) => html`<a href="#/why/${encodeURIComponent(event)}" title="Explain this call">${event}</a>`;

/** Links the event with which `describe` ends an error. @param {string} text */
const withWhyLink = (text) => text.split(/(evt-[0-9a-f-]+)(?=\])/).map((piece, index) => (index % 2 ? whyLink(piece) : piece));

/** @param {string | false | undefined} message @param {string} [kind] */
export const notice = (message, kind = "bad") => message && html`<p class="notice ${kind}" role="alert">${withWhyLink(escapeLines(message))}</p>`;

/** @param {string} title @param {...View} content */
export const card = (title, ...content) => html`<section class="card" aria-label=${title}><h2>${title}</h2>${content}</section>`;

/** @param {string} value @param {string} unit */
export const headline = (value, unit) =>
  html`<p class="headline ${value === NO_DATA ? "dim" : ""}">${value}<small>${unit}</small></p>`;

/** @param {[string, View][]} rows */
export const facts = (rows) => html`<dl>${rows.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`;

const DIFF_TONES = /** @type {Record<string, string>} */ ({ "+": "good", "-": "bad", "@": "dim" });

/** A unified diff of a tool's definition. @param {string} diff */
export const diffView = (diff) =>
  html`<pre class="whole">${diff.replace(/\n$/, "").split("\n").map((line) => html`<span class=${DIFF_TONES[line[0]]}>${escapeInvisible(line)}</span>`)}</pre>`;

/** Shares of a whole, from 0 to 1, each with a class. @param {[number, string][]} parts @param {string} [kind] */
export const bar = (parts, kind = "") => html`<div class="bar ${kind}" aria-hidden="true">
  ${parts.filter(([share]) => share > 0).map(([share, name]) => html`<i class=${name} style=${{ width: percent(Math.min(share, 1)) }} />`)}
</div>`;

/** @param {string[]} columns @param {View[][]} rows @param {string} whenEmpty */
export const table = (columns, rows, whenEmpty) =>
  rows.length === 0
    ? html`<p class="dim">${whenEmpty}</p>`
    : html`<table>
        <thead><tr>${columns.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
        <tbody>${rows.map((cells) => html`<tr>${cells.map((cell) => html`<td>${cell}</td>`)}</tr>`)}</tbody>
      </table>`;

/**
 * Shows a response. After an error, older data is dimmed in place, so that its forms keep their input.
 * @param {{data?: Json, error?: string}} response
 * @param {(data: Json) => View} show
 */
export const loaded = ({ data, error }, show) => html`
  ${notice(error && (data ? `${error}. The figures below are stale.` : error))}
  ${data ? html`<div class="stack ${error ? "stale" : ""}">${show(data)}</div>` : !error && html`<p class="dim">Loading…</p>`}`;

/** A form control with its label. @param {View} label @param {View} control @param {View} [help] */
export const field = (label, control, help) => html`<label class="field"><span>${label}</span>${control}${help && html`<small>${help}</small>`}</label>`;

/**
 * A modal question. Escape and the focused button both decline.
 * @param {{question: string, verb: string, onAnswer: (isConfirmed: boolean) => void, children?: View}} props
 */
export function Confirm({ question, verb, onAnswer, children }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => dialog.current?.showModal(), []);
  return html`<dialog ref=${dialog} aria-label=${question} onClose=${() => onAnswer(dialog.current?.returnValue === "yes")}>
    <h3>${question}</h3>${children}
    <div class="row end">
      <button type="button" autofocus onClick=${() => dialog.current?.close()}>Go back</button>
      <button type="button" class="danger" onClick=${() => dialog.current?.close("yes")}>${verb}</button>
    </div>
  </dialog>`;
}

/** A time series. @param {{seconds: number[], values: number[], label: string}} props */
export function Chart({ seconds, values, label }) {
  const parent = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {Json | null} */ (null));
  useEffect(() => {
    const element = parent.current;
    if (!element) return undefined;
    const axis = { stroke: "#7d8b99", grid: { stroke: "#7d8b9926", width: 1 }, ticks: { show: false } };
    const size = () => ({ width: element.clientWidth, height: 230 });
    const { uPlot } = /** @type {Json} */ (window);
    const chart = new uPlot({
      ...size(),
      tzDate: (/** @type {number} */ time) => uPlot.tzDate(new Date(time * 1000), "Etc/UTC"),
      scales: { y: { range: (/** @type {unknown} */ _, /** @type {number} */ _low, /** @type {number} */ high) => [0, Math.max(high * 1.1, 1)] } },
      axes: [{ ...axis, size: 28, space: 80, values: [[86400, "{MM}-{DD}"], [60, "{HH}:{mm}"], [1, "{HH}:{mm}:{ss}"]] }, { ...axis, size: 56 }],
      series: [{ label: "UTC" }, { label, stroke: "#14b8a6", fill: "#14b8a626", width: 2, points: { show: false } }],
    }, [[], []], element);
    plot.current = chart;
    const observer = new ResizeObserver(() => chart.setSize(size()));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [label]);
  useEffect(() => void plot.current?.setData([seconds, values]), [seconds, values]);
  return html`<div ref=${parent} role="img" aria-label=${label} />`;
}
