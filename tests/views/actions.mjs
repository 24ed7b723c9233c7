// Acts through the web console in headless Chromium: node actions.mjs MESH_URL [SCREENSHOT_DIR]
// The mesh has actions.cedar as policies/team.cedar. TOKENS is a JSON object with the tokens of `operator`, `ada` and `grace`.
import assert from "node:assert/strict";
import puppeteer from "puppeteer-core";
import { startAgents } from "./agents.mjs";

const [mesh, screenshots] = process.argv.slice(2);
const tokens = JSON.parse(process.env.TOKENS);
const agents = await startAgents();
const browser = await puppeteer.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"], pipe: true });
const page = await browser.newPage();
const problems = [];
page.on("pageerror", (error) => problems.push(error.message));
page.on("console", (message) => /Content Security Policy|Pattern attribute/.test(message.text()) && problems.push(message.text()));
page.on("request", (request) => !request.url().startsWith(mesh) && !request.url().startsWith("data:") && problems.push(request.url()));
page.setDefaultTimeout(60_000);

const api = (token, path, body) =>
  fetch(`${mesh}/v1/${path}`, { method: body ? "POST" : "GET", headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" }, body: JSON.stringify(body) });
const text = () => page.evaluate(() => document.body.innerText);
const shows = (wanted) => page.waitForFunction((part) => document.body.innerText.includes(part), {}, wanted);
const valueOf = (name) => page.$eval(`[name="${name}"]`, (control) => control.value);

async function fill(fields) {
  for (const [name, value] of Object.entries(fields)) await page.locator(`[name="${name}"]`).fill(value);
}

/** Activates a link or button with the keyboard. */
async function press(selector, label) {
  await (await page.waitForSelector(`${selector}:not(:disabled)::-p-text(${label})`)).focus();
  await page.keyboard.press("Enter");
}

/** Checks that every control has a label and that no text became markup. */
async function inspect(name) {
  const unlabelled = await page.$$eval("input, select, textarea", (all) => all.filter((one) => !one.labels.length && !one.ariaLabel).map((one) => one.outerHTML));
  assert.deepEqual(unlabelled, []);
  assert.equal(await page.$("main img"), null);
  if (screenshots) await page.screenshot({ path: `${screenshots}/${name}.png` });
}

/** Saves the reviewer's view of a held call, from a second tab. */
async function captureReview(id) {
  const tab = await browser.newPage();
  await tab.setViewport(page.viewport());
  await tab.goto(`${page.url().split("#")[0]}#token=${tokens.operator}&page=/approvals?id=${id}`);
  await tab.waitForSelector("button::-p-text(Approve)");
  await tab.screenshot({ path: `${screenshots}/approval.png` });
  await tab.close();
}

async function logIn(token) {
  await press("button", "Log out");
  await fill({ token });
  await page.keyboard.press("Enter");
}

async function open(title) {
  await press("nav a", title);
  // Exactly, because the heading of an agent's page starts with "Agents" too.
  await page.waitForFunction((wanted) => document.querySelector("h1")?.textContent === wanted, {}, title);
}

async function choose(agent) {
  await open("Call");
  await page.waitForSelector("[name=agent]");
  await page.select("[name=agent]", agent);
  await page.waitForFunction((name) => location.hash.endsWith(name) && document.querySelector(".row .grow").innerText, {}, agent);
}

async function say(message) {
  await fill({ text: message });
  await page.keyboard.press("Enter");
}

async function addAgents() {
  await shows("Add your first agent");
  await inspect("empty");
  await press("a", "Add an agent");
  await fill({ address: `${agents.url}/missing.json`, name: "planner" });
  await press("button", "Add");
  await page.waitForSelector("form [role=alert]");
  await fill({ address: agents.url });
  await inspect("add");
  await press("button", "Add");
  await shows("Added planner");
  await open("Agents");
  await press("a", "Add an agent");
  await fill({ kind: "mcp", address: `${agents.url}/mcp`, name: "planner" });
  await press("button", "Add");
  await press("dialog[open] button", "Go back");
  await page.waitForSelector("dialog", { hidden: true });
  await fill({ name: "shop" });
  await press("button", "Add");
  await shows("Added shop");
}

async function converse() {
  await choose("planner");
  await say("ask");
  await shows("Which city?");
  await say("Oslo");
  await shows("Planning Oslo");
  assert.deepEqual([agents.messages[1].taskId, agents.messages[1].contextId], ["task-1", "trip"]);
  agents.release();
  await shows("Planning Oslo is done <img src=x>\\u202e");
  await shows("completed");
  await say("Rome");
  await shows("Planning Rome");
  assert.deepEqual([agents.messages[2].taskId, agents.messages[2].contextId], [undefined, "trip"]);
  await press("button", "Cancel the call");
  await shows("canceled");
  assert.deepEqual(agents.cancelled, ["task-3"]);
  await inspect("conversation");

  await api(tokens.operator, "agents", { url: `${agents.url}/blocking.json`, name: "blocking" });
  await open("Agents");
  await choose("blocking");
  await say("hello");
  await shows("Found by polling");
  await open("Call");
  await shows("The call runs with your rights");
  await say("how many tokens are left?");
  await page.waitForSelector(".turn ::-p-text(b-gent)");
}

async function callTools() {
  await choose("shop");
  await fill({ "argument.query": "42", "argument.limit": "9007199254740993", "argument.sort": '"oldest"', "argument.open": "false", "argument.tags": "[" });
  await press("button", "Call the tool");
  await shows("`tags` is not valid JSON");
  await fill({ "argument.tags": '["a"]' });
  await press("button", "Call the tool");
  await shows("lookup ran as call 1");
  assert.match(agents.calls[0], /"limit":9007199254740993/);
  assert.deepEqual({ ...JSON.parse(agents.calls[0]), limit: 0 }, { query: "42", limit: 0, sort: "oldest", open: false, tags: ["a"] });
  await inspect("tool");

  const refund = async (order, amount) => {
    await fill({ tool: "refund", "argument.order": order, "argument.amount": amount });
    await press("button", "Call the tool");
    await press("dialog[open] button", "Call");
    await page.waitForSelector("dialog", { hidden: true });
  };
  await refund("withdrawn", "200");
  await shows("waiting for approval");
  await press("button", "Cancel the call");
  await shows("canceled");
  await refund("approved", "300");
  await shows("waiting for approval");
  await inspect("held");
  const { approvals } = await (await api(tokens.grace, "approvals?status=pending")).json();
  assert.equal(approvals.length, 1);
  assert.equal(agents.calls.length, 1);
  if (screenshots) await captureReview(approvals[0].id);
  await api(tokens.grace, `approvals/${approvals[0].id}/approve`, {});
  await shows("refund ran as call 2");
  await refund("blocked", "1");
  await shows("Find the denial");
  assert.equal(agents.calls.length, 2);
}

/** The list sorts by calls, and is loaded again and again. */
async function keepFocus() {
  await open("Agents");
  const link = await page.waitForSelector("td a::-p-text(t-gent)");
  await link.focus();
  const params = { message: { messageId: "m", role: "ROLE_USER", parts: [{ text: "help" }] } };
  const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method: "SendMessage", params });
  const headers = { Authorization: `Bearer ${tokens.operator}`, "Content-Type": "application/json", "A2A-Version": "1.0" };
  for (let count = 0; count < 15; count += 1) await (await fetch(`${mesh}/agents/t-gent`, { method: "POST", headers, body })).text();
  await page.waitForFunction(() => document.querySelector("td a").textContent === "t-gent");
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "t-gent");
}

