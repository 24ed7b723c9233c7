// Uses the list of requests, the waterfall and the map in headless Chromium: node requests.mjs [SCREENSHOT_DIR]
// KGENTS is the program, and KGENTS_DATA the data folder of the live demo's first cluster.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { promisify } from "node:util";
import axe from "axe-core";
import puppeteer from "puppeteer-core";

const [screenshots] = process.argv.slice(2);
const MARKUP = "<img/src=x>";
const TOOLS = [MARKUP, "a", "b", "c", "d", "e"];
const [DESKTOP, PHONE] = [{ width: 1280, height: 860 }, { width: 375, height: 740 }];

const kgents = async (...args) => (await promisify(execFile)(process.env.KGENTS, args)).stdout.trim();
const mesh = new URL(JSON.parse(await kgents("ui", "--no-open", "-o", "json")).url).origin;
const operator = await kgents("token");
const send = (token, path, body) =>
  fetch(`${mesh}/${path}`, { method: body ? "POST" : "GET", headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json", "A2A-Version": "1.0" }, body: JSON.stringify(body) });
const api = async (path) => (await send(operator, `v1/${path}`)).json();

/** Sends one part to an agent, and returns the call's event. */
async function say(token, agent, part) {
  const message = { messageId: crypto.randomUUID(), role: "ROLE_USER", parts: [part] };
  const response = await send(token, `agents/${agent}`, { jsonrpc: "2.0", id: 1, method: "SendMessage", params: { message } });
  assert.equal((await response.json()).error, undefined);
  return response.headers.get("kgents-event");
}

const toolbox = createServer(async (request, response) => {
  if (request.method !== "POST") return response.writeHead(405).end();
  const { id, method } = await json(request);
  if (id === undefined || method === "server/discover") return response.writeHead(id === undefined ? 202 : 400).end();
  const result = {
    initialize: { protocolVersion: "2025-06-18", capabilities: { tools: {} }, serverInfo: { name: "toolbox", version: "1" } },
    "tools/list": { tools: TOOLS.map((name) => ({ name, inputSchema: { type: "object" } })) },
    "tools/call": { content: [{ type: "text", text: "done" }] },
  }[method] ?? {};
  return response.writeHead(200, { "Content-Type": "application/json" }).end(JSON.stringify({ jsonrpc: "2.0", id, result }));
});
await once(toolbox.listen(0, "127.0.0.1"), "listening");

const browser = await puppeteer.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"], pipe: true });
const page = await browser.newPage();
const problems = [];
page.on("pageerror", (error) => problems.push(error.message));
page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
page.on("response", (response) => response.status() === 403 && problems.push(`denied: ${response.url()}`));
page.setDefaultTimeout(60_000);

const text = (selector = "main") => page.$eval(selector, (element) => element.innerText);
const shows = (wanted) => page.waitForFunction((part) => document.body.innerText.includes(part), {}, wanted);
const click = (selector) => page.locator(selector).click();
const rows = () => page.$$eval(".calls tbody tr", (all) => all.map((row) => row.innerText.replace(/\s+/g, " ").trim()));
const listed = () => page.$$eval(".calls td:first-child a", (links) => links.map((link) => new URLSearchParams(link.hash.split("?")[1]).get("id")));
const lists = (event) => page.waitForSelector(`.calls tbody tr:first-child a[href*="${event}"]`);
const boxes = () => page.$$eval("[data-node]", (all) => all.map((node) => ({ key: node.dataset.node, ...node.getBoundingClientRect().toJSON() })));

async function open(hash, selector) {
  await page.goto("about:blank");
  await page.goto(`${mesh}/ui/#/${hash}`);
  await page.waitForSelector(selector);
}

async function counted(query, calls) {
  while ((await api(`stats?${query}`)).total.calls < calls) await new Promise((resolve) => setTimeout(resolve, 50));
}

/** Checks the page in both themes and on a phone. */
async function inspect(name) {
  assert.equal(await page.$("main img"), null);
  await page.evaluate(axe.source);
  for (const [look, theme, viewport] of [["phone", "light", PHONE], ["dark", "dark", DESKTOP], ["light", "light", DESKTOP]]) {
    await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: theme }]);
    await page.setViewport(viewport);
    const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"] }));
    problems.push(...violations.map(({ id, nodes }) => `${name}-${look}: ${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`));
    if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) problems.push(`${name}-${look} is too wide`);
    if (screenshots) await page.screenshot({ path: `${screenshots}/${name}-${look}.png` });
  }
}

