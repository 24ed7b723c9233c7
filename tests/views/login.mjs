// A user with a new browser: node login.mjs USER URL [LABEL]
// Follows the pages of Keycloak, oidc-provider and the console to their end, and prints the last. On her
// own page, she activates the control with this label.
import assert from "node:assert/strict";
import puppeteer from "puppeteer-core";

const [user, url, label] = process.argv.slice(2);
const NEXT = "#kc-login, .login-submit, .login div.row button, .narrow a.primary";
const NAME = "#username, [name=login]";
const OWN_PAGE = "[aria-label='Your connections'] table";
// oidc-provider's pages import a web font.
const LOCAL_ONLY = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost, EXCLUDE *.localhost";
const browser = await puppeteer.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox", LOCAL_ONLY], pipe: true });
const page = await browser.newPage();
const problems = [];
page.on("pageerror", (error) => page.url().includes("/ui/") && problems.push(error.message));
page.setDefaultTimeout(90_000);

async function follow() {
  for (let steps = 0; new URL(page.url()).pathname !== "/callback"; steps += 1) {
    assert(steps < 10, "the pages form a loop");
    await page.waitForSelector(`${NEXT}, ${OWN_PAGE}, .notice, #kc-error-message`);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${user}-${Date.now()}.png` });
    if (await page.$(".notice") || !await page.$(NEXT)) return;
    if (await page.$(NAME)) {
      await page.type(NAME, user);
      await page.type("[name=password]", user);
    }
    await Promise.all([page.waitForNavigation(), page.click(NEXT)]);
  }
}

/** Makes the console's token due. The page must load with the next one. */
async function refresh() {
  await page.evaluate(() => {
    sessionStorage.setItem("token", "expired");
    sessionStorage.setItem("refresh", JSON.stringify({ ...JSON.parse(sessionStorage.getItem("refresh")), due_ms: 0 }));
  });
  await page.reload();
  await page.waitForSelector(OWN_PAGE);
  await page.waitForSelector("pre");
}

try {
  await page.setViewport({ width: 1280, height: 1000 });
  await page.goto(url);
  await follow();
  if (await page.$(OWN_PAGE)) await refresh();
  if (label) {
    await page.click(`[aria-label='${label}']`);
    await page.waitForSelector(`[aria-label='${label}']`, { hidden: true });
    await follow();
  }
  assert.deepEqual(problems, []);
} finally {
  console.log(await page.evaluate(() => document.body?.innerText));
  await browser.close();
}
