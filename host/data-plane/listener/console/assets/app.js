// The frame of the console: login, navigation and theme.
import { html, render, useEffect, useState } from "./vendor/preact.js";
import { setToken, token } from "./api.js";
import { card, notice, submitted } from "./widgets.js";
import { Access } from "./access.js";
import { Agents } from "./agents.js";
import { Approvals } from "./approvals.js";
import { Audit } from "./audit.js";
import { Budgets } from "./budgets.js";
import { Call } from "./call.js";
import { Compliance } from "./compliance.js";
import { Keys } from "./keys.js";
import { Overview } from "./overview.js";
import { Playground } from "./playground.js";
import { Policies } from "./policies.js";
import { Proposals } from "./proposals.js";
import { Signals } from "./signals.js";

const PAGES = [
  { path: "", title: "Overview", Page: Overview },
  { path: "agents", title: "Agents", Page: Agents },
  { path: "call", title: "Call", Page: Call },
  { path: "playground", title: "Playground", Page: Playground },
  { path: "audit", title: "Audit trail", Page: Audit },
  { path: "access", title: "Access", Page: Access },
  { path: "policies", title: "Policies", Page: Policies },
  { path: "proposals", title: "Proposals", Page: Proposals },
  { path: "approvals", title: "Approvals", Page: Approvals },
  { path: "budgets", title: "Budgets", Page: Budgets },
  { path: "keys", title: "API keys", Page: Keys },
  { path: "signals", title: "Reflexes", Page: Signals },
  { path: "compliance", title: "Compliance", Page: Compliance },
];

/** @param {string} theme `system`, `light` or `dark` */
function setTheme(theme) {
  localStorage.setItem("theme", theme);
  document.documentElement.dataset.theme = theme;
}

function Login() {
  const login = submitted((fields) => {
    sessionStorage.removeItem("refusal");
    setToken(fields.token);
  });
  return html`<main class="login">${card("Log in to kgents",
    notice(sessionStorage.getItem("refusal") ?? undefined),
    html`<p>Run <code>kgents ui</code>, or paste an API key or the output of <code>kgents token</code>.</p>
      <form class="row" onSubmit=${login}>
        <input class="grow" name="token" type="password" aria-label="Token" autocomplete="off" required pattern="\\s*[!-~]+\\s*" ref=${(/** @type {HTMLElement | null} */ input) => input?.focus()} />
        <button class="primary">Log in</button>
      </form>`)}</main>`;
}

function App() {
  const [, setChanges] = useState(0);
  useEffect(() => addEventListener("hashchange", () => setChanges((count) => count + 1)), []);
  if (!token()) return html`<${Login} />`;
  const [path, search] = location.hash.slice(2).split("?");
  const current = PAGES.find((page) => page.path === path) ?? PAGES[0];
  document.title = `${current.title} · kgents`;
  return html`<div class="shell">
    <nav>
      <div class="brand"><img src="icon.svg" width="26" height="26" alt="" />kgents</div>
      ${PAGES.map((page) => html`<a href="#/${page.path}" aria-current=${page === current ? "page" : undefined}>${page.title}</a>`)}
    </nav>
    <main>
      <header>
        <h1>${current.title}</h1>
        <select aria-label="Theme" onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => setTheme(event.target.value)}>
          ${["system", "light", "dark"].map((name) => html`<option value=${name} selected=${name === localStorage.getItem("theme")}>Theme: ${name}</option>`)}
        </select>
        <button onClick=${() => setToken(null)}>Log out</button>
      </header>
      <${current.Page} query=${Object.fromEntries(new URLSearchParams(search))} />
    </main>
  </div>`;
}

setTheme(localStorage.getItem("theme") ?? "system");
render(html`<${App} />`, document.body);