async function lackRights() {
  await logIn(tokens.ada);
  await choose("echo");
  await say("hello");
  await shows("Find the denial");
  await shows("[echo, evt-");
  await page.waitForSelector('[role=alert] a[href^="#/why/evt-"]');
  assert.doesNotMatch(await page.$eval("nav", (nav) => nav.innerText), /Overview|Policies/);
  for (const [hash, message] of [["#/policies", "may not explain"], ["#/", "Your agents and tools"]]) {
    await page.evaluate((to) => location.assign(to), hash);
    await shows(message);
  }
  await shows("YOUR_API_KEY");
  await inspect("home");
  for (const [title, message] of [["Budgets", "No budget is visible"], ["API keys", "Only an administrator"]]) {
    await open(title);
    await shows(message);
  }
  await removePlanner();
  await shows("may not remove");
  await logIn(tokens.operator);
}

async function removePlanner() {
  await open("Agents");
  await press("td a", "planner");
  await press("button", "Remove");
  await page.waitForSelector("dialog[open]");
  await inspect("confirm");
  await page.keyboard.press("Escape");
  await page.waitForSelector("dialog", { hidden: true });
  assert.equal((await api(tokens.operator, "agents/planner")).status, 200);
  await press("button", "Remove");
  await press("dialog[open] button", "Remove");
}

async function showTree() {
  await page.goto(`${mesh}/ui/#/audit?action=INVOKE&target=echo`);
  await press("td a", "Explain");
  await shows("Waterfall");
  await shows("→ echo");
  await inspect("tree");
}

