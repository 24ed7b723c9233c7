// Lists, creates and revokes API keys. A new key's secret stays in memory only until it is dismissed.
import { html, useState } from "./vendor/preact.js";
import { call, remove, useAction, useApi } from "./api.js";
import { escapeInvisible } from "./display.js";
import { Confirm, badge, card, field, loaded, notice, shortName, submitted, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

const DAY_SECONDS = 86_400;
const COLUMNS = ["ID", "Caller", "Groups", "Description", "Status", "Last used (UTC)", "Expires (UTC)", "Action"];

export function Keys() {
  const response = useApi("keys", 10_000);
  const [chosen, setChosen] = useState(/** @type {Json | null} */ (null));
  const action = useAction();
  const answer = (/** @type {boolean} */ isConfirmed) => {
    if (isConfirmed && chosen) action.run(() => remove(`keys/${encodeURIComponent(chosen.id)}`).then(response.reload));
    setChosen(null);
  };
  const row = (/** @type {Json} */ key) => [
    html`<code>${key.id}</code>`, shortName(key.subject), key.groups.join(", "), escapeInvisible(key.description ?? ""), badge(key.status),
    key.last_used_ms ? utc(key.last_used_ms) : "never", utc(key.expires_ms),
    ["active", "suspended", "disabled"].includes(key.status) && html`<button class="bad" aria-label="Revoke ${key.id}" disabled=${action.isBusy} onClick=${() => setChosen(key)}>Revoke</button>`,
  ];
  return html`${loaded(response, ({ keys, may_create }) => html`
      ${may_create
        ? html`<${Create} onCreated=${response.reload} />`
        : notice("Only an administrator who logged in with a token, not a key, can create keys.", "dim")}
      ${card(`Keys: ${keys.length}`, notice(action.error), table(COLUMNS, keys.map(row), "None is visible to you.", undefined, keys.map((/** @type {Json} */ key) => key.id)))}`)}
    ${chosen && html`<${Confirm} question="Revoke ${chosen.id}?" verb="Revoke" onAnswer=${answer}>
      <p>Clients that use this key as ${shortName(chosen.subject)} stop working. This cannot be undone.</p>
    <//>`}`;
}

/** @param {{onCreated: () => void}} props */
function Create({ onCreated }) {
  const [created, setCreated] = useState(/** @type {Json | null} */ (null));
  const action = useAction();
  const create = submitted(({ kind, name, groups, days, description }) => action.run(async () => {
    setCreated(await call("keys", { [kind]: name, groups: groups?.split(/[\s,]+/).filter(Boolean), ttl_seconds: Number(days) * DAY_SECONDS, description }));
    onCreated();
  }));
  if (created) return html`<${Secret} created=${created} onDone=${() => setCreated(null)} />`;
  return card("Create a key", html`<form class="stack" onSubmit=${create}>
    <div class="fields">
      ${field("For", html`<select name="kind"><option value="user">a user</option><option value="agent">an agent</option></select>`)}
      ${field("Name", html`<input name="name" required />`)}
      ${field("Groups", html`<input name="groups" placeholder="optional: a, b" />`)}
      ${field("Days until it expires", html`<input name="days" type="number" min="1" required defaultValue="90" />`)}
      ${field("Description", html`<input name="description" maxlength="200" placeholder="optional" />`)}
    </div>
    ${notice(action.error)}
    <div class="row"><button class="primary" disabled=${action.isBusy}>Create</button><span class="dim">Policies decide what the key's user and groups may do.</span></div>
  </form>`);
}

/** @param {{created: Json, onDone: () => void}} props */
function Secret({ created, onDone }) {
  const [isCopied, setCopied] = useState(false);
  const action = useAction();
  const copy = () => action.run(() => navigator.clipboard.writeText(created.key).then(() => setCopied(true)));
  return card(`New key for ${shortName(created.subject)}`,
    notice("Copy the key now. It is shown only once.", "warn"),
    html`<div class="row">
      <input class="grow" aria-label="Key" readonly value=${created.key} onFocus=${(/** @type {{target: HTMLInputElement}} */ event) => event.target.select()} />
      ${navigator.clipboard && html`<button class="primary" onClick=${copy}>${isCopied ? "Copied" : "Copy"}</button>`}
      <button onClick=${onDone}>Done</button>
    </div>`,
    notice(action.error));
}
