// The login page: single sign-on, or a pasted token.
import { html, useEffect, useState } from "./vendor/preact.js";
import { messageOf, setSession, setToken, signOn, useAction } from "./api.js";
import { card, notice, submitted } from "./widgets.js";

/** @import { Json } from "./api.js" */

/** The mesh's URL, and its issuer if it has single sign-on. @returns {Json} */
export function useLoginSettings() {
  const [settings, setSettings] = useState({});
  useEffect(() => void signOn("settings").then(setSettings, (error) => setSettings({ error: messageOf(error) })), []);
  return settings;
}

/** Ends this tab's login. The issuer then asks again who logs in. */
export function logOut() {
  sessionStorage.setItem("logged-out", "yes");
  setToken(null);
}

async function begin() {
  const { url, state, attempt } = await signOn("begin", { reauthenticate: Boolean(sessionStorage.getItem("logged-out")) });
  sessionStorage.setItem("attempt", JSON.stringify({ state, attempt, page: location.hash }));
  location.assign(url);
}

/** Completes single sign-on if the issuer has just redirected here, and returns to the earlier page. */
export async function completeLogin() {
  const [path, ...search] = location.hash.split("?");
  if (path !== "#/logged-in") return;
  const query = Object.fromEntries(new URLSearchParams(search.join("?")));
  const { state, attempt, page } = JSON.parse(sessionStorage.getItem("attempt") ?? "{}");
  history.replaceState(null, "", page || "#/");
  try {
    if (!state || state !== query.state) throw new Error("This login did not begin in this tab; log in again");
    sessionStorage.removeItem("attempt");
    if (!query.code) throw new Error(`The issuer refused the login: ${query.error_description ?? query.error}`);
    const session = await signOn("complete", { attempt, code: query.code, iss: query.iss });
    setToken(null);
    setSession(session);
    for (const name of ["refusal", "logged-out"]) sessionStorage.removeItem(name);
  } catch (error) {
    sessionStorage.setItem("refusal", messageOf(error));
  }
}

export function Login() {
  const { url, issuer, error } = useLoginSettings();
  const action = useAction();
  const login = submitted((fields) => {
    sessionStorage.removeItem("refusal");
    setToken(fields.token);
  });
  // The issuer returns to the mesh's public URL, where another origin's storage is missing.
  const signOnButton = () => (new URL(url).origin === location.origin
    ? html`<button class="primary" onClick=${() => action.run(begin)}>Log in with ${new URL(issuer).host}</button>`
    : html`<a class="button primary" href="${url}/ui/${location.hash}">Log in at ${new URL(url).host}</a>`);
  return html`<main class="login">${card("Log in to kgents",
    notice(action.error ?? sessionStorage.getItem("refusal") ?? error),
    html`<div class="row">${issuer && signOnButton()}</div>
      <p>${issuer ? "Or" : html`Run <code>kgents ui</code>, or`} paste an API key or the output of <code>kgents token</code>.</p>
      <form class="row" onSubmit=${login}>
        <input class="grow" name="token" type="password" aria-label="Token" autocomplete="off" required pattern="\\s*[!-~]+\\s*" ref=${(/** @type {HTMLElement | null} */ input) => input?.focus()} />
        <button class=${issuer ? "" : "primary"}>Log in</button>
      </form>`)}</main>`;
}
