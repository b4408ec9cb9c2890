// Calls function URLs from pages in Chromium, for test_function_urls.py.
// Arguments: the folder node_modules, the browser, the node's origin, another site's origin.
import assert from "node:assert/strict";
import { createRequire } from "node:module";

const [modules, executablePath, node, site] = process.argv.slice(2);
const { chromium } = createRequire(`${modules}/`)("playwright-core");
// The browser finds no name, so nothing leaves this machine.
const browser = await chromium.launch({ executablePath, args: [
  "--disable-gpu", "--disable-background-networking", "--no-proxy-server",
  "--host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1"] });
const page = await browser.newPage();
page.setDefaultTimeout(90000);
const urlOf = (job) => `${node}/v1/hooks/${job}/in`;

// Sends a request that needs a preflight. Returns the handler's event, or "blocked".
const put = (address, mode = "omit") => page.evaluate(([url, credentials]) =>
  fetch(url, { method: "PUT", body: "{}", credentials,
    headers: { "Content-Type": "application/json", Authorization: "ann" } })
    .then((r) => r.json(), () => "blocked"), [address, mode]);

async function submitForm(job) {
  await page.goto(urlOf("page"));
  await page.locator("form").evaluate((form, url) => { form.action = url; }, urlOf(job));
  const [response] = await Promise.all([page.waitForNavigation(), page.click("button")]);
  return response;
}

try {
  await page.goto(urlOf("page"));
  assert.equal(await page.evaluate("origin"), "null");
  await assert.rejects(page.evaluate("sessionStorage.length"), /sandboxed/);
  assert.equal(await page.evaluate("fetch('/v1/jobs').catch(() => 'blocked')"), "blocked");
  assert.equal((await put(urlOf("own"))).headers.authorization, "ann");
  assert.equal(await put(urlOf("own"), "include"), "blocked");
  assert.equal(await put(urlOf("site")), "blocked");
  assert.equal(await put(urlOf("closed")), "blocked");
  assert.equal(atob((await (await submitForm("own")).json()).body), "a=1");
  assert.equal((await submitForm("closed")).status(), 403);

  await page.goto(site);
  await page.evaluate("document.cookie = 's=1'");
  assert.deepEqual((await put(urlOf("site"), "include")).cookies, ["s=1"]);
  assert.equal(await put(urlOf("own")), "blocked");
} finally {
  await browser.close();
}
