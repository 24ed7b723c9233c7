// Calls an agent with a message, or a tool with a form made from its schema, and shows the answers as they arrive.
import { html, useEffect, useState } from "./vendor/preact.js";
import { describe, messageOf, messages, request, useAction, useApi } from "./api.js";
import { approvalOf, needsInput, useConversation } from "./conversation.js";
import { escapeInvisible, escapeLines } from "./display.js";
import { parseField, readArguments, schemaFields } from "./schema-form.js";
import { Confirm, badge, card, field, link, loaded, notice, whyLink } from "./widgets.js";

/** @import { Json } from "./api.js" */
/** @import { Turn } from "./conversation.js" */
/** @typedef {{canStream: boolean, tools?: Json[], warning?: string}} Offer */
/** @typedef {{isBusy: boolean, send: (parts: Json[]) => void}} Sender */

const MCP_VERSION = "2026-07-28";
const TOOL_PAGES_MAX = 100;

/** @param {{query: Record<string, string>}} props */
export function Call({ query }) {
  const choose = (/** @type {{target: HTMLSelectElement}} */ event) => location.assign(link("call", { agent: event.target.value }));
  return loaded(useApi("agents"), ({ agents }) => {
    const agent = agents.find((/** @type {Json} */ one) => one.name === query.agent);
    return html`
      <div class="row">
        <label>Agent <select name="agent" value=${agent?.name ?? ""} onChange=${choose}>
          <option value="">Let the mesh choose</option>
          ${agents.map((/** @type {Json} */ one) => html`<option value=${one.name}>${one.name}</option>`)}
        </select></label>
        <span class="dim grow">${escapeInvisible(agent?.description ?? "")}</span>
      </div>
      ${query.agent && !agent ? notice(`No agent named \`${query.agent}\` is visible to you.`) : html`<${Session} key=${agent?.name ?? ""} agent=${agent} />`}`;
  });
}

/** The tools that the viewer may use, with their schemas. @param {string} base */
async function listTools(base) {
  const headers = { Accept: "application/json, text/event-stream", "MCP-Protocol-Version": MCP_VERSION, "MCP-Method": "tools/list" };
  const _meta = { "io.modelcontextprotocol/protocolVersion": MCP_VERSION, "io.modelcontextprotocol/clientCapabilities": {} };
  const tools = [];
  let cursor = /** @type {string | undefined} */ (undefined);
  for (let id = 1; id <= TOOL_PAGES_MAX; id += 1) {
    /** @type {Json} */
    const body = { jsonrpc: "2.0", id, method: "tools/list", params: { _meta, cursor } };
    for await (const { error, result } of messages(await request(`${base}mcp`, { body, headers }))) {
      if (error) throw new Error(describe(error));
      tools.push(...(result?.tools ?? []));
      if (result) cursor = result.nextCursor;
    }
    if (!cursor) return tools;
  }
  throw new Error(`the list has more than ${TOOL_PAGES_MAX} pages`);
}

/** @param {Json | undefined} agent @param {string} base @returns {Promise<Offer>} */
async function loadOffer(agent, base) {
  if (!agent) return { canStream: true };
  const { capabilities } = await (await request(`${base}.well-known/agent-card.json`, {})).json();
  const canStream = Boolean(capabilities?.streaming);
  if (!agent.interfaces.some((/** @type {Json} */ one) => one.binding === "MCP")) return { canStream };
  return listTools(base).then((tools) => ({ canStream, tools }), (error) => ({
    canStream,
    tools: agent.skills.map((/** @type {Json} */ skill) => ({ name: skill.id, description: skill.description, inputSchema: {} })),
    warning: `The tools' schemas did not load, so write the arguments as JSON: ${messageOf(error)}`,
  }));
}

/** @param {{agent?: Json}} props */
function Session({ agent }) {
  const base = agent ? `agents/${encodeURIComponent(agent.name)}/` : "";
  const [offer, setOffer] = useState(/** @type {{data?: Offer, error?: string}} */ ({}));
  useEffect(() => void loadOffer(agent, base).then((data) => setOffer({ data }), (error) => setOffer({ error: messageOf(error) })), [base]);
  const { turns, send, cancel, clear, isBusy } = useConversation(base);
  const cancelling = useAction();
  const last = turns.at(-1);
  return loaded(offer, ({ canStream, tools, warning }) => {
    const sender = { isBusy, send: (/** @type {Json[]} */ parts) => send(parts, canStream) };
    return html`${notice(warning, "warn")}<div class="grid two top">
      ${tools && !(last && needsInput(last))
        ? card("Tool", tools.length > 0 ? html`<${ToolForm} tools=${tools} ...${sender} />` : html`<p class="dim">This server has no tool that you may use.</p>`)
        : card(last ? "Follow-up" : "Message", html`<${MessageForm} ...${sender} />`)}
      ${card("Conversation",
        html`<div class="log" role="log" tabindex="0">
          <div class="stack">${last ? turns.map(turnView) : html`<p class="dim">The call runs with your rights, and counts against your budget.</p>`}</div>
        </div>`,
        isBusy && notice(cancelling.error),
        last && html`<p class="row">
          ${(isBusy || needsInput(last)) && html`<button disabled=${cancelling.isBusy} onClick=${() => cancelling.run(cancel)}>Cancel the call</button>`}
          ${!isBusy && html`<button onClick=${clear}>New conversation</button>`}
        </p>`)}
    </div>`;
  });
}

