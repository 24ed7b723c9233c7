// The frame of the console: login, navigation, time range and theme.
import { html, render, useEffect, useState } from "./vendor/preact.js";
import { setToken, token, useApi } from "./api.js";
import { Access } from "./access.js";
import { Subject } from "./activity.js";
import { Agents } from "./agents.js";
import { Approvals } from "./approvals.js";
import { Audit } from "./audit.js";
import { Budgets } from "./budgets.js";
import { Call } from "./call.js";
import { Compliance } from "./compliance.js";
import { Connect, Connected } from "./connections.js";
import { displayName, escapeInvisible } from "./display.js";
import { Home } from "./home.js";
import { Keys } from "./keys.js";
import { Login, completeLogin, logOut } from "./login.js";
import { MeshMap } from "./map.js";
import { Overview } from "./overview.js";
import { Playground } from "./playground.js";
import { Policies } from "./policies.js";
import { Proposals } from "./proposals.js";
import { RangePicker, link, route } from "./range.js";
import { Request } from "./request.js";
import { Requests } from "./requests.js";
import { Signals } from "./signals.js";
import { Spending } from "./spending.js";

/** @typedef {{path: string, title: string, Page: Function, needs?: string, hasRange?: boolean, isNamed?: boolean, under?: string}} Entry `under` is the menu entry that leads to it */

/** The menu leaves out a page whose action the viewer lacks. @type {Record<string, Entry[]>} */
const MENU = {
  Monitor: [
    { path: "", title: "Overview", Page: Overview, needs: "observe", hasRange: true },
    { path: "requests", title: "Requests", Page: Requests, hasRange: true },
    { path: "map", title: "Map", Page: MeshMap, hasRange: true },
    { path: "agents", title: "Agents", Page: Agents, hasRange: true, isNamed: true },
    { path: "spending", title: "Spending", Page: Spending, hasRange: true },
    { path: "why", title: "Why", Page: Request },
  ],
  Use: [
    { path: "home", title: "Your page", Page: Home, hasRange: true },
    { path: "call", title: "Call", Page: Call },
    { path: "playground", title: "Playground", Page: Playground, needs: "ask" },
    { path: "keys", title: "API keys", Page: Keys },
  ],
  Govern: [
    { path: "access", title: "Access", Page: Access, needs: "explain" },
    { path: "policies", title: "Policies", Page: Policies, needs: "explain" },
    { path: "budgets", title: "Budgets", Page: Budgets },
    { path: "signals", title: "Reflexes", Page: Signals, needs: "observe" },
  ],
  Review: [
    { path: "proposals", title: "Proposals", Page: Proposals },
    { path: "approvals", title: "Approvals", Page: Approvals },
    { path: "audit", title: "Audit trail", Page: Audit, needs: "audit" },
    { path: "compliance", title: "Compliance", Page: Compliance, needs: "audit" },
  ],
};
/** @type {Entry[]} */
const PAGES = [
  ...Object.values(MENU).flat(),
  { path: "request", title: "Request", Page: Request, under: "requests" },
  ...Object.entries({ caller: "Caller", user: "User", group: "Team", model: "Model" }).map(([path, title]) => ({ path, title, Page: Subject, hasRange: true, isNamed: true })),
  { path: "connect", title: "Connect", Page: Connect },
  { path: "connected", title: "Connect", Page: Connected },
];
const IS_LOOPBACK = ["127.0.0.1", "localhost", "[::1]"].includes(location.hostname);

/** @param {string} theme `system`, `light` or `dark` */
function setTheme(theme) {
  localStorage.setItem("theme", theme);
  document.documentElement.dataset.theme = theme;
}

function App() {
  const [, setChanges] = useState(0);
  useEffect(() => addEventListener("hashchange", () => setChanges((count) => count + 1)), []);
  const linked = token() && sessionStorage.getItem("from-link") && token();
  // Anyone can send a link with his own token, and would get the account that the user then connects.
  if (linked && !IS_LOOPBACK && location.hash.startsWith("#/connect")) {
    sessionStorage.setItem("refusal", "Log in yourself to connect an account");
    setToken(null);
  }
  return token() ? html`<${Shell} key=${linked} />` : html`<${Login} />`;
}

/** The router owns the URL's fragment, so the skip link moves the focus itself. @param {Event} event */
function skipMenu(event) {
  event.preventDefault();
  document.querySelector("main")?.focus();
}

/** @param {{current: Entry, isAllowed: (page: Entry) => boolean, name?: string}} props */
function Menu({ current, isAllowed, name }) {
  const [isOpen, setOpen] = useState(false);
  return html`<nav class=${isOpen ? "open" : ""} aria-label="Menu">
    <a class="skip button" href="#main" onClick=${skipMenu}>Skip to the content</a>
    <div class="brand"><img src="icon.svg" width="26" height="26" alt="" />kgents
      <button aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>Menu</button></div>
    ${Object.entries(MENU).map(([heading, pages]) => html`<div class="entries" role="group" aria-label=${heading}>
      <span aria-hidden="true">${heading}</span>
      ${pages.filter(isAllowed).map(({ path, title }) =>
        html`<a href=${link(path)} aria-current=${path === (current.under ?? current.path) ? "page" : undefined} onClick=${() => setOpen(false)}>${title}</a>`)}
    </div>`)}
    <div class="entries account">
      <b>${name && displayName(name)}</b>
      <select aria-label="Theme" onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => setTheme(event.target.value)}>
        ${["system", "light", "dark"].map((theme) => html`<option value=${theme} selected=${theme === localStorage.getItem("theme")}>Theme: ${theme}</option>`)}
      </select>
      <button onClick=${logOut}>Log out</button>
    </div>
  </nav>`;
}

function Shell() {
  const { data: member, error } = useApi("me");
  const { path: whole, query } = route();
  useEffect(() => scrollTo(0, 0), [whole, query.name, query.id]);
  if (!member && !error) return html`<main><p class="dim">Loading…</p></main>`;
  const isAllowed = (/** @type {Entry} */ { needs }) => !needs || !member || member.actions.includes(needs);
  const [path, server] = whole.split("/");
  const current = PAGES.find((page) => page.path === path && (path || isAllowed(page))) ?? MENU.Use[0];
  const name = current.isNamed && query.name && (["caller", "user"].includes(current.path) ? displayName : escapeInvisible)(query.name);
  document.title = `${name || current.title} · kgents`;
  return html`<div class="shell">
    <${Menu} current=${current} isAllowed=${isAllowed} name=${member?.name} />
    <main id="main" tabindex="-1">
      <header>
        <h1>${name ? html`<span class="dim">${current.title} / </span>${name}` : current.title}</h1>
        ${current.hasRange && !query.add && html`<${RangePicker} />`}
      </header>
      <${current.Page} key=${server && location.hash} kind=${path} server=${server} member=${member} query=${query} />
    </main>
  </div>`;
}

setTheme(localStorage.getItem("theme") ?? "system");
completeLogin().then(() => render(html`<${App} />`, document.body));
