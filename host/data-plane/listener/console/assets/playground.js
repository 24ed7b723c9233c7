// Routes a question without sending it, explains the decision, and takes feedback.
import { html, useState } from "./vendor/preact.js";
import { call, useAction } from "./api.js";
import { badge, bar, card, facts, headline, notice, percent, submitted, table } from "./widgets.js";

/** @import { Json } from "./api.js" */

export function Playground() {
  const [decision, setDecision] = useState(/** @type {Json | null} */ (null));
  const action = useAction();
  const route = submitted(({ text }) => action.run(async () => {
    setDecision(null);
    setDecision({ ...(await call("route", { text, explain: true })), text });
  }));
  return html`
    <form class="row" onSubmit=${route}>
      <input class="grow" name="text" aria-label="Question" placeholder="A question, such as: how many tokens are left?" required />
      <button class="primary" disabled=${action.isBusy}>Route</button>
    </form>
    ${notice(action.error)}
    ${decision ? explained(decision) : html`<p class="dim">Shows which agent would get a question, and why. No agent is called.</p>`}`;
}

/** @param {Json} decision */
function explained(decision) {
  const candidates = [...(decision.agent ? [decision] : []), ...decision.alternatives];
  return html`
    ${notice(decision.denied)}${notice(decision.degraded, "warn")}
    <div class="grid two">
      ${card("Decision", headline(decision.agent ?? "No agent", decision.cluster ?? ""), html`<p>${decision.reason}</p>`,
        facts([["Method", decision.method], ["Confidence", percent(decision.confidence)], ["Policy", decision.policy?.policy ?? "none"]]))}
      ${card("Candidates", table(["Agent", "Confidence", ""],
        candidates.map((one) => [one.agent, percent(one.confidence), bar([[one.confidence, "accent"]])]), "None."))}
    </div>
    ${card("Steps", table(["Step", "", "Result"],
      (decision.explanation?.rungs ?? []).map((/** @type {Json} */ step) => [step.rung, badge(step.decided ? "decided" : "undecided"), step.says]), "No explanation."))}
    <${Feedback} key=${decision.id} decision=${decision} />`;
}

/** @param {{decision: Json}} props */
function Feedback({ decision }) {
  const [isSaved, setSaved] = useState(false);
  const action = useAction();
  const send = submitted(({ verdict, shouldBe }) => action.run(async () => {
    await call("router/feedback", { decision: decision.id, verdict, text: decision.text, shouldBe: verdict === "wrong" ? shouldBe : undefined });
    setSaved(true);
  }));
  return card("Was this right?", notice(action.error), isSaved
    ? notice("Saved. The router learns from it.", "good")
    : html`<div class="row">
        <form onSubmit=${send}><button name="verdict" value="right" disabled=${action.isBusy}>Right</button></form>
        <form class="row" onSubmit=${send}>
          <button name="verdict" value="wrong" disabled=${action.isBusy}>Wrong</button>
          <label>It should be <input name="shouldBe" list="candidates" placeholder="agent (optional)" /></label>
          <datalist id="candidates">${decision.alternatives.map((/** @type {Json} */ one) => html`<option value=${one.agent} />`)}</datalist>
        </form>
      </div>`);
}