/** @param {Sender} props */
function MessageForm({ isBusy, send }) {
  const action = useAction();
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    const [text, data] = ["text", "data"].map((name) => String(new FormData(form).get(name)).trim());
    if (isBusy) return;
    action.run(async () => {
      if (!text && !data) throw new Error("Write a message first");
      send([...(text ? [{ text }] : []), ...(data ? [{ data: parseField({ name: "Data", text: data }) }] : [])]);
      form.reset();
    });
  };
  const sendOnEnter = (/** @type {KeyboardEvent & {target: HTMLTextAreaElement}} */ event) => {
    if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    event.target.form?.requestSubmit();
  };
  return html`<form class="stack" onSubmit=${submit}>
    ${field("Text", html`<textarea name="text" rows="4" onKeyDown=${sendOnEnter} />`, "Enter sends; Shift+Enter starts a new line.")}
    <details><summary>Structured data</summary>${field("Data", html`<textarea class="code" name="data" rows="4" />`, "JSON, sent as a data part.")}</details>
    ${notice(action.error)}
    <div class="row"><button class="primary" disabled=${isBusy}>Send</button></div>
  </form>`;
}

/** @param {Sender & {tools: Json[]}} props */
function ToolForm({ tools, isBusy, send }) {
  const [name, setName] = useState(tools[0].name);
  const [unconfirmed, setUnconfirmed] = useState(/** @type {Json | null} */ (null));
  const action = useAction();
  const tool = tools.find((one) => one.name === name) ?? tools[0];
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    action.run(async () => {
      const data = { tool: tool.name, arguments: readArguments(tool.inputSchema, new FormData(/** @type {HTMLFormElement} */ (event.target))) };
      if (tool.annotations?.readOnlyHint === true) send([{ data }]);
      else setUnconfirmed(data);
    });
  };
  const answer = (/** @type {boolean} */ isConfirmed) => {
    if (isConfirmed) send([{ data: unconfirmed }]);
    setUnconfirmed(null);
  };
  return html`<form class="stack" onSubmit=${submit}>
      ${field("Name", html`<select name="tool" value=${name} onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => setName(event.target.value)}>
        ${tools.map((one) => html`<option value=${one.name}>${escapeInvisible(one.name)}</option>`)}
      </select>`, escapeLines(tool.description ?? ""))}
      <div class="stack" key=${name}>${schemaFields(tool.inputSchema)}</div>
      ${notice(action.error)}
      <div class="row"><button class="primary" disabled=${isBusy}>Call the tool</button></div>
    </form>
    ${unconfirmed && html`<${Confirm} question="Call ${escapeInvisible(name)}?" verb="Call" onAnswer=${answer}>
      <p>This tool may change or delete data.</p>${jsonView(unconfirmed.arguments)}
    <//>`}`;
}

/** @param {unknown} value */
const jsonView = (value) => html`<pre class="whole">${escapeLines(JSON.stringify(value, null, 2))}</pre>`;

/** Shows parts as text. A file is named, and never fetched or linked. @param {Json[]} parts */
function partsView(parts) {
  const text = parts.map((part) => part.text ?? "").join("");
  return html`${text && html`<p class="text">${escapeLines(text)}</p>`}${parts.filter((part) => !("text" in part)).map((part) => {
    if (!("data" in part)) return html`<p class="dim">File: ${escapeInvisible([part.filename, part.mediaType, part.url].filter(Boolean).join(", "))}</p>`;
    return text ? html`<details><summary>Data</summary>${jsonView(part.data)}</details>` : jsonView(part.data);
  })}`;
}

/** @param {Turn} turn */
function turnView(turn) {
  const approval = approvalOf(turn);
  // Leaving the page ends the wait, so the approval opens in a new tab. `opener` gives that tab the token.
  return html`<div class="turn sent">${partsView(turn.sent)}</div>
    <div class="turn">
      <div class="row">${badge(approval ? "waiting for approval" : turn.state)}<span class="dim">${turn.agent}</span></div>
      ${turn.artifacts.map((artifact) => partsView(artifact.parts ?? []))}${partsView(turn.said)}
      ${approval && html`<p class="dim">Keep this page open, and send <a href=${link("approvals", { id: approval })} target="_blank" rel="opener">the approval's address</a> to a reviewer.</p>`}
      ${turn.state === "stopped" && html`<p class="dim">The console stopped waiting. The agent may still finish the call.</p>`}
      ${notice(turn.error)}
      ${!turn.error && turn.event && ["failed", "rejected"].includes(turn.state) && html`<p>Why it failed: ${whyLink(turn.event)}</p>`}
      ${turn.isDenied && html`<p><a href=${link("audit", { outcome: "denied" })}>Find the denial in the audit trail</a></p>`}
    </div>`;
}
