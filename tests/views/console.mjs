// Drives the web console in headless Chromium: node console.mjs URL panels|tour|health [SCREENSHOT_DIR]
// `panels` prints the text of the overview's panels as JSON. `tour` uses every page.
// `health` expects that the calls to `parrot` fail, and that `idle` is paused.
import assert from "node:assert/strict";
import puppeteer from "puppeteer-core";

const [url, mode, screenshots] = process.argv.slice(2);
const browser = await puppeteer.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"], pipe: true });
const page = await browser.newPage();
const problems = [];
page.on("pageerror", (error) => problems.push(error.message));
page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
page.on("request", (request) => new URL(request.url()).origin !== new URL(url).origin && !request.url().startsWith("data:") && problems.push(request.url()));
page.setDefaultTimeout(60_000);

const shows = (text) => page.waitForFunction((wanted) => document.body.innerText.includes(wanted), {}, text).catch(async () => {
  assert.fail(`no "${text}" in:\n${await page.evaluate(() => document.body.innerText)}\n${problems}`);
});
const capture = (name) => screenshots && page.screenshot({ path: `${screenshots}/${name}.png` });

/** Activates a link or button with the keyboard. */
async function press(selector, text) {
  await (await page.waitForSelector(`${selector}::-p-text(${text})`)).focus();
  await page.keyboard.press("Enter");
}

async function tour() {
  await capture("overview");
  await press("nav a", "Agents");
  await page.locator("input[type=search]").fill("markup");
  await shows("<img src=x onerror=alert(1)>");
  await press("td a", "markup");
  await shows("Card signature");
  assert.equal(await page.$("main img"), null);
  await capture("agent");

  await press("nav a", "Playground");
  await page.locator("input[name=text]").fill("how many tokens are left?");
  await page.keyboard.press("Enter");
  await shows("b-gent");
  await capture("playground");
  await press("button", "Right");
  await shows("Saved.");

  await press("nav a", "Audit trail");
  await shows("Latest events");
  await capture("audit");
  await page.locator("td a code").click();
  await press("td a", "Explain");
  await shows("routed by");
  await capture("trace");

  await press("nav a", "Proposals");
  await press("td a", "Budget/planner");
  await shows("+  account: planner");
  await shows("magnitude");
  await capture("proposal");
  await press("button", "Approve");
  await shows("in force");

  await press("nav a", "Budgets");
  await shows("Model calls");
  const modelCalls = () => page.$$eval("[aria-label='Model calls'] tbody tr", (rows) => rows.map((row) => [...row.cells].map((cell) => cell.innerText).join(" ")).join("\n"));
  assert.match(await modelCalls(), /^kim m-1 p0 1 0 10 0 100 0 \$0\.21 [\d,]+ ms\nkim m-2 p0 1 0 10 0 100 0 \$0\.21 $/);
  await capture("model-calls");
  await page.select("select[name=by]", "provider");
  await shows("p0\t2");
  assert.match(await modelCalls(), /^p0 2 0 20 0 200 0 \$0\.42 [\d,]+ ms$/);

  await press("nav a", "Reflexes");
  await press("td a", "check-health");
  await shows("Strongest pheromones");
  await capture("reflexes");

  await press("nav a", "Compliance");
  await press("button", "Compute");
  await shows("Signed checkpoints");
  await capture("compliance");

  await press("nav a", "Overview");
  await page.select("select[aria-label=Theme]", "dark");
  assert.equal(await page.$eval("body", (body) => getComputedStyle(body).backgroundColor), "rgb(14, 18, 22)");
  await shows("Agent health");
  await capture("dark");
  await page.setOfflineMode(true);
  await shows("The figures below are stale");
  await page.setOfflineMode(false);
  await press("button", "Log out");
  await page.locator("input[name=token]").fill("wrong");
  await page.keyboard.press("Enter");
  await page.waitForSelector(".login [role=alert]");
}

async function health() {
  await shows("1 (idle)");
  await shows("agents whose calls fail: 1 (parrot)");
  await press("[aria-label=Alerts] a", "parrot");
  await shows("Last failure");
  await shows("16.7%");
  await capture("failing-agent");
  await press("nav a", "Agents");
  await shows("Trend");
  await shows("MALFORMED, ");
  await capture("agents");
  await page.locator("input[type=search]").fill("paused");
  await shows("1 of ");
  await press("td a", "idle");
  await shows("kgents agents resume idle");
}

async function panels() {
  await press("summary", "Components");
  return page.$$eval(".card", (all) => all.map((one) => one.innerText.replace(/\s+/g, " ")));
}

try {
  await page.setViewport({ width: 1280, height: 860 });
  await page.goto(url);
  await shows("Agent health");
  assert(!page.url().includes("token"));
  if (mode === "tour") await tour();
  else if (mode === "health") await health();
  else console.log(JSON.stringify(await panels()));
  assert.deepEqual(problems, []);
} finally {
  await browser.close();
}
