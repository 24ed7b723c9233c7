// The time range of all pages. It is kept in the URL, as `since` and `until` in the API's forms.
import { html, useState } from "./vendor/preact.js";

const DEFAULT_SINCE = "24h";
const PRESETS = { "15m": "Last 15 minutes", "1h": "Last hour", "24h": "Last 24 hours", "7d": "Last 7 days", "30d": "Last 30 days" };
const DAY_MS = 86_400_000;
const UNIT_MS = /** @type {Record<string, number>} */ ({ m: 60_000, h: 3_600_000, d: DAY_MS });

/** @typedef {Record<string, string | number | boolean | null | undefined>} Params */

/** @param {Params} params */
const encode = (params) => String(new URLSearchParams(Object.entries(params).filter(([, value]) => value).map(([name, value]) => [name, String(value)])));

/** The parts of the current URL. `query` has all parameters but the range. */
export function route() {
  const [path, ...search] = location.hash.slice(2).split("?");
  const { since, until, ...query } = Object.fromEntries(new URLSearchParams(search.join("?")));
  return { path, query, range: { since, until } };
}

/** The URL of a page, with the current range. Empty parameters are left out. @param {string} page @param {Params} [params] */
export const link = (page, params) => `#/${page}?${encode({ ...route().range, ...params })}`.replace(/\?$/, "");

/** The URL of the current view with some parameters changed, from its first page of results. @param {Params} params */
export const linkHere = (params) => link(route().path, { ...route().query, before: "", page: "", ...params });

/** The query string for `/v1/stats` and `/v1/calls`: the range, the browser's time zone, and the non-empty values of `extra`. @param {Params} [extra] */
export function rangeQuery(extra) {
  const { since, until } = route().range;
  return encode({ since: since || DEFAULT_SINCE, until, tz: Intl.DateTimeFormat().resolvedOptions().timeZone, ...extra });
}

/** The first and last UTC day of a chosen range, for the pages that count whole days. @returns {{start?: string, end?: string}} */
export function rangeDays() {
  const day = (/** @type {string} */ bound) => {
    const [, count, unit] = /^(\d+)([mhd])$/.exec(bound) ?? [];
    const ms = unit ? Date.now() - Number(count) * UNIT_MS[unit] : Date.parse(bound);
    return new Date(ms).toJSON()?.slice(0, 10);
  };
  const { since, until } = route().range;
  return Object.fromEntries([["start", since && day(since)], ["end", until && day(until)]].filter(([, date]) => date));
}

/** Stores a filter in the URL as it is typed, without a step in the history for each letter. @param {{target: HTMLInputElement}} event */
export const setFilter = ({ target }) => location.replace(linkHere({ filter: target.value }));

/** Sets a custom range. @param {string | number} since @param {string | number} until */
export function setRange(since, until) {
  const exact = (/** @type {string | number} */ time) => time && new Date(time).toISOString().replace(/\.\d+Z$/, "Z");
  location.assign(linkHere({ since: exact(since), until: exact(until) }));
}

/** A time in the browser's zone, such as `31 Jan, 14:00`. @param {string | number} time */
export const localTime = (time) => new Date(time).toLocaleString("en-GB", { day: "numeric", month: "short", hour: "2-digit", minute: "2-digit" });

/** @param {string | undefined} bound */
const isTime = (bound) => /^\d{4}-.*T/.test(bound ?? "") && !Number.isNaN(Date.parse(bound ?? ""));

/** The value of a `datetime-local` input. @param {string | number} time */
const inputValue = (time) => new Date(new Date(time).getTime() - new Date(time).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);

export function RangePicker() {
  const [openAt, setOpenAt] = useState("");
  const { range } = route();
  const [since, until, isOpen] = [range.since || DEFAULT_SINCE, range.until, openAt === `at ${location.hash}`];
  const isCustom = Boolean(until) || !Object.hasOwn(PRESETS, since);
  const describe = (/** @type {string} */ bound) => (isTime(bound) ? localTime(bound) : bound);
  const apply = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    setOpenAt("");
    setRange(String(form.get("since")), String(form.get("until")));
  };
  return html`<div class="range" onKeyDown=${(/** @type {KeyboardEvent} */ event) => event.key === "Escape" && setOpenAt("")}>
    <div class="segments" role="group" aria-label="Time range">
      ${Object.entries(PRESETS).map(([preset, title]) =>
        html`<a href=${linkHere({ since: preset, until: "" })} title=${title} aria-current=${!isCustom && preset === since}>${preset}</a>`)}
      <button aria-expanded=${isOpen} aria-current=${isCustom} onClick=${() => setOpenAt(isOpen ? "" : `at ${location.hash}`)}>
        ${isCustom ? `${describe(since)} – ${describe(until || "now")}` : "Custom"}
      </button>
    </div>
    ${isOpen && html`<form class="card stack" aria-label="Custom range" onSubmit=${apply}>
      <label class="field"><span>From</span><input type="datetime-local" name="since" required defaultValue=${inputValue(isTime(since) ? since : Date.now() - DAY_MS)} /></label>
      <label class="field"><span>To</span><input type="datetime-local" name="until" defaultValue=${isTime(until) ? inputValue(until) : ""} /><small>Leave it empty for now.</small></label>
      <button class="primary">Apply</button>
    </form>`}
  </div>`;
}
