// The official JavaScript client of A2A on the agent of `agent.py`, in each binding.
//
// Usage: node client.mjs URL RESULTS. Each check ends as a line of JSON in RESULTS, as
// `results.py` writes them; `client.py` has the same checks.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { appendFileSync } from "node:fs";

import * as a2a from "@a2a-js/sdk";
import { ClientFactory, JsonRpcTransportFactory, RestTransportFactory } from "@a2a-js/sdk/client";
import { GrpcTransportFactory } from "@a2a-js/sdk/client/grpc";

const [url, results] = process.argv.slice(2);
const State = a2a.TaskState;

/** A request whose id tells the agent what to do: see scripts.json. */
function request(script, message = {}) {
  return a2a.SendMessageRequest.fromJSON({
    message: { messageId: `${script}-${randomUUID()}`, role: "ROLE_USER", parts: [{ text: "go" }], ...message },
  });
}

const waiting = (client) => client.sendMessage(request("tck-input-required"));
const payloads = async (events) => (await Array.fromAsync(events)).map((event) => event.payload);

const CHECKS = {
  async message(client) {
    const answer = await client.sendMessage(request("tck-message-response"));
    assert.equal(answer.parts[0].content.value, "Direct message response");
  },
  async file(client) {
    const task = await client.sendMessage(request("tck-artifact-file"));
    assert.equal(Buffer.from(task.artifacts[0].parts[0].content.value).toString(), "tck");
  },
  async stream(client) {
    const events = await payloads(client.sendMessageStream(request("tck-stream-artifact-chunked")));
    const chunks = events.filter((event) => event.$case === "artifactUpdate");
    assert.equal(events[0].$case, "task");
    assert.deepEqual(chunks.map((chunk) => chunk.value.artifact.parts[0].content.value), ["chunk-1 ", "chunk-2"]);
    assert.equal(events.at(-1).value.status.state, State.TASK_STATE_COMPLETED);
  },
  async follow_up(client) {
    const { id, contextId } = await waiting(client);
    await client.sendMessage(request("tck-complete-task", { taskId: id, contextId }));
    const task = await client.getTask(a2a.GetTaskRequest.fromJSON({ id }));
    assert.equal(task.status.state, State.TASK_STATE_COMPLETED);
  },
  async listing(client) {
    const { id, contextId } = await waiting(client);
    const page = await client.listTasks(a2a.ListTasksRequest.fromJSON({ contextId }));
    assert.deepEqual(page.tasks.map((task) => task.id), [id]);
  },
  async subscribe(client) {
    const { id, contextId } = await waiting(client);
    const events = client.resubscribeTask(a2a.SubscribeToTaskRequest.fromJSON({ id }));
    assert.equal((await events.next()).value.payload.value.id, id);
    await client.sendMessage(request("tck-complete-task", { taskId: id, contextId }));
    assert.equal((await payloads(events)).at(-1).value.status.state, State.TASK_STATE_COMPLETED);
  },
  async cancel(client) {
    const { id } = await waiting(client);
    const task = await client.cancelTask(a2a.CancelTaskRequest.fromJSON({ id }));
    assert.equal(task.status.state, State.TASK_STATE_CANCELED);
  },
  async push_config(client) {
    const config = { taskId: (await waiting(client)).id, id: "hook", url: "http://127.0.0.1:9/hook" };
    const listed = () => client.listTaskPushNotificationConfig(a2a.ListTaskPushNotificationConfigsRequest.fromJSON(config));
    await client.createTaskPushNotificationConfig(a2a.TaskPushNotificationConfig.fromJSON(config));
    assert.deepEqual((await listed()).configs.map((one) => one.url), [config.url]);
    await client.deleteTaskPushNotificationConfig(a2a.DeleteTaskPushNotificationConfigRequest.fromJSON(config));
    assert.deepEqual((await listed()).configs, []);
  },
  async unknown_task(client) {
    const asked = client.getTask(a2a.GetTaskRequest.fromJSON({ id: "nothing" }));
    await assert.rejects(asked, { name: /TaskNotFoundError/ });
  },
};

for (const Transport of [JsonRpcTransportFactory, RestTransportFactory, GrpcTransportFactory]) {
  const transport = new Transport();
  const group = `JavaScript ${transport.protocolName}`;
  for (const [name, check] of Object.entries(CHECKS)) {
    const ended = { test: `${group}/${name}`, group, outcome: "passed", why: "" };
    try {
      await check(await new ClientFactory({ transports: [transport] }).createFromUrl(`${url}/`));
    } catch (error) {
      Object.assign(ended, { outcome: "failed", why: String(error).replaceAll("\n", " ") });
    }
    appendFileSync(results, `${JSON.stringify(ended)}\n`);
  }
}
// The client of gRPC cannot be closed.
process.exit(0);
