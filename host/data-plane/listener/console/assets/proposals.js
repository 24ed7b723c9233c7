// Lists proposals, and shows one for review.
import { html } from "./vendor/preact.js";
import { call, useAction, useApi } from "./api.js";
import { badge, card, facts, headline, link, loaded, notice, shortName, submitted, table, utc } from "./widgets.js";

/** @import { Json } from "./api.js" */

const ROWS_MAX = 200;

/** @param {{query: Record<string, string>}} props */
export function Proposals({ query }) {
  const path = query.id ? `proposals/${encodeURIComponent(query.id)}` : "proposals";
  const response = useApi(path, 2000);
  return loaded(response, (data) => (query.id ? html`<${Review} key=${path} proposal=${data} path=${path} reload=${response.reload} />` : list(data.proposals)));
}

/** @param {Json[]} all */
function list(all) {
  const waits = (/** @type {Json} */ one) => Number(one.phase === "Reviewing");
  const shown = [...all].sort((a, b) => waits(b) - waits(a) || b.created_ms - a.created_ms).slice(0, ROWS_MAX);
  const rows = shown.map((one) => [
    html`<a href=${link("proposals", { id: one.id })}>${one.target}</a>`, badge(one.phase), one.risk && badge(one.risk.level), shortName(one.proposer), utc(one.created_ms), one.reason,
  ]);
  return card(`${rows.length} of ${all.length} proposals`, table(["Target", "Phase", "Risk", "Proposer", "UTC", "Reason"], rows, "None. Edit a policy, or run `kgents proposals create`.",
    undefined, shown.map((one) => one.id)));
}

/** @param {{proposal: Json, path: string, reload: () => void}} props */
function Review({ proposal, path, reload }) {
  const { risk } = proposal;
  const action = useAction();
  const decide = submitted(({ verb, comment }) => action.run(() => call(`${path}/${verb}`, { comment }).then(reload)));
  const tones = /** @type {Record<string, string>} */ ({ "+": "good", "-": "bad", "@": "dim" });
  return html`
    <div class="grid two">
      ${card(proposal.target, html`<p>${proposal.reason}</p>`, facts([
        ["Phase", badge(proposal.phase)],
        ["Proposer", shortName(proposal.proposer)],
        ["Approvals", `${proposal.approvers.length} of ${risk?.approvals ?? "?"}${risk?.needs_person ? ", one by a person" : ""}`],
      ]), html`<pre tabindex="0">${proposal.diff.trimEnd().split("\n").map((/** @type {string} */ line) => html`<span class=${tones[line[0]]}>${line}</span>`)}</pre>`,
      notice(action.error),
      proposal.phase === "Reviewing" && html`<p class="dim">The proposer cannot approve it. Send this page's address to a reviewer.</p>`,
      // The disabled first button keeps Enter in the comment from deciding.
      proposal.phase === "Reviewing" && html`<form class="row" onSubmit=${decide}>
        <button disabled hidden />
        <input class="grow" name="comment" aria-label="Comment" placeholder="Comment" />
        <button class="primary" name="verb" value="approve" disabled=${action.isBusy}>Approve</button>
        <button name="verb" value="reject" disabled=${action.isBusy}>Reject</button>
      </form>`)}
      ${card("Risk", risk ? [
        headline(risk.level, `score ${risk.score.toFixed(2)}`),
        notice(risk.widens_rights && "This may change rights or routing, so it never merges by itself.", "warn"),
        table(["Term", "Value", "Reason"], risk.terms.map((/** @type {Json} */ term) => [term.name, term.value.toFixed(2), term.reason]), "No terms."),
      ] : "Not assessed.")}
    </div>
    <div class="grid two">
      ${card("Checks", table(["Check", "Result", "Detail"], proposal.checks.map((/** @type {Json} */ check) => [check.name, badge(check.passed ? "passed" : "failed"), check.detail]), "None has run."))}
      ${card("History", table(["UTC", "Phase", "By", "Message"], proposal.steps.map((/** @type {Json} */ step) => [utc(step.at_ms), step.phase, step.by && shortName(step.by), step.message]), ""))}
    </div>`;
}
