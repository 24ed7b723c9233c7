// A conversation over A2A: sends messages, follows their tasks, and cancels them. Tools are called this way too.
import { useEffect, useRef, useState } from "./vendor/preact.js";
import { describe, messageOf, messages, request } from "./api.js";

/** @import { Json } from "./api.js" */
/**
 * A message and its answer so far.
 * @typedef {object} Turn
 * @property {Json[]} sent the message's parts
 * @property {string} state `sending`, `stopped`, or a task's state such as `input required`
 * @property {Json[]} said the parts of the agent's latest message
 * @property {Json[]} artifacts
 * @property {string} [agent]
 * @property {string} [event]
 * @property {string} [taskId]
 * @property {string} [contextId]
 * @property {string} [error]
 * @property {boolean} [isDenied]
 */

const POLL_MS = 2000;
const HELD = "kgents-apr-";
const headers = { "A2A-Version": "1.0" };

/** @param {Turn} turn */
export const isRunning = (turn) => !turn.error && ["sending", "submitted", "working"].includes(turn.state);

/** @param {Turn} turn */
export const needsInput = (turn) => ["input required", "auth required"].includes(turn.state);

/** The id of the approval that a turn waits for. @param {Turn} turn */
export const approvalOf = (turn) => (isRunning(turn) && turn.taskId?.startsWith(HELD) ? turn.taskId.slice("kgents-".length) : undefined);

/** @param {Json[]} artifacts @param {Json} update */
function withArtifact(artifacts, { artifact, append }) {
  const known = artifacts.find((one) => one.artifactId === artifact.artifactId);
  if (!known) return [...artifacts, artifact];
  return artifacts.map((one) => (one !== known ? one : append ? { ...one, parts: [...one.parts, ...artifact.parts] } : artifact));
}

/** Applies one `StreamResponse`. @param {Turn} turn @param {Json} event @returns {Turn} */
function advance(turn, { error, message, task, statusUpdate, artifactUpdate }) {
  if (error) throw new Error(describe(error), { cause: error.code });
  const source = task ?? statusUpdate ?? artifactUpdate ?? message ?? {};
  const next = { ...turn, taskId: task?.id ?? source.taskId ?? turn.taskId };
  // The context of a held message is the mesh's, and unknown to the agent.
  if (source.contextId && !source.contextId.startsWith(HELD)) next.contextId = source.contextId;
  if (message) return { ...next, said: message.parts ?? [], state: "completed" };
  if (artifactUpdate) return { ...next, artifacts: withArtifact(turn.artifacts, artifactUpdate) };
  if (!source.status) return next;
  return {
    ...next,
    state: String(source.status.state).replace("TASK_STATE_", "").replace("_", " ").toLowerCase(),
    said: source.status.message?.parts ?? (approvalOf(turn) ? [] : turn.said),
    artifacts: task?.artifacts ?? turn.artifacts,
  };
}

/** @param {string} base the agent's path with a final slash; empty to let the mesh route */
export function useConversation(base) {
  const [turns, setTurns] = useState(/** @type {Turn[]} */ ([]));
  const connection = useRef(new AbortController());
  useEffect(() => () => connection.current.abort(), []);
  const last = turns.at(-1);
  const change = (/** @type {(turn: Turn) => Turn} */ how) => setTurns((all) => all.map((turn, index) => (index === turns.length - 1 ? how(turn) : turn)));
  const taskPath = (/** @type {string} */ id) => `${base}tasks/${encodeURIComponent(id)}`;

  /** Sends a message, and follows it until it ends or needs input. @param {Json[]} parts @param {boolean} canStream */
  async function send(parts, canStream) {
    const { signal } = (connection.current = new AbortController());
    /** @type {Turn} */
    let turn = { sent: parts, state: "sending", said: [], artifacts: [], contextId: last?.contextId };
    const show = (/** @type {Turn} */ next) => {
      turn = next;
      if (!signal.aborted) setTurns([...turns, next]);
    };
    show(turn);
    // `randomUUID` is missing on a page that is served over plain HTTP.
    const messageId = crypto.getRandomValues(new Uint32Array(4)).join("-");
    const message = { messageId, role: "ROLE_USER", parts, contextId: last?.contextId, taskId: last && needsInput(last) ? last.taskId : undefined };
    try {
      const response = await request(`${base}message:${canStream ? "stream" : "send"}`, { body: { message }, headers, signal });
      turn.agent = response.headers.get("kgents-agent") ?? undefined;
      turn.event = response.headers.get("kgents-event") ?? undefined;
      for await (const event of messages(response)) show(advance(turn, event));
      while (isRunning(turn)) {
        if (!turn.taskId) throw new Error("The response ended without an answer");
        await new Promise((resolve) => setTimeout(resolve, POLL_MS));
        for await (const task of messages(await request(taskPath(turn.taskId), { headers, signal }))) show(advance(turn, { task }));
      }
    } catch (error) {
      const isDenied = /** @type {Error} */ (error).cause === 403;
      show({ ...turn, state: isDenied ? "denied" : "failed", error: messageOf(error), isDenied });
    }
  }

  /** Cancels the task. Before the agent has named one, it can only disconnect. */
  async function cancel() {
    const current = connection.current;
    const response = last?.taskId && await request(`${taskPath(last.taskId)}:cancel`, { body: {}, headers });
    const task = response && await response.json();
    // An agent may take a while to cancel, so keep following a task that still runs.
    if (last && task && isRunning(advance(last, { task }))) return;
    current.abort();
    change((turn) => (task ? advance(turn, { task }) : { ...turn, state: "stopped" }));
  }

  return { turns, send, cancel, clear: () => setTurns([]), isBusy: Boolean(last && isRunning(last)) };
}
