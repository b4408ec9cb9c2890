// Visits the dashboard behind the proxy in Chromium, for test_login_proxy.py.
// Arguments: the folder node_modules, the browser, the dashboard's address, another origin of the same site.
import assert from "node:assert/strict";
import { createRequire } from "node:module";

const [modules, executablePath, dashboard, other] = process.argv.slice(2);
const { chromium } = createRequire(`${modules}/`)("playwright-core");
// The browser finds only the test's own names, so nothing leaves this machine.
const browser = await chromium.launch({ executablePath, args: [
  "--disable-gpu", "--disable-background-networking", "--no-proxy-server",
  "--host-resolver-rules=MAP *.example.test 127.0.0.1 , MAP * ~NOTFOUND , EXCLUDE 127.0.0.1"] });
let page;
const awaitHeading = (text) => page.locator("h1").filter({ hasText: text }).waitFor();

async function logIn(user) {
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(90000);
  page = await context.newPage();
  await page.goto(dashboard);
  await awaitHeading("The company");
  await page.locator("input").fill(user);
  await page.keyboard.press("Enter");
}

// The browser sends the cookie with each of these, because the page belongs to the same site.
async function actFromAnotherOrigin() {
  const foreign = await page.context().newPage();
  await foreign.goto(other);
  await foreign.evaluate(async (api) => {
    const options = { mode: "no-cors", credentials: "include" };
    await fetch(`${api}/jobs/report/runs`, { ...options, method: "POST", body: "x" }).catch(() => {});
    await fetch(`${api}/jobs/report`, options).catch(() => {});
  }, `${dashboard}v1`);
  const [answer] = await Promise.all([foreign.waitForNavigation(),
    foreign.evaluate(`location.href = "${dashboard}v1/secrets"`)]);
  assert.equal((await answer.json()).code, "forbidden_origin");
  await foreign.close();
}

try {
  await logIn("developers");
  await page.getByText("developers@example.test").waitFor();
  await page.goto(`${dashboard}#/jobs/report`);
  await page.getByRole("button", { name: "Run now" }).click();
  await page.locator("dialog button.main").click();
  await page.getByText("hello from the job").first().waitFor();
  assert(await page.locator("header img").evaluate((image) => image.naturalWidth > 0));
  const links = await page.locator("a[download]").evaluateAll((all) => all.map((a) => a.href));
  assert(links.length > 0 && links.every((link) => link.startsWith(`${dashboard}v1/`)), String(links));
  await actFromAnotherOrigin();

  const sent = await page.evaluate(() => fetch("v1/hooks/mirror/in").then((answer) => answer.text()));
  assert.match(sent, /user-agent/);
  assert.doesNotMatch(sent, /_oauth2_proxy|Bearer/);

  await page.context().clearCookies({ name: /^_oauth2_proxy/ });
  await awaitHeading("Your login has ended");
  await page.getByRole("button", { name: "Log in again" }).click();
  await page.getByText("hello from the job").first().waitFor();

  await logIn("sales");
  await awaitHeading("Your login has no access");
  await page.getByText("company:sales@example.test").waitFor();
} catch (e) {
  console.error(e, page.url(), await page.locator("body").innerText());
  process.exitCode = 1;
}
await browser.close();
