// Runs one scenario of the other files here in Chromium, for test_dashboard.py.
// Arguments: the scenario, the folder node_modules, the browser, the node's address, a token.
// A scenario asks the test for all that is not done in the browser: it writes a line of JSON and
// reads one back.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import * as failures from "./failures.mjs";
import * as figures from "./figures.mjs";
import * as scenarios from "./scenarios.mjs";
import * as untidy from "./untidy.mjs";

const [name, modules, executablePath, origin, token] = process.argv.slice(2);
const require = createRequire(`${modules}/`);
const answers = createInterface(process.stdin)[Symbol.asyncIterator]();
const PATIENCE_MS = 90000;

async function ask(...words) {
  console.log(JSON.stringify(words));
  return JSON.parse((await answers.next()).value);
}

async function until(what, holds) {
  for (const end = Date.now() + PATIENCE_MS; !await holds();) {
    assert(Date.now() < end, `not in time: ${what}`);
    await new Promise((wake) => setTimeout(wake, 100));
  }
}

// The browser finds no name, so nothing leaves this machine.
const browser = await require("playwright-core").chromium.launch({ executablePath, args: [
  "--disable-gpu", "--disable-background-networking", "--no-proxy-server",
  "--host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1"] });
const context = await browser.newContext({ ignoreHTTPSErrors: true,
  viewport: { width: 1440, height: 900 } });
context.setDefaultTimeout(PATIENCE_MS);

// No scenario may leave a message on the console, or send a request to anybody but the node.
// The browser itself tells of each request that fails; a scenario names those that it expects.
const complaints = [], expected = token ? [/401/] : [], requests = [];
context.on("weberror", (e) => complaints.push(e.error().stack));
context.on("console", (m) => complaints.push(`${m.text()} ${m.location().url}`));
context.on("request", (r) => {
  requests.push(`${r.method()} ${r.url().replace(origin, "")}`);
  if (!r.url().replace(/^blob:/, "").startsWith(`${origin}/`)) complaints.push(`asked ${r.url()}`);
});

const page = await context.newPage();
const heading = (text, on = page) => on.locator("h1").filter({ hasText: text }).waitFor();
async function open(address, text) {
  await page.goto(`${origin}/#${address}`);
  await heading(text);
}

async function signIn(address, text) {
  await open(address, "Sign in");
  await page.keyboard.type(token);
  await page.keyboard.press("Enter");
  await heading(text);
}

async function updates(n, path) {
  const count = () => requests.filter((r) => r.startsWith(`GET /v1/${path}`)).length;
  const goal = count() + n + 1; // the page asks again only when it has shown the last answer
  await until(`${n} updates`, () => count() >= goal);
}

// WCAG 2.2 AA by axe-core, and nothing wider than the window. 720 px are 1,440 at 200 % zoom.
async function audit(what, views = [[1440, "light"], [390, "dark"]]) {
  if (!await page.evaluate("'axe' in window")) await page.evaluate(require("axe-core").source);
  for (const [width, colorScheme] of [...views, [720], [1440]]) {
    await page.setViewportSize({ width, height: 900 });
    const wide = await page.evaluate(() => document.documentElement.scrollWidth);
    assert(wide <= width, `${what} is ${wide} px wide in a window of ${width}`);
    if (!colorScheme) continue;
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"],
      preload: false, runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"] }));
    complaints.push(...violations.map((v) => `${what}, ${width} px, ${colorScheme}: ${v.id}: ${
      v.nodes.slice(0, 2).map((n) => `${n.html} ${n.failureSummary}`)}`));
  }
  assert.doesNotMatch(await page.locator("body").innerText(), /undefined|NaN|\[object|Invalid Date/);
}

try {
  const scenario = { ...scenarios, ...failures, ...figures, ...untidy }[name];
  await scenario({ ask, audit, context, expected, heading, open, origin, page, requests,
    signIn, until, updates, api: (...words) => ask("api", ...words),
    sees: (text) => page.getByText(text).first().waitFor() });
  assert.deepEqual(complaints.filter((c) =>
    !(c.startsWith("Failed to load") && expected.some((e) => e.test(c)))), []);
} catch (e) {
  console.error(e, complaints, page.url(), await page.locator("body").innerText());
  process.exitCode = 1;
}
await browser.close();
process.stdin.destroy();
