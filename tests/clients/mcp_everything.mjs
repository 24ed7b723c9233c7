// The official TypeScript SDK of MCP lists and uses everything that `server-everything` offers.
//
// Usage: mcp_everything.mjs PROGRAM|URL [SERVER]. SERVER is the server's name behind `/mcp`, and
// KGENTS_TOKEN the caller's token. Prints one JSON object with each list and result.

import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";
import { InMemoryTaskStore } from "@modelcontextprotocol/sdk/experimental/tasks";
import * as types from "@modelcontextprotocol/sdk/types.js";

const [target, server] = process.argv.slice(2);
const namePrefix = server ? `${server}__` : "";
const uriPrefix = server ? `kgents+${server}+` : "";

const ARGUMENTS = {
  echo: { message: "hello" },
  "get-annotated-message": { messageType: "error", includeImage: true },
  "get-structured-content": { location: "Chicago" },
  "get-sum": { a: 1, b: 2 },
  // By default the tool downloads a file.
  "gzip-file-as-resource": { name: "note.gz", data: "data:text/plain,hello" },
  "simulate-research-query": { topic: "python", ambiguous: true },
  "trigger-long-running-operation": { duration: 0.2, steps: 2 },
  "trigger-sampling-request": { prompt: "hello" },
  "trigger-sampling-request-async": { prompt: "hello" },
  "trigger-url-elicitation": { url: "https://example.invalid/pay", elicitationId: "e-1" },
  "args-prompt": { city: "Oslo" },
  "completable-prompt": { department: "Engineering", name: "Alice" },
  "resource-prompt": { resourceType: "Text", resourceId: "1" },
};

const client = new Client(
  { name: "everything-test", version: "1" },
  {
    capabilities: {
      elicitation: { form: {}, url: {} },
      sampling: {},
      roots: {},
      tasks: { requests: { sampling: { createMessage: {} }, elicitation: { create: {} } } },
    },
    taskStore: new InMemoryTaskStore(),
  },
);

/** Answers a server's request, as a task if the server asks for one. */
function answer(schema, resultOf) {
  client.setRequestHandler(schema, async ({ params }, { taskStore }) => {
    if (!params?.task) return resultOf(params);
    const task = await taskStore.createTask({ ttl: 60000 });
    await taskStore.storeTaskResult(task.taskId, "completed", resultOf(params));
    return { task };
  });
}
answer(types.ListRootsRequestSchema, () => ({ roots: [{ uri: "file:///home/nobody/project", name: "project" }] }));
// A tool prints this object, and the mesh sorts its keys.
answer(types.CreateMessageRequestSchema, () => ({ content: { type: "text", text: "sampled" }, model: "test", role: "assistant" }));
answer(types.ElicitRequestSchema, ({ mode }) =>
  mode === "url" ? { action: "accept" } : { action: "accept", content: { name: "Ada", interpretation: "snake" } },
);

async function list(method, field, key, prefix) {
  const items = (await client[method]())[field];
  return items.filter((item) => item[key].startsWith(prefix));
}

async function callTool(tool, params) {
  if (tool.execution?.taskSupport !== "required") return client.callTool(params);
  for await (const message of client.experimental.tasks.callToolStream(params, undefined, { task: {} })) {
    if (message.type === "error") throw message.error;
    if (message.type === "result") return message.result;
  }
}

/** Replaces what differs between any two runs: ids and the time of day. */
function stable(key, value) {
  if (typeof value !== "string") return value;
  const text = key === "blob" ? Buffer.from(value, "base64").toString("latin1") : value;
  return text.replace(/[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}/g, "ID").replace(/\d+:\d\d:\d\d(\s[AP]M)?/g, "TIME");
}

const listChanged = new Promise((resolve, reject) => {
  client.setNotificationHandler(types.ToolListChangedNotificationSchema, resolve);
  setTimeout(reject, 90000, new Error("the list of tools did not change"));
});
listChanged.catch(() => {});

const headers = { Authorization: `Bearer ${process.env.KGENTS_TOKEN}` };
await client.connect(
  target.startsWith("http://")
    ? new StreamableHTTPClientTransport(new URL(target), { requestInit: { headers } })
    : new StdioClientTransport({ command: process.execPath, args: [target] }),
);

const seen = {};
async function use(kind, items, key, prefix, request) {
  for (const item of items) {
    const name = item[key].slice(prefix.length);
    seen[`${kind} ${name}`] = item;
    seen[`result of ${kind} ${name}`] = await request(item, ARGUMENTS[name] ?? {}).catch((error) => ({ failed: error.message }));
  }
}
let tools = await list("listTools", "tools", "name", namePrefix);
// A list at `/mcp` does not wait for a program that starts slowly. A notification follows.
if (server && !tools.some(({ name }) => name.includes("sampling"))) {
  await listChanged;
  tools = await list("listTools", "tools", "name", namePrefix);
}
await use("tool", tools, "name", namePrefix, (tool, given) => callTool(tool, { name: tool.name, arguments: given }));
const prompts = await list("listPrompts", "prompts", "name", namePrefix);
await use("prompt", prompts, "name", namePrefix, ({ name }, given) => client.getPrompt({ name, arguments: given }));
// The list now has the resource that a tool has added to the session.
const resources = await list("listResources", "resources", "uri", uriPrefix);
await use("resource", resources, "uri", uriPrefix, ({ uri }) => client.readResource({ uri }));
const templates = await list("listResourceTemplates", "resourceTemplates", "uriTemplate", uriPrefix);
await use("template", templates, "uriTemplate", uriPrefix, ({ uriTemplate }) =>
  client.readResource({ uri: uriTemplate.replace(/\{.*\}/, "1") }),
);
await client.close();
// The task store's timers would keep the process running.
process.stdout.write(JSON.stringify(seen, stable), () => process.exit(0));