async function filterAndPage() {
  await open("requests?since=7d", ".calls");
  await page.type("[name=user]", "maria\n");
  const first = await api("calls?since=7d&user=maria");
  const second = await api(`calls?since=7d&user=maria&before=${first.older}`);
  await lists(first.calls[0].event);
  assert.deepEqual(await listed(), first.calls.map(({ event }) => event));
  await click("a::-p-text(Older)");
  await lists(second.calls[0].event);
  await page.reload();
  await lists(second.calls[0].event);
  assert.deepEqual(await listed(), second.calls.map(({ event }) => event));
  await click("a::-p-text(Newest)");
  await lists(first.calls[0].event);

  // Only agents call this model for her.
  await page.type("[name=model]", "writer\n");
  await lists((await api("calls?since=7d&user=maria&model=writer")).calls[0].event);
  for (const row of await rows()) assert.match(row, / planner for maria writer allowed [\d.]+ m?s [\d,]+ \$0\.\d+$/);
  await inspect("requests");
}

async function updateLive() {
  const lin = await kgents("token", "--user", "lin@example.com");
  await open("requests?user=lin@example.com", "[aria-label=Calls]");
  await page.type("[name=agent]", "half a na");
  const event = await say(lin, "calc", { text: "What is the sum of 1 and 2?" });
  await lists(event);
  assert.deepEqual(await page.evaluate(() => [document.activeElement.name, document.activeElement.value]), ["agent", "half a na"]);
  assert.match((await rows())[0], /lin@example\.com calc allowed/);

  await page.focus(".calls a");
  const next = await say(lin, "calc", { text: "What is the sum of 2 and 3?" });
  await page.waitForResponse(async (response) => response.url().includes("/v1/calls") && (await response.text()).includes(next));
  await shows("paused");
  assert.deepEqual([await listed(), await page.evaluate(() => document.activeElement.title)], [[event], "Show the request"]);
  await page.focus("[name=agent]");
  await lists(next);
}

async function explainDenial() {
  await open("requests?since=7d&user=sam&outcome=denied", ".calls");
  await click(".calls .reason");
  await page.waitForSelector(".waterfall");
  const event = new URLSearchParams(page.url().split("?")[1]).get("id");
  const [tree, why, calls] = [await api(`audit/events/${event}/tree`), await api(`why?id=${event}`), await rows()];
  const expected = [
    /^sam → planner policy demo-callers allowed /,
    /^↳ planner → order-reader .* allowed .* \$0\.00\d+$/,
    /^↳ planner → clerk .* allowed /,
    /^↳ clerk → payments \/ refund policy default-deny denied ← the cause 2 ms$/,
    /^↳ planner → writer .* allowed .* \$0\.\d+$/,
  ];
  assert.equal(calls.length, tree.callCount);
  expected.forEach((pattern, index) => assert.match(calls[index], pattern));
  assert((await text(".explanation")).includes(why.cause.message.replaceAll("`", "")));
  const [, tokens, cost] = (await text(".totals")).match(/([\d,]+) model tokens · \$([\d.]+)/);
  assert.equal(tokens, tree.tokens.toLocaleString("en-US"));
  assert(Math.abs(cost / tree.cost - 1) < 0.05, `${cost} for ${tree.cost}`);
  const [whole, read, clerk, , write] = await page.$$eval(".waterfall i", (bars) => bars.map((bar) => bar.getBoundingClientRect().toJSON()));
  assert(whole.left < read.left && read.left < clerk.left && clerk.left < write.left && write.right <= whole.right + 1 && write.width > clerk.width);
  await inspect("waterfall");

  for (const hash of [`why/${event}`, `why?id=${event}`, `audit?event=${event}`]) {
    await open(hash, ".waterfall");
    assert.deepEqual(await rows(), calls);
  }
}

