// Shows the policies in force, and proposes a change to one.
import { html } from "./vendor/preact.js";
import { call, useAction, useApi } from "./api.js";
import { escapeInvisible, escapeLines } from "./display.js";
import { Explain } from "./explain.js";
import { card, field, link, loaded, notice, submitted } from "./widgets.js";

/** @import { Json } from "./api.js" */

/** @param {string} agent */
const allowEveryone = (agent) => `@id(${JSON.stringify(`allow-${agent}`)})
permit (
  principal in Group::"everyone",
  action in [Action::"use"],
  resource == Agent::${JSON.stringify(agent)}
);
`;

/** @param {{query: Record<string, string>}} props */
export function Policies({ query }) {
  const key = JSON.stringify(query);
  if (query.allow) return html`<${Editor} key=${key} name="allow-${query.allow}" text=${allowEveryone(query.allow)} />`;
  if (query.new) return html`<${Editor} key=${key} text="" />`;
  return html`<${InForce} key=${key} query=${query} />`;
}

/** @param {{query: Record<string, string>}} props */
function InForce({ query }) {
  const response = useApi("policies");
  if (query.edit) {
    return loaded(response, ({ policies }) => {
      const policy = policies.find((/** @type {Json} */ one) => one.target === query.edit && one.text !== null);
      return policy ? html`<${Editor} target=${policy.target} text=${policy.text} />` : notice(`You may read no policy named \`${query.edit}\`.`);
    });
  }
  return html`<${Explain} query=${query} />
    <div class="row"><h3 class="grow">Policies in force</h3><a class="button" href=${link("policies", { new: "on" })}>New policy</a></div>
    ${loaded(response, ({ policies, problems }) => html`
      ${notice(problems.length > 0 && `Some files did not load, so their last valid versions stay in force.\n${problems.join("\n")}`)}
      ${policies.length > 0 ? policies.map(source) : html`<p class="dim">None.</p>`}`)}`;
}

/** @param {Json} policy */
function source({ name, namespace, target, text }) {
  const title = escapeInvisible(namespace ? `${name} (namespace ${namespace})` : name);
  if (text === null) return card(title, html`<p class="dim">Reading it needs the action <code>approve</code> on <code>${target ?? "Policy/*"}</code>.</p>`);
  return card(title, html`<pre tabindex="0">${escapeLines(text)}</pre>`, target
    ? html`<p class="row"><a class="button" href=${link("policies", { edit: target })} aria-label="Edit ${title}">Edit</a></p>`
    : html`<p class="dim">The console cannot propose a change to this file. Edit it in the mesh folder.</p>`);
}

/** @param {{target?: string, name?: string, text: string}} props a new policy has no `target` */
function Editor({ target, name, text }) {
  const action = useAction();
  const propose = submitted((fields) => action.run(async () => {
    const draft = { target: target ?? `Policy/${fields.name}`, content: `${fields.content ?? ""}\n`, reason: fields.reason };
    const proposal = await call("proposals", draft);
    // Stay here after a failed check, so that the text can be corrected.
    if (proposal.phase === "Failed") throw new Error(`The proposal failed: ${proposal.steps.at(-1).message}`);
    location.assign(link("proposals", { id: proposal.id }));
  }));
  return card(target ? `Edit ${target}` : "New policy", html`<form class="stack" onSubmit=${propose}>
    ${!target && field("Name", html`<input name="name" required defaultValue=${name} />`, "Lower-case letters, digits and hyphens. In Kubernetes, NAMESPACE/NAME names a tenant's policy.")}
    ${field("Cedar text", html`<textarea class="code" name="content" rows="18" required spellcheck=${false} defaultValue=${text} />`)}
    ${field("Reason", html`<input name="reason" required />`, "For the reviewers.")}
    ${notice(action.error)}
    <div class="row">
      <button class="primary" disabled=${action.isBusy}>Propose</button><a class="button" href=${link("policies")}>Discard</a>
      <span class="dim">The mesh checks the text and runs the policy tests. Nothing changes until someone else approves it.</span>
    </div>
  </form>`);
}
