// Shows who can use an agent, and grants or revokes each of its tools with a switch.
import { html, useEffect, useState } from "./vendor/preact.js";
import { call, messageOf, request, useAction, useApi } from "./api.js";
import { displayName, escapeInvisible } from "./display.js";
import { badge, card, field, link, loaded, notice, submitted, table } from "./widgets.js";

/** @import { Json } from "./api.js" */

const KINDS = { group: "Group", user: "User", calling_agent: "Calling agent" };

/** @param {Json} caller */
const label = (caller) => (caller.user ? `user ${displayName(caller.user)}` : escapeInvisible(Object.entries(caller).flat().join(" ").replace(/^calling_/, "")));

/** @param {Json} entry */
const verdict = (entry) => html`${badge(entry.verdict === "approval" ? "needs approval" : entry.verdict)}${entry.depends_on_arguments && " depends on arguments"}`;

/** @param {Json} grant @returns {Promise<string[]>} */
const revoke = async (grant) => (await (await request(`v1/access/grants/${encodeURIComponent(grant.id)}`, { method: "DELETE" })).json()).notes;

/** @param {{query: Record<string, string>}} props */
export function Access({ query }) {
  const response = useApi("agents");
  const choose = submitted((fields) => location.assign(link("access", fields)));
  const key = JSON.stringify(query);
  return html`${loaded(response, ({ agents }) => card("Choose", html`<form class="stack" key=${key} onSubmit=${choose}>
      <div class="fields">
        ${field("Agent", html`<select name="agent" required>
          <option value="">choose…</option>
          ${agents.map((/** @type {Json} */ { name }) => html`<option value=${name} selected=${name === query.agent}>${name}</option>`)}
        </select>`)}
        ${field("For", html`<select name="kind">${Object.entries(KINDS).map(([kind, title]) => html`<option value=${kind} selected=${kind === query.kind}>${title}</option>`)}</select>`)}
        ${field("Name", html`<input name="name" placeholder="empty: all callers" defaultValue=${query.name} />`)}
      </div>
      <div class="row"><button class="primary">Show</button><span class="dim">With a name, each tool has a switch.</span></div>
    </form>`))}
    <${Report} key=${key} agent=${query.agent} kind=${query.kind ?? "group"} name=${query.agent && query.name} />`;
}

/** @param {{agent?: string, kind: string, name?: string}} props */
function Report({ agent, kind, name }) {
  const [state, setState] = useState(/** @type {{data?: Json, error?: string}} */ ({}));
  const [notes, setNotes] = useState(/** @type {string[]} */ ([]));
  const action = useAction();
  const caller = name && (kind === "group" ? { groups: [name] } : { [kind]: name });
  const load = () => call("access/explain", { agent, ...caller, all: Boolean(name) }).then(
    (data) => setState({ data }),
    (error) => setState((last) => ({ ...last, error: messageOf(error) })),
  );
  useEffect(() => void load(), []);
  /** Runs a change, which returns its notes. The table then shows what the mesh decides, also after a failure. @param {() => Promise<string[]>} work */
  const change = (work) => action.run(async () => {
    setNotes([]);
    setNotes(await work().finally(load));
  });
  const grantRow = (/** @type {Json} */ grant) => [
    html`<code>${grant.id}</code>`, label(grant.caller), grant.agent ?? "",
    escapeInvisible((grant.tools ?? grant.models ?? grant.permits?.map((/** @type {Json} */ it) => it.action) ?? ["everything"]).join(", ")) + (grant.approval ? ", with approval" : "") + (grant.suspended ? " (suspended)" : ""),
    html`<button class="bad" aria-label="Revoke ${grant.id}" disabled=${action.isBusy} onClick=${() => change(() => revoke(grant))}>Revoke</button>`,
  ];
  const callerRow = (/** @type {Json} */ entry) => {
    const [[callerKind, callerName]] = Object.entries(entry.caller);
    return [
      html`<a href=${link("access", { agent: entry.agent, kind: callerKind, name: callerName })}>${label(entry.caller)}</a>`,
      escapeInvisible(`${entry.kind} ${entry.name}`), verdict(entry), escapeInvisible(entry.policy),
    ];
  };
  return loaded(state, (report) => html`
    ${notice(action.error)}${notice([...new Set([...notes, ...report.notes])].join("\n"), "dim")}
    ${agent && (name
      ? html`<${Switches} report=${report} isBusy=${action.isBusy} change=${change} />`
      : card("Callers", table(["Caller", "What", "Access", "Policy"], report.access.map(callerRow), "Nobody has access.")))}
    ${card("Grants", table(["ID", "Caller", "Agent", "What", "Action"], report.grants.map(grantRow), "None."))}`);
}

/** @param {{report: Json, isBusy: boolean, change: (work: () => Promise<string[]>) => void}} props */
function Switches({ report: { access, grants }, isBusy, change }) {
  const tools = access.filter((/** @type {Json} */ entry) => entry.kind === "tool").map((/** @type {Json} */ entry) => entry.name);
  const row = (/** @type {Json} */ entry) => {
    const { caller, agent, kind, name } = entry;
    const title = escapeInvisible(`${kind} ${name}`);
    const isOwn = (/** @type {Json} */ grant) => JSON.stringify(grant.caller) === JSON.stringify(caller);
    const own = grants.filter(isOwn).filter((/** @type {Json} */ grant) => (kind === "tool" ? grant.tools?.includes(name) : !grant.tools));
    const isHeld = own.some((/** @type {Json} */ grant) => grant.approval);
    /** New grants come before revocations, so that no other tool is interrupted. @param {{approval: boolean} | null} wanted */
    const set = (wanted) => change(async () => {
      const made = wanted && await call("access/grants", { ...caller, agent, tools: kind === "tool" ? [name] : null, ...wanted });
      for (const old of own.filter((/** @type {Json} */ grant) => grant.id !== made?.id)) {
        const rest = (old.tools ?? []).filter((/** @type {string} */ tool) => tool !== name && tools.includes(tool));
        if (rest.length > 0) await call("access/grants", { ...caller, agent, tools: rest, approval: old.approval });
        await revoke(old);
      }
      return [];
    });
    const control = (/** @type {string} */ verb, /** @type {boolean} */ isOn, /** @type {() => void} */ toggle) =>
      ["tool", "agent"].includes(kind) && html`<input type="checkbox" role="switch" aria-label="${verb} ${title}" checked=${isOn} disabled=${isBusy}
        onClick=${(/** @type {Event} */ event) => { event.preventDefault(); toggle(); }} />`;
    return [
      control("Grant", own.length > 0, () => set(own.length > 0 ? null : { approval: false })),
      control("Require approval for", isHeld, () => set({ approval: !isHeld })),
      title, escapeInvisible(entry.groups.join(", ")), verdict(entry), escapeInvisible(entry.policy),
    ];
  };
  return card("Access", table(["Granted", "With approval", "What", "Groups", "Result", "Deciding policy"], access.map(row), "The server has not listed its tools yet."),
    html`<p class="dim">A switch changes only this caller's own grants. The result also covers its groups and all other policies.</p>`);
}