async function changePolicy() {
  await page.goto(`${mesh}/ui/#/audit?outcome=denied&target=echo`);
  await press("td a", "Explain");
  await shows("The policy no-echo forbade ada");
  await inspect("why");
  await page.goto(`${mesh}/ui/#/policies?as=user:ada&action=invoke&resource=echo`);
  await shows("The policy `no-echo` forbids it");
  await shows('@id("no-echo")');
  await inspect("policies");
  await press('a[aria-label="Edit team.cedar"]', "Edit");
  await page.waitForSelector("[name=content]");
  const before = await valueOf("content");
  await fill({ content: "permit (", reason: "let ada use echo" });
  await press("button", "Propose");
  await shows("The proposal failed");
  await inspect("editor");
  await fill({ content: before.replace(/@id\("no-echo"\)[^;]*;/, "") });
  await press("button", "Propose");
  await shows('-@id("no-echo")');

  await fill({ comment: "half written" });
  await page.setOfflineMode(true);
  await shows("stale");
  await page.setOfflineMode(false);
  await page.waitForSelector(".stale", { hidden: true });
  assert.equal(await valueOf("comment"), "half written");

  const id = new URLSearchParams(page.url().split("?")[1]).get("id");
  for (const reviewer of [tokens.grace, tokens.ada]) await api(reviewer, `proposals/${id}/approve`, {});
  await shows("Merged");
  await open("Policies");
  await fill({ as: "user:ada", resource: "echo" });
  await press("button", "Explain");
  await shows("The policy `ada-uses` permits it");
}

async function manageKeys() {
  await open("API keys");
  await fill({ name: "ada", groups: "support, sales", description: "laptop" });
  await press("button", "Create");
  const key = await (await page.waitForSelector("[aria-label=Key]")).evaluate((input) => input.value);
  await shows("support");
  await inspect("keys");
  assert.equal((await api(key, "agents")).status, 200);
  await press("button", "Done");
  await press("td button", "Revoke");
  await press("dialog[open] button", "Revoke");
  await shows("revoked");
  assert.equal((await api(key, "agents")).status, 401);
  assert(!(await page.evaluate(() => JSON.stringify([sessionStorage, localStorage, document.body.innerHTML]))).includes(key));
}

async function grantTools() {
  // On PostgreSQL, the mesh refuses grants.
  if (process.env.KGENTS_TEST_STATE) return;
  const token = (await (await api(tokens.operator, "keys", { user: "sue", groups: ["support"] })).json()).key;
  const seesLookup = async () => (await (await api(token, "agents")).text()).includes('"lookup"');
  const granted = async () => (await (await api(tokens.operator, "access/explain", {})).json()).grants.map((grant) => grant.tools);
  const control = (label, state) => page.waitForSelector(`[role=switch][aria-label="${label}"]:enabled${state ? ":checked" : ":not(:checked)"}`);
  async function toggle(label, state) {
    await (await control(label, !state)).focus();
    await page.keyboard.press("Space");
    await control(label, state);
  }
  await open("Access");
  await page.waitForSelector("[name=agent]");
  await page.select("[name=agent]", "shop");
  await press("button", "Show");
  await shows("ada-uses");
  await fill({ name: "support" });
  await press("button", "Show");
  await toggle("Grant tool lookup", true);
  assert.deepEqual([await seesLookup(), await granted()], [true, [["lookup"]]]);
  await toggle("Require approval for tool lookup", true);
  await shows("needs approval");
  await inspect("access");
  await toggle("Grant tool lookup", false);
  assert.deepEqual([await seesLookup(), await granted()], [false, []]);

  // Switching off one tool of a grant keeps its others, and switching off the last opens nothing.
  await api(tokens.operator, "access/grants", { group: "support", agent: "shop", tools: ["lookup", "refund"] });
  await page.reload();
  await toggle("Grant tool refund", false);
  assert.deepEqual([await seesLookup(), await granted()], [true, [["lookup"]]]);
  await press("td button", "Revoke");
  await control("Grant tool lookup", false);
  assert.deepEqual([await seesLookup(), await granted()], [false, []]);
}

async function followAlert() {
  await open("Budgets");
  await shows("of 500");
  await inspect("budgets");
  agents.stop();
  await open("Overview");
  await page.waitForSelector("[aria-label=Alerts] a::-p-text(planner)");
  assert(!(await text()).includes("Add your first agent"));
  await inspect("alerts");
  await press("[aria-label=Alerts] a", "planner");
  await shows("Card signature");
  await removePlanner();
  await page.waitForSelector("td a::-p-text(shop)");
  assert.equal((await api(tokens.operator, "agents/planner")).status, 404);
}

try {
  await page.setViewport({ width: 1280, height: 860 });
  await page.goto(`${mesh}/ui/#token=${tokens.operator}`);
  for (const step of [addAgents, converse, callTools, keepFocus, lackRights, showTree, changePolicy, manageKeys, grantTools, followAlert]) await step();
  assert.deepEqual(problems, []);
} catch (error) {
  console.error(page.url(), await text(), problems);
  throw error;
} finally {
  agents.stop();
  await browser.close();
}
