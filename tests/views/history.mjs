// Asks the console about the live demo's generated week, in headless Chromium: node history.mjs [SCREENSHOT_DIR]
// KGENTS is the program, and KGENTS_DATA the data folder of the demo's first cluster.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import axe from "axe-core";
import puppeteer from "puppeteer-core";

const [screenshots] = process.argv.slice(2);
const MARKUP = "<img/src=x>";
const [DESKTOP, PHONE] = [{ width: 1280, height: 860 }, { width: 375, height: 740 }];

const kgents = (...args) => execFileSync(process.env.KGENTS, args, { encoding: "utf8" }).trim();
const mesh = new URL(JSON.parse(kgents("ui", "--no-open", "-o", "json")).url).origin;
const operator = kgents("token");
const send = (token, path, body) =>
  fetch(`${mesh}/v1/${path}`, { method: body ? "POST" : "GET", headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" }, body: JSON.stringify(body) });
const api = async (path) => (await send(operator, path)).json();

const browser = await puppeteer.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"], pipe: true });
const page = await browser.newPage();
const problems = [];
page.on("pageerror", (error) => problems.push(error.message));
page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
page.on("response", (response) => response.status() === 403 && problems.push(`denied: ${response.url()}`));
page.setDefaultTimeout(60_000);
// `quietFrames` counts the frames since the last response, and is 0 during a request.
await page.evaluateOnNewDocument(() => {
  const original = window.fetch;
  let pending = 0;
  window.fetch = async (...args) => {
    [pending, window.quietFrames] = [pending + 1, 0];
    try {
      const response = await original(...args);
      await response.clone().text();
      return response;
    } finally {
      pending -= 1;
    }
  };
  (function count() {
    window.quietFrames = pending > 0 ? 0 : (window.quietFrames ?? 0) + 1;
    requestAnimationFrame(count);
  })();
});

const text = (selector = "main") => page.$eval(selector, (element) => element.innerText);
const shows = (wanted) => page.waitForFunction((part) => document.body.innerText.includes(part), {}, wanted);
const click = (selector) => page.locator(selector).click();
const query = () => Object.fromEntries(new URLSearchParams(page.url().split("?")[1]));
const pause = () => new Promise((resolve) => setTimeout(resolve, 50));

/** Waits until the page has drawn its responses, and asks for no more. */
async function settled() {
  await page.evaluate(() => (window.quietFrames = 0));
  await page.waitForFunction(() => window.quietFrames > 5 && !document.body.innerText.includes("Loading…"));
}

async function open(hash) {
  await page.evaluate((to) => location.assign(to), hash);
  await settled();
}

async function logIn(token) {
  await page.goto(`${mesh}/ui/#token=${token}`);
  await page.waitForSelector("h1");
  await settled();
}

async function findCause() {
  await shows("Generated history");
  await click("[aria-label='Agents that fail most'] a::-p-text(spare)");
  await page.waitForSelector("h1::-p-text(spare)");
  await click("[aria-label='Recent failures'] tbody tr:last-child a[href^='#/request?']");
  await page.waitForFunction(() => location.hash.startsWith("#/request?") && /refused/i.test(document.body.innerText));
}

async function labelHistory() {
  await open("#/requests?since=7d&until=1d");
  await page.waitForSelector("td .badge::-p-text(generated)");
  const { calls: [{ event }] } = await api("calls?since=7d&until=1d");
  assert.match(kgents("why", event), /Generated history/);
}

async function followCalls() {
  await open("#/agents?name=planner&since=7d");
  const names = (title) => page.$$eval(`[aria-label='${title}'] td:first-child`, (cells) => cells.map((cell) => cell.innerText).sort());
  assert.deepEqual(await names("Models that it calls"), ["order-reader", "reasoner", "writer"]);
  assert.deepEqual((await names("Agents that it calls")).filter((name) => ["clerk", "planner"].includes(name)), ["clerk"]);
  assert.match(await text("[aria-label=Spending] .headline"), /^\$\d+\.\d\d/);
}

async function findTopSpender() {
  const { rows: [top] } = await api("stats?since=7d&by=user&sort=cost");
  assert.equal(top.user, "noor");
  await open("#/");
  await click(".range a::-p-text(7d)");
  await settled();
  await click("[aria-label='Top spenders'] tbody tr:first-child a");
  await page.waitForSelector("h1::-p-text(noor)");
  await shows(top.cost.toLocaleString("en-US", { style: "currency", currency: "USD" }));
}

async function keepRange() {
  await click("nav a::-p-text(Policies)");
  await click("nav a::-p-text(Spending)");
  await click("a::-p-text(By model)");
  await page.reload();
  await page.waitForSelector(".legend ::-p-text(reasoner)");
  assert.deepEqual([query(), await text(".range [aria-current=true]")], [{ since: "7d", by: "model" }, "7d"]);

  // Tokyo has no daylight saving time.
  await page.emulateTimezone("Asia/Tokyo");
  await click(".range button");
  await page.locator("[name=since]").fill("2020-01-01T09:00");
  await page.locator("[name=until]").fill("2020-01-02T09:00");
  await click("button::-p-text(Apply)");
  await shows("No tokens were used");
  assert.deepEqual(query(), { since: "2020-01-01T00:00:00Z", until: "2020-01-02T00:00:00Z", by: "model" });
  await page.emulateTimezone();
  await page.goBack();
  await shows("research");

  await settled();
  const chart = await (await page.$(".u-over")).boundingBox();
  await page.mouse.move(chart.x + chart.width / 2, chart.y + 20);
  await page.mouse.down();
  await page.mouse.move(chart.x + chart.width * 0.75, chart.y + 20, { steps: 4 });
  await page.mouse.up();
  await page.waitForFunction(() => location.hash.includes("until="));
  const days = (Date.parse(query().until) - Date.parse(query().since)) / 86_400_000;
  assert(Math.abs(days - 7 / 4) < 0.1, `${days} days`);

  await open("#/spending?since=soon");
  assert.match(await text("[role=alert]"), /soon/);
}

async function readBudgets() {
  await open("#/budgets");
  await page.type("input[type=search]", "support");
  await shows("1 of ");
  await page.reload();
  await shows("1 of ");
  assert.match(await text("tbody"), /support-bot.*of \$20\.00.*day\s+from /s);
}

async function useKeyboardAndPhone() {
  await open("#/agents");
  await page.reload();
  await page.waitForSelector("nav");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  assert.deepEqual(await page.evaluate(() => [document.activeElement.tagName, location.hash]), ["MAIN", "#/agents"]);
  await page.setViewport(PHONE);
  assert.doesNotMatch(await text("nav"), /Spending/);
  await click("button::-p-text(Menu)");
  await click("nav a::-p-text(Spending)");
  await page.waitForSelector("h1::-p-text(Spending)");
  assert.doesNotMatch(await text("nav"), /Spending/);
  await page.setViewport(DESKTOP);
}

async function keepNamesAsText() {
  const token = kgents("token", "--user", "lin@example.com", "--group", MARKUP);
  const answer = await send(token, "chat/completions", { model: "reasoner", max_tokens: 10, messages: [{ role: "user", content: "refund order 1" }] });
  assert.equal(answer.status, 200, await answer.text());
  while ((await api("stats?user=lin@example.com")).total.calls === 0) await pause();
  await open("#/spending?all=group");
  await (await page.waitForFunction((name) => [...document.links].find((link) => link.innerText === name), {}, MARKUP)).click();
  await page.waitForSelector("[aria-label=Users] a::-p-text(lin@example.com)");
  assert.equal(await text("h1"), `Team / ${MARKUP}`);
  assert.equal(await page.$("main img"), null);
}

async function inspectEveryPage() {
  const { calls: [call] } = await api("calls?since=7d&user=maria&agent=planner&limit=1");
  const menu = await page.$$eval("nav .entries a", (links) => links.map((link) => link.hash.slice(2).split("?")[0]));
  const daysAgo = (days) => new Date(Date.now() - days * 86_400_000).toISOString().slice(0, 10);
  const views = ["agents?name=spare", "agents?name=planner", "agents?add=on", "caller?name=ada", "user?name=noor", "group?name=support", "model?name=writer",
    `request?id=${call.event}`, `compliance?start=${daysAgo(2)}&end=${daysAgo(0)}`];
  for (const view of [...menu, ...views]) {
    await open(`#/${view}${view.includes("?") ? "&" : "?"}since=7d`);
    await page.evaluate(axe.source);
    for (const [look, theme, viewport] of [["light", "light", DESKTOP], ["dark", "dark", DESKTOP], ["phone", "light", PHONE]]) {
      await page.select("select[aria-label=Theme]", theme);
      await page.setViewport(viewport);
      await settled();
      const name = `${view.replace(/\?id=.*|\?name|=\d.*/, "").replace(/\W+/g, "-") || "overview"}-${look}`;
      const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"] }));
      problems.push(...violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`));
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) problems.push(`${name} is too wide`);
      if (await page.$("main .notice.bad[role=alert]")) problems.push(`${name}: ${await text(".notice.bad")}`);
      if (screenshots) await page.screenshot({ path: `${screenshots}/week-${name}.png`, fullPage: true });
    }
  }
  await page.setViewport(DESKTOP);
}

async function beMember() {
  const { total } = await api("stats?since=7d&user=maria");
  await logIn(kgents("token", "--user", "maria", "--group", "support"));
  await page.waitForSelector("h1::-p-text(Your page)");
  for (const view of ["home?", "requests?", "map?", "agents?", "agents?name=planner&", "model?name=writer&", "group?name=research&", "budgets?", "spending?"]) {
    await open(`#/${view}since=7d`);
    assert.doesNotMatch(await text(), /noor|yuki/, view);
  }
  await shows("Your requests only");
  await shows(total.cost.toLocaleString("en-US", { style: "currency", currency: "USD" }));
  if (screenshots) await page.screenshot({ path: `${screenshots}/week-member.png`, fullPage: true });
  await open("#/user?name=noor&since=7d");
  await shows("No calls in this time range");
  const { events } = await api("audit/events?caller=maria&outcome=denied");
  assert.deepEqual(events.filter(({ spec }) => spec.agent.name === "maria"), []);
}

try {
  await page.setViewport(DESKTOP);
  while (!(await api("stats")).complete) await pause();
  await logIn(operator);
  for (const step of [findCause, labelHistory, followCalls, findTopSpender, keepRange, readBudgets, useKeyboardAndPhone, keepNamesAsText, inspectEveryPage, beMember]) await step();
  assert.deepEqual(problems, []);
} catch (error) {
  console.error(page.url(), await text("body"), problems);
  throw error;
} finally {
  await browser.close();
}
