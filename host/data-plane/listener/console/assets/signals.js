// Reflexes, and the pheromones that they sense.
import { html } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { escapeInvisible } from "./display.js";
import { badge, bar, card, link, loaded, number, shortName, table } from "./widgets.js";

/** @import { Json } from "./api.js" */

/** @param {Json} reflex */
const trigger = ({ calls, trigger }) => (calls ? `${calls.phase}: ${calls.kinds.join(", ")}` : Object.keys(trigger)[0]);

/** @param {Json} reflex */
const matched = (reflex) => escapeInvisible(Object.entries(reflex.matched ?? {}).map(([what, runs]) => `${what} ${number(runs)}`).join(", "));

/** The table of rules that are not loaded stands for the placeholders. @param {Json} reflex */
const isRule = ({ name }) => !name.endsWith("---missing");

/** The rules whose current definition is not in force. @param {Json[]} rules */
const unloaded = (rules) => table(["Reflex", "State", "Effect", "Cause"], rules.map((one) => [
  escapeInvisible(one.name), badge(one.state), effect(one), escapeInvisible(one.reason),
]), "None.");

/** @param {Json} rule */
function effect({ state, blocks_calls, has_active_version }) {
  if (blocks_calls) return state === "loading" ? "Its calls wait" : "Its calls are refused";
  return has_active_version ? "Its previous version runs" : "";
}

/** @param {{query: Record<string, string>}} props */
export function Signals({ query }) {
  const reflexes = useApi("reflexes", 3000);
  const chosen = useApi(query.name ? `reflexes/${encodeURIComponent(query.name)}` : null, 3000);
  const pheromones = useApi("pheromones?limit=100", 2000);
  return html`
    ${reflexes.data?.unloaded && card("Not loaded", unloaded(reflexes.data.unloaded))}
    ${card("Reflexes", loaded(reflexes, (data) => table(["Reflex", "State", "Mode", "Trigger", "Runs", "Fired", "Faults", "Matched"], data.reflexes.filter(isRule).map((/** @type {Json} */ one) => [
      html`<a href=${link("signals", { name: one.name })}>${one.name}</a>`, badge(one.state), one.mode, trigger(one), number(one.runs), number(one.fired), number(one.faults), matched(one),
    ]), "None. Add one to the mesh folder's reflexes/.")))}
    ${query.name && card(query.name, loaded(chosen, (one) => html`<p>${one.description}</p>
      ${table(["Time", "Result", "Actions"], one.lately.map((/** @type {Json} */ run) => [run.at, run.came, run.why ?? run.did.join("; ")]), "It has not run.")}`))}
    ${card("Strongest pheromones", loaded(pheromones, (data) => table(["Type", "Target", "Source", "Intensity", "", "Half-life"], data.pheromones.map((/** @type {Json} */ one) => [
      one.type, one.target, shortName(one.source), one.intensity.toFixed(2), bar([[one.intensity, one.type === "WARNING" ? "bad" : "accent"]]), `${one.halfLifeMinutes} min`,
    ]), "None.")))}`;
}
