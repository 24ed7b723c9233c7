// The frame of the console: login, navigation and theme.
import { html, render, useEffect, useState } from "./vendor/preact.js";
import { setToken, token, useApi } from "./api.js";
import { Access } from "./access.js";
import { Agents } from "./agents.js";
import { Approvals } from "./approvals.js";
import { Audit } from "./audit.js";
import { Budgets } from "./budgets.js";
import { Call } from "./call.js";
import { Compliance } from "./compliance.js";
import { Connect, Connected } from "./connections.js";
import { Home } from "./home.js";
import { Keys } from "./keys.js";
import { Login, completeLogin, logOut } from "./login.js";
import { Overview } from "./overview.js";
import { Playground } from "./playground.js";
import { Policies } from "./policies.js";
import { Proposals } from "./proposals.js";
import { Signals } from "./signals.js";
import { Why } from "./why.js";

/** The menu leaves out a page whose action the viewer lacks. @type {{path: string, title: string, Page: Function, needs?: string}[]} */
const PAGES = [
  { path: "home", title: "Your page", Page: Home },
  { path: "", title: "Overview", Page: Overview, needs: "observe" },
  { path: "agents", title: "Agents", Page: Agents },
  { path: "call", title: "Call", Page: Call },
  { path: "playground", title: "Playground", Page: Playground, needs: "ask" },
  { path: "why", title: "Why", Page: Why },
  { path: "audit", title: "Audit trail", Page: Audit, needs: "audit" },
  { path: "access", title: "Access", Page: Access, needs: "explain" },
  { path: "policies", title: "Policies", Page: Policies, needs: "explain" },
  { path: "proposals", title: "Proposals", Page: Proposals },
  { path: "approvals", title: "Approvals", Page: Approvals },
  { path: "budgets", title: "Budgets", Page: Budgets },
  { path: "keys", title: "API keys", Page: Keys },
  { path: "signals", title: "Reflexes", Page: Signals, needs: "observe" },
  { path: "compliance", title: "Compliance", Page: Compliance, needs: "audit" },
];
const CONNECTION_PAGES = [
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

function Shell() {
  const { data: member, error } = useApi("me");
  if (!member && !error) return html`<main><p class="dim">Loading…</p></main>`;
  const menu = PAGES.filter(({ needs }) => !needs || !member || member.actions.includes(needs));
  const [route, ...search] = location.hash.slice(2).split("?");
  const [path, server] = route.split("/");
  const current = (path ? [...PAGES, ...CONNECTION_PAGES] : menu).find((page) => page.path === path) ?? PAGES[0];
  document.title = `${current.title} · kgents`;
  return html`<div class="shell">
    <nav>
      <div class="brand"><img src="icon.svg" width="26" height="26" alt="" />kgents</div>
      ${menu.map((page) => html`<a href="#/${page.path}" aria-current=${page === current ? "page" : undefined}>${page.title}</a>`)}
    </nav>
    <main>
      <header>
        <h1>${current.title}</h1>
        <select aria-label="Theme" onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => setTheme(event.target.value)}>
          ${["system", "light", "dark"].map((name) => html`<option value=${name} selected=${name === localStorage.getItem("theme")}>Theme: ${name}</option>`)}
        </select>
        <span class="dim">${member?.name}</span>
        <button onClick=${logOut}>Log out</button>
      </header>
      <${current.Page} key=${server && location.hash} server=${server} member=${member} query=${Object.fromEntries(new URLSearchParams(search.join("?")))} />
    </main>
  </div>`;
}

setTheme(localStorage.getItem("theme") ?? "system");
completeLogin().then(() => render(html`<${App} />`, document.body));