async function drawMap() {
  await open("map?since=7d", "[data-node]");
  const nodes = await boxes();
  const box = (key) => nodes.find((node) => node.key === key);
  const names = await page.$$eval("[data-node^=agent] > :first-child", (all) => all.map((name) => name.innerText));
  assert.equal(new Set(names).size, names.length);
  for (const a of nodes) for (const b of nodes) assert(a === b || a.right <= b.left || b.right <= a.left || a.bottom <= b.top || b.bottom <= a.top, `${a.key} covers ${b.key}`);
  const chain = ["callers", "agent:planner", "agent:clerk", "agent:payments", "tool:payments/refund"].map((key) => box(key).left);
  assert.deepEqual([new Set(chain).size, box("model:writer").left], [5, chain[4]]);
  assert.deepEqual(chain, chain.toSorted((a, b) => a - b));
  await inspect("map");

  await click("[data-node=callers] a");
  await page.waitForSelector("[data-node='caller:users/maria']");

  await open("map?since=6h", "[data-node]");
  assert.match(await text("[data-node='agent:spare']"), /✕ \d+\.\d%/);
  await click("[aria-label='Focus on clerk']");
  await page.waitForSelector("[data-node='agent:clerk'][aria-current=true]");
  await page.reload();
  await page.waitForSelector("[data-node]");
  assert.deepEqual((await boxes()).map(({ key }) => key), ["agent:planner", "agent:clerk", "agent:payments", "tool:payments/refund"]);
  await click("[data-node='agent:planner'] a");
  await page.waitForSelector("h1::-p-text(planner)");
}

async function refreshMapInPlace() {
  await page.setViewport(PHONE);
  await open("map?since=7d", "[data-node]");
  await page.$eval(".map .card", (frame) => frame.scrollTo(200, 100));
  const before = await boxes();
  await kgents("agents", "add", "--mcp", `http://127.0.0.1:${toolbox.address().port}/mcp`, "--name", "toolbox");
  for (const tool of [MARKUP, ...TOOLS]) await say(operator, "toolbox", { data: { tool, arguments: {} } });
  await counted("agent=toolbox", TOOLS.length + 1);
  await page.waitForSelector("option[value='agent:toolbox']");
  assert.deepEqual(await boxes(), before);
  await click("button::-p-text(Draw the new connections)");
  await page.waitForSelector("[data-node='tools:toolbox'] ::-p-text(3 tools)");
  await page.setViewport(DESKTOP);
}

async function keepToolNamesAsText() {
  await click("[data-node='tools:toolbox'] a");
  await page.waitForFunction((count) => document.querySelectorAll("[data-node^='tool:toolbox/']").length === count, {}, TOOLS.length);
  await shows(MARKUP);
  await inspect("map-focus");
  await click(`[data-node="tool:toolbox/${MARKUP}"] a`);
  await shows(`toolbox / ${MARKUP}`);
  assert.deepEqual([(await rows()).length, await page.$("main img")], [2, null]);
  await click(".calls td:first-child a");
  await shows(`→ toolbox / ${MARKUP}`);
  assert.equal(await page.$("main img"), null);
}

async function beMember() {
  const [{ calls: [others] }, mia] = [await api("calls?since=7d&user=noor&first_only=true"), await kgents("token", "--user", "mia")];
  const event = await say(mia, "planner", { text: "refund order 7" });
  await counted("user=mia", 4);
  await page.goto(`${mesh}/ui/#token=${mia}&page=/requests`);
  await lists(event);
  assert.deepEqual(await listed(), [event]);
  await click(".calls td:first-child a");
  await page.waitForSelector(".waterfall");
  // The tool's name is between the agent and the server.
  assert.deepEqual((await rows()).map((row) => row.split(" allowed")[0]), ["mia → planner policy demo-callers", "↳ planner → order-reader", "↳ planner → clerk", "↳ clerk → payments"]);
  assert.match(await text(".totals"), /4 model tokens · \$0\.000005$/);
  await click("button::-p-text(Stop the request)");
  await click("dialog[open] button.danger");
  await shows("This request has been stopped");
  assert.equal((await api(`audit/events/${event}/tree`)).stopped, true);
  await open(`request?id=${others.event}`, "[role=alert]");
  assert.match(await text(), /found no call of yours/);
}

try {
  await page.setViewport(DESKTOP);
  while (!(await api("stats")).complete) await new Promise((resolve) => setTimeout(resolve, 50));
  await page.goto(`${mesh}/ui/#token=${operator}`);
  await page.waitForSelector("h1");
  for (const step of [filterAndPage, updateLive, explainDenial, drawMap, refreshMapInPlace, keepToolNamesAsText, beMember]) await step();
  assert.deepEqual(problems, []);
} catch (error) {
  console.error(page.url(), await text("body"), problems);
  throw error;
} finally {
  toolbox.close().closeAllConnections();
  await browser.close();
}
