// Formatting and the small components that all pages share.
import { html, useEffect, useRef } from "./vendor/preact.js";
import { displayName, escapeInvisible, escapeLines } from "./display.js";
import { link } from "./range.js";

/** @import { View } from "./vendor/preact.js" */
/** @import { Json } from "./api.js" */

export { link };

export const NO_DATA = "no data";

/** @param {number | null | undefined} value */
export const number = (value) => value?.toLocaleString("en-US") ?? NO_DATA;

/** @param {number | null | undefined} share from 0 to 1 */
export const percent = (share) => (typeof share === "number" ? `${(share * 100).toFixed(1)}%` : NO_DATA);

/** @param {string | number} time */
export const utc = (time) => new Date(time).toISOString().slice(0, 19).replace("T", " ");

/** The path of a SPIFFE ID, such as `users/ada_40example.com`. @param {string} id */
export const idPath = (id) => id.replace(/^spiffe:\/\/[^/]+\//, "");

/** That path for people, such as `users/ada@example.com`. @param {string} id */
export const shortName = (id) => displayName(idPath(id));

/** A large number in short, such as `1.2M`. @param {number} value */
export const compact = (value) => value.toLocaleString("en-US", { notation: "compact", maximumSignificantDigits: 3 });

/** An amount with its currency. Amounts below 0.1 keep up to three significant digits. @param {number} amount @param {string} currency */
export function money(amount, currency) {
  const options = { minimumFractionDigits: 2, maximumFractionDigits: amount > 0 && amount < 0.1 ? Math.min(2 - Math.floor(Math.log10(amount)), 6) : 2 };
  return /^[A-Z]{3}$/.test(currency)
    ? amount.toLocaleString("en-US", { ...options, style: "currency", currency })
    : `${amount.toLocaleString("en-US", options)}\u00a0${currency}`;
}

/** @param {number | null | undefined} ms */
export function duration(ms) {
  if (typeof ms !== "number") return NO_DATA;
  if (ms < 1000) return `${ms < 10 ? Number(ms.toFixed(2)) : Math.round(ms)}\u00a0ms`;
  return ms < 120_000 ? `${(ms / 1000).toFixed(1)}\u00a0s` : `${(ms / 60_000).toFixed(1)}\u00a0min`;
}

/**
 * A link to the page of a name. A name in parentheses stands for several, and has no page.
 * @param {string} kind `agent`, `caller`, `user`, `group` or `model` @param {string} name @param {string} [id] a caller's or user's SPIFFE ID
 */
export function nameLink(kind, name, id) {
  const text = ["caller", "user"].includes(kind) ? displayName(name) : escapeInvisible(name);
  if (/^\(.*\)$/.test(name)) return html`<span class="dim">${text}</span>`;
  // An agent of another cluster is named by its ID, and has no page here.
  const isAgent = kind === "agent" || (kind === "caller" && name !== id && id?.includes("/agents/"));
  return html`<a class="name" href=${isAgent ? link("agents", { name }) : link(kind, { name, id })}>${text}</a>`;
}

/** What a reader must know about a response of `/v1/stats` or `/v1/calls`. @param {Json} response */
export function dataNotices({ generated_calls: generated, calls, complete, own_only: isOwnOnly }) {
  const notes = [
    (generated > 0 || calls?.some((/** @type {Json} */ call) => call.generated)) && ["Generated history", `The demo made up ${generated ? number(generated) : "some"} of these calls.`],
    complete === false && ["Still counting", "The mesh has not read its whole audit trail yet, so some calls are missing."],
    isOwnOnly && ["Your requests only", "Other callers' figures need the action audit."],
  ];
  return notes.map((note) => note && html`<p class="note" role="status"><b>${note[0]}</b> ${note[1]}</p>`);
}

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
export const whyLink = (event) => html`<a href=${link(`why/${encodeURIComponent(event)}`)} title="Explain this call">${event}</a>`;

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

/** Shares of a whole, from 0 to 1, each with a class. @param {[number, string][]} parts */
export const bar = (parts) => html`<div class="bar" aria-hidden="true">
  ${parts.filter(([share]) => share > 0).map(([share, name]) => html`<i class=${name} style=${{ width: percent(Math.min(share, 1)) }} />`)}
</div>`;

/** A browser drops the focus of a row that is moved. This gives it back after the current rendering. */
function keepFocus() {
  const focused = document.activeElement;
  if (!(focused instanceof HTMLElement) || !focused.closest("tbody")) return;
  queueMicrotask(() => document.activeElement === document.body && focused.focus({ preventScroll: true }));
}

/**
 * A table that scrolls sideways where it does not fit.
 * @param {string[]} columns @param {View[][]} rows @param {string} whenEmpty @param {string} [kind] `figures` aligns all columns but the first to the right
 * @param {string[]} [keys] one for each row, if rows can move. Otherwise a focused link or button would come to act on another row.
 */
export function table(columns, rows, whenEmpty, kind, keys) {
  if (rows.length === 0) return html`<p class="dim">${whenEmpty}</p>`;
  if (keys) keepFocus();
  return html`<div class="scroll" tabindex="0"><table class=${kind}>
    <thead><tr>${columns.map((name) => (name ? html`<th scope="col">${name}</th>` : html`<td />`))}</tr></thead>
    <tbody>${rows.map((cells, index) => html`<tr key=${keys?.[index]}>${cells.map((cell) => html`<td>${cell}</td>`)}</tr>`)}</tbody>
  </table></div>`;
}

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
