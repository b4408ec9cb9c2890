// What a visitor does with the dashboard. browser.mjs hands each scenario its tools;
// test_dashboard.py has made the jobs.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";

const MARKUP = "<img src=x>";
const selection = (page) => page.evaluate(() => String(getSelection()));
const select = (part) => part.evaluate((node) => getSelection().selectAllChildren(node));
const focused = (page) => page.evaluate(() => document.activeElement.getAttribute("href"));

// Presses Tab until the control has the focus, then Enter.
async function reach(page, control) {
  await control.waitFor();
  for (let n = 0; !await control.evaluate((node) => node === document.activeElement); n++) {
    assert(n < 200, `Tab does not reach ${control}`);
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Enter");
}

export async function updates_keep_focus_and_selection({ ask, open, page, signIn, updates }) {
  await signIn("/runs?job=echo", "Runs");
  const rows = page.locator("#runs tbody tr"), before = await rows.count();
  await rows.last().getByRole("link").focus();
  const link = await focused(page);
  for (let i = 0; i < 10; i++) await ask("ran", "echo");
  await updates(3, "runs?job=echo&since=24h&limit=100");
  assert.deepEqual([await focused(page), await rows.count()], [link, before]);
  await page.getByRole("button", { name: "Show 10 new ones" }).click();
  assert.equal(await rows.count(), before + 10);

  await open("/jobs/echo?document=1", "echo");
  await select(page.locator("pre"));
  const text = await selection(page);
  assert.equal(JSON.parse(text).name, "echo");
  await ask("ran", "echo");
  await page.getByText(`Last ${before + 11} runs`).waitFor();
  assert.equal(await selection(page), text);
}

export async function a_long_log({ api, ask, page, sees, signIn, until }) {
  const { id } = await api("POST", "jobs/talks/runs");
  await signIn(`/runs/${id}`, "talks");
  const log = page.locator("#log"), lines = log.locator("pre > div");
  const below = () => log.evaluate((box) => box.scrollHeight - box.scrollTop - box.clientHeight);
  await sees(/ 5000$/);
  await ask("go_on");
  await sees(/ 5100$/);
  assert(await below() < 24, "it follows");
  assert.equal(await lines.count(), 5000);

  await log.evaluate((box) => box.scrollTop = 400);
  await select(lines.first());
  await ask("go_on");
  const button = page.getByRole("button", { name: "Go to the end, 214 new lines" });
  await button.waitFor();
  assert.equal(await log.evaluate((box) => box.scrollTop), 400);
  assert.match(await selection(page), /101\s*$/);
  await button.click();
  await sees("Following the end");

  // A hidden tab gives its connection back, and misses no line and doubles none when it returns.
  const hide = (value) => page.evaluate((hidden) => {
    Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, value);
  await Promise.all([page.waitForEvent("requestfailed", (r) => r.url().includes("/logs")), hide(true)]);
  await ask("go_on");
  await until("the run ends", async () => (await api("GET", `runs/${id}`)).ended_at);
  await hide(false);
  await sees(/ 5400$/);
  assert.deepEqual((await lines.allTextContents()).map((line) => +line.split(" ").pop()),
    Array.from({ length: 5300 }, (_, i) => 101 + i));
  const [file] = await Promise.all([page.waitForEvent("download"),
    page.getByRole("button", { name: "Save" }).click()]);
  assert.equal(file.suggestedFilename(), `talks-${id.slice(-4)}.log`);
  assert.equal((await readFile(await file.path(), "utf8")).split("\n").length, 5401);
}

// Counts the pairs of boxes that overlap, and the edges that pass behind a box.
const countCollisions = (page) => page.locator(".graph").evaluate((graph) => {
  const boxes = [...graph.querySelectorAll("li")];
  const covers = (b, { x, y }) => x > b.offsetLeft + 1 && x < b.offsetLeft + b.offsetWidth - 1 &&
    y > b.offsetTop + 1 && y < b.offsetTop + b.offsetHeight - 1;
  return boxes.filter((a) => boxes.some((b) =>
    a !== b && covers(b, { x: a.offsetLeft + 2, y: a.offsetTop + 2 }))).length +
    [...graph.querySelectorAll(":scope > svg path")].filter((edge) =>
      boxes.some((b) => covers(b, edge.getPointAtLength(edge.getTotalLength() / 2)))).length;
});

export async function a_pipeline({ api, ask, audit, heading, page, sees, signIn, until }) {
  const box = (job) => page.locator(".graph li").filter({ has: page.getByText(job, { exact: true }) });
  const shows = (job, text) => box(job).getByText(text).waitFor();
  const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
  const { id } = await api("POST", "jobs/split/runs");
  await signIn(`/runs/${id}`, "split");
  await sees("The pipeline is running");
  await shows("encode", "3 of 4 done, 1 running");
  await shows("subtitles", "Exit code 1");
  for (const job of ["split", "encode"]) await shows(job, /(alpha|beta|gamma): \w/);
  await shows("split", /\d m?s$/);
  assert.deepEqual([await page.locator(".graph li").count(), await countCollisions(page)], [4, 0]);
  await audit("a pipeline");
  await ask("go_on");
  await sees("The pipeline failed");
  await shows("publish", "Skipped");

  await page.setViewportSize({ width: 390, height: 700 });
  await box("subtitles").getByRole("link", { name: "Log" }).click();
  await heading("subtitles");
  await until("the log is in view", async () =>
    (await page.locator("#log").getByText("no audio").boundingBox()).y < 600);
  assert.equal(await countCollisions(page), 0);
  await press("Retry", box("subtitles"));
  await shows("publish", "Running");
  await press("Cancel pipeline");
  await press("Cancel pipeline", page.locator("dialog"));
  await sees("The pipeline was cancelled");
  await press("Retry pipeline");
  await sees("The pipeline succeeded");
  await box("encode").click();
  await heading("encode");
  assert.equal(await box("encode").getAttribute("aria-current"), "step");
}

export async function an_empty_log({ api, open, page, sees, signIn }) {
  const silent = await api("POST", "jobs/echo/runs");
  await signIn(`/runs/${silent.id}`, "echo");
  await sees("The log is empty.");
  const loud = await api("POST", "jobs/fails/runs");
  await open(`/runs/${loud.id}`, "fails");
  await page.locator("#log").getByText(MARKUP).waitFor();
  assert.equal(await page.locator("#log p.quiet").count(), 0);
}

export async function a_run_from_start_to_deletion({ api, audit, expected, heading, page, sees, signIn }) {
  await signIn("/jobs/report", "report");
  await page.getByRole("button", { name: "Run now" }).click();
  await page.getByLabel("Arguments").fill("a+b (c)\nd");
  await page.getByLabel("Variables").fill("WORD");
  await page.keyboard.press("Control+Enter");
  await sees("is not NAME=value");
  await page.getByLabel("Variables").fill(`WORD=${MARKUP}`);
  await page.keyboard.press("Control+Enter");
  await heading("succeeded");

  // The match is before the 5,000 lines that the page loads at first.
  const search = page.getByLabel("Search the log");
  await search.fill("A+B (");
  await search.press("Enter");
  await sees(/^1 line found$/);
  assert.match(await page.locator("#log").innerText(), /^\S+ +a\+b \(c\)\|d\|<img src=x>\s*$/);
  assert.equal(await page.locator("#log mark").innerText(), "a+b (");
  assert(await search.evaluate((node) => node === document.activeElement));
  await audit("a search and files", [[390, "dark"]]);
  await search.fill("");
  await page.locator("#log").getByText("6000").waitFor();

  const download = page.waitForEvent("download");
  await page.locator("#files").getByText("pages/a #1.html").click();
  assert.equal(await readFile(await (await download).path(), "utf8"), `${MARKUP}\n`);
  assert.equal(await page.locator("main img").count(), 0);

  expected.push(/404/); // an update of the page may cross the deletion
  await page.getByRole("button", { name: "Delete" }).click();
  await page.locator("dialog").getByRole("button", { name: "Delete" }).click();
  await page.waitForURL(/runs\?job=report$/);
  assert.deepEqual((await api("GET", "runs?job=report")).runs, []);
}

// A node without a block I/O controller: the page says nothing of the disk, instead of 0 B.
export async function figures_that_were_not_measured({ api, context, page, sees, signIn, until }) {
  const { id } = await api("POST", "jobs/echo/runs");
  await until("the run ends", async () => (await api("GET", `runs/${id}`)).ended_at);
  await context.route(new RegExp(`v1/runs/${id}(/samples)?(\\?|$)`), async (route) => {
    const response = await route.fetch(), json = await response.json();
    for (const key of ["io_read_bytes", "io_write_bytes"]) delete json.resources?.[key];
    json.samples &&= [1, 2, 3].map((t) => ({ t: t / 1000, memory_bytes: 4096 * t }));
    await route.fulfill({ response, json });
  });
  await signIn(`/runs/${id}`, "echo");
  await sees("Processor");
  assert.doesNotMatch(await page.locator(".used").innerHTML(), /Disk|NaN/);
  await context.unrouteAll({ behavior: "ignoreErrors" });
}

export async function by_keyboard({ api, ask, heading, page, sees, signIn, until }) {
  const keys = async (...all) => { for (const key of all) await page.keyboard.press(key); };
  const button = (name, within = page) => within.getByRole("button", { name, exact: true });
  const failed = await ask("ran", "fails");
  await signIn("/", "a look");
  await keys("g", "r");
  await heading("Runs");
  await reach(page, page.getByRole("link", { name: /^failed \d/i }));
  await page.locator('.chips [aria-current][href*="failed"]').waitFor();
  await reach(page, page.locator(`#runs a[href$="${failed}"]`));
  await heading("fails ended with exit code 3");
  assert.equal(await page.title(), "fails ended with exit code 3 - agent");
  await page.locator("#log").getByText(MARKUP).waitFor();
  await keys("r");
  await sees("Attempt 2");
  assert.equal((await api("GET", `runs/${failed}`)).attempt, 2);

  await keys("/");
  await page.keyboard.type("wait");
  await page.locator("dialog").getByText("waits").first().waitFor();
  await keys("Enter");
  await heading(/^waits$/);
  await keys("n");
  await sees(/^Goes to/);
  await page.keyboard.type("run, cancel: no keys here");
  await keys("Control+Enter");
  await heading("waits is running");
  const id = page.url().split("/").pop();
  assert.equal(await api("GET", `runs/${id}/payload`), "run, cancel: no keys here");
  await keys("c");
  await sees("Cancel this run of waits?");
  await keys("Enter");
  await heading("waits was cancelled");
  assert.equal((await api("GET", `runs/${id}`)).state, "cancelled");

  await keys("g", "t");
  await heading("triggers");
  await reach(page, button("Pause", page.locator("#timed")));
  await button("Resume").waitFor();
  assert((await api("GET", "triggers?job=echo")).triggers.find((t) => t.cron).paused);

  await keys("g", "n");
  await heading("3 nodes are up");
  await keys("ArrowDown", "ArrowDown");
  assert.equal(await focused(page), "#/runs?node=beta");
  const row = page.locator("tr", { hasText: "beta" }).first();
  for (const [label, state] of [["Drain", "draining"], ["Resume", "alive"]]) {
    await reach(page, button(label, row));
    if (label === "Drain") await reach(page, button(label, page.locator("dialog")));
    await until(`beta is ${state}`, async () => (await api("GET", "nodes/beta")).state === state);
  }
}

// A new tab gets the token of an open one while its own first request, without a token, is refused.
function handOverDuringFirstRequest() {
  const { fetch, BroadcastChannel: { prototype } } = window, { postMessage } = prototype;
  prototype.postMessage = function (question) {
    prototype.postMessage = postMessage;
    window.fetch = async (...request) => {
      window.fetch = fetch;
      const refusal = await fetch(...request);
      this.postMessage(question);
      await new Promise((wake) => this.addEventListener("message", wake));
      return refusal;
    };
  };
}

export async function addresses({ ask, context, heading, open, page, signIn }) {
  const id = await ask("ran", "fails");
  const list = async (on) => {
    await heading("Runs", on);
    return [await on.getByLabel("job").inputValue(),
      await on.locator("#runs td:first-child a").evaluateAll((all) => all.map((a) => a.hash))];
  };
  await signIn("/runs", "Runs");
  await page.getByLabel("job").selectOption("fails");
  await page.locator('.chips a[href*="job=fails"][href*="failed"]').click();
  await page.locator('.chips [aria-current][href*="failed"]').waitFor();
  const first = await list(page), address = page.url();
  assert.deepEqual([first[0], first[1][0]], ["fails", `#/runs/${id}`]);
  await page.locator("#runs a").first().click();
  await heading("fails ended");
  await page.goBack();
  assert.deepEqual(await list(page), first);
  await page.reload();
  assert.deepEqual(await list(page), first);
  const second = await context.newPage();
  await second.addInitScript(handOverDuringFirstRequest);
  await second.goto(address);
  assert.deepEqual(await list(second), first);
  assert.equal(await second.evaluate(() => localStorage.length + document.cookie.length), 0);

  await open(`run/${id}`, "fails ended"); // as release 0.2.0 wrote it
  await open("job/echo", "echo");
  await page.getByRole("button", { name: "Sign out" }).click();
  await heading("Sign in", second);
}

export async function a_reader({ api, ask, audit, open, page, requests, sees, signIn }) {
  const [failed, waits] = [await ask("ran", "fails"), (await api("POST", "jobs/waits/runs")).id];
  await open("/", "Sign in");
  await page.keyboard.type("wrong\n");
  await sees("The cluster does not know this token.");
  await audit("sign in");
  await page.getByLabel("Token").clear();
  await signIn("/", "a look");
  for (const [address, text, label, right] of [
    [`/runs/${waits}`, "waits", "Cancel", "submit"], ["/jobs/echo", "echo", "Run now", "submit"],
    ["/triggers", "triggers", "Pause", "apply"], ["/nodes", "up", "Drain", "admin"],
    ["/images", "image", "Remove", "push"], [`/runs/${failed}`, "fails", "Retry", "submit"]]) {
    await open(address, text);
    for (const button of await page.locator("main button").all()) {
      if (await button.isDisabled()) await button.dispatchEvent("click");
      else assert.match(await button.innerText(), /^(Copy|Save|[\d.]+ \w*B)/);
    }
    const action = page.locator(".action", { hasText: label }).first();
    assert.match(await action.innerText(), RegExp(`needs the right ${right}`));
  }
  await page.locator("#log").getByText(MARKUP).waitFor();
  await page.locator("dd").getByText(`note=${MARKUP}`).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  assert.deepEqual(requests.filter((r) => !r.startsWith("GET ")), []);
  await api("POST", `runs/${waits}/cancel`);
}

export async function nothing_outlives_a_sign_in({ api, ask, context, expected, heading, page, sees, signIn }) {
  const isEmpty = async () => assert.doesNotMatch(await page.locator("body").textContent(), /echo|fails/);
  const watchEvents = async (enter, job) => {
    await Promise.all([page.waitForResponse(/v1\/events/), enter()]);
    await ask("ran", job);
    await page.locator("#events").getByText(job).first().waitFor();
  };
  const { token } = await api("POST", "tokens", { name: "passing", scopes: ["read"], prefix: "fail" });
  await watchEvents(() => signIn("/events", "Events"), "echo");

  expected.push(/ERR_/);
  await context.route(/./, (route) => route.abort());
  await page.getByRole("button", { name: "Sign out" }).click();
  await heading("Sign in");
  await isEmpty();
  await context.unroute(/./);

  await watchEvents(() => page.keyboard.type(`${token}\n`), "fails");
  assert.doesNotMatch(await page.locator("body").textContent(), /echo/);
  await page.keyboard.press("/");
  await page.locator("dialog").getByText("fails").first().waitFor();
  await api("DELETE", "tokens/passing");
  await sees("The cluster does not know this token.");
  await page.keyboard.press("Control+k");
  await isEmpty();
}

export async function a_proxy_changes_the_login({ api, context, expected, heading, open, page, sees }) {
  const create = async (name, scopes) => (await api("POST", "tokens", { name, scopes })).token;
  const logIn = (token) => context.setExtraHTTPHeaders(token ? { Authorization: `Bearer ${token}` } : {});
  expected.push(/403/);
  await logIn(await create("first-visitor", ["read"]));
  await open("/jobs", "job");
  const second = await create("second-visitor", ["read"]);
  await Promise.all([page.waitForEvent("load"), logIn(second)]);
  await sees("second-visitor");
  await logIn();
  await heading("Your login has ended");
  assert.doesNotMatch(await page.locator("body").textContent(), /echo|visitor/);
  await logIn(await create("third-visitor", ["call"]));
  await page.getByRole("button", { name: "Log in again" }).click();
  await heading("Your login has no access");
}

export async function a_tenant({ expected, open, page, sees, signIn }) {
  expected.push(/403.*(history|advice|pools)/);
  await signIn("/", "One thing needs a look");
  await sees("Quota of fail: runs 0 of 4, memory 0 B of 1.0 GiB");
  for (const [address, text] of [["/", "a look"], ["/runs", "Runs"], ["/jobs", /^1 job$/],
    ["/jobs/fails", "fails"], ["/nodes", "3 nodes"], ["/triggers", "0 triggers"], ["/images", "0 images"]]) {
    await open(address, text);
    assert.doesNotMatch(await page.locator("main").innerText(), /echo|waits|serves|undefined|NaN/);
  }
}

export async function a_new_tenant({ expected, page, signIn }) {
  expected.push(/403/);
  await signIn("/", "Ready for the first run");
  assert.match(await page.locator(".steps").innerText(),
    /podman[^]*push - new-busybox:1[^]*"name": "new-sum"[^]*agent apply[^]*submit --wait new-sum/);
}

// Each read of a log is audited.
export async function a_workers_log({ api, ask, requests, signIn, updates }) {
  await ask("ran", "serves");
  const { workers: [{ id }] } = await api("GET", "workers"), began = Date.now();
  await signIn(`/workers/${id}`, "A worker of serves");
  await updates(3, `workers/${id}`);
  assert(requests.filter((r) => r.endsWith("/logs")).length <= 2 + (Date.now() - began) / 60000);
}

export async function every_page({ api, ask, audit, expected, open, page, sees, signIn, until }) {
  const failed = await ask("ran", "fails"), { id } = await api("POST", "jobs/waits/runs");
  const batch = await ask("ran_batch");
  await ask("ran", "serves");
  await api("POST", "jobs/echo/pause");
  await until("the queue is held", async () => (await api("GET", "jobs/echo")).queue_paused);
  const held = (await api("POST", "jobs/echo/runs")).id, { workers } = await api("GET", "workers");
  expected.push(/404.*NOPE/);
  await signIn("/", "need a look");
  for (const [address, text, proof] of [
    ["/", "need a look", "Its queue holds 1 run."], ["/runs", "Runs", "failed in 2 of 6 runs"],
    [`/runs/${failed}`, "fails ended", MARKUP], [`/runs/${id}`, "waits is running", "42 % thinks"],
    [`/runs/${held}`, "echo is waiting", "Why it waits"], [`/runs/${batch}`, "2 of 6", "odd #4"],
    ["/jobs", "jobs", "paused"], ["/jobs/echo?document=1", "echo", "daily at 03:00, Berlin time"],
    ["/nodes", "3 nodes are up", "volume data"], [`/workers/${workers[0].id}`, "is idle", "1 run"],
    ["/triggers", "triggers", "not signed"], ["/images", "1 image", "lab/busybox:1"],
    ["/more", "More", "Images"], ["/runs/NOPE", "There is no run NOPE", "All runs"],
    ["/runs?state=failed&job=talks", "Runs", "No failed run of talks in the last 24 hours."]]) {
    await open(address, text);
    await page.locator("main").getByText(proof).first().waitFor();
    await audit(address, address === "/" || address === `/runs/${failed}`
      ? [1440, 390].flatMap((width) => [[width, "light"], [width, "dark"]]) : undefined);
  }
  await open(`/runs/${id}`, "waits is running");
  await page.locator("#why").getByText("not known").first().waitFor(); // no run of this job was timed
  await open("/events?type=run", "Events");
  await until("an event comes", async () => await ask("ran", "odd") && page.locator("#events").count());
  await page.getByRole("button", { name: "Hold" }).click();
  await audit("events");
  for (const [address, text, key, proof] of [["/jobs/echo", "echo", "n", "Payload"],
    [`/runs/${id}`, "waits", "c", "Cancel this run"], ["/jobs", "jobs", "/", "alpha"],
    ["/images", "image", "?", "Single keys"]]) {
    await open(address, text);
    await page.keyboard.press(key);
    await page.locator("dialog").getByText(proof).first().waitFor();
    await audit(`the dialog of ${key}`);
    await page.keyboard.press("Escape");
  }
  await open("/triggers", "triggers");
  await page.locator("#others").getByRole("button", { name: "Test" }).click();
  await page.locator("dialog textarea").fill('{ "n": 1 }');
  await page.keyboard.press("Control+Enter");
  await sees("It would not fire");
  await api("POST", "jobs/echo/resume");
  await api("POST", `runs/${id}/cancel`);
}

export async function pools({ audit, open, page }) {
  await open("/nodes", "nodes are up");
  const rows = page.locator("#pools tr");
  await rows.filter({ hasText: /gpu\s*never seen\s*0\s*1\s*0\s*3\s*1 run waits, of job 'train'/ }).waitFor();
  await rows.filter({ hasText: /spot.*512 MiB, 0.04 an hour\s*1\s*0\s*0\s*0\s*No work/ }).waitFor();
  await page.locator("tr", { hasText: "spot-1 runner" }).waitFor();
  await audit("the pools");
}

export async function nodes_come_and_go({ ask, audit, expected, heading, open, page, sees }) {
  await open("/", "Ready for the first run");
  await audit("first steps");
  await ask("push");
  await sees("lab/busybox:1 is here");
  await ask("work");
  await heading("All is well");
  await sees("0 of 6 failed in the last 24 hours");
  await page.locator(".flow svg path").first().waitFor();
  await audit("the flow");

  expected.push(/502|CONNECTION_RE|EMPTY_RESPONSE/);
  expected.push(/503.*pools/); // until a member has replaced their dead coordinator
  await ask("kill", 2);
  await sees("2 of 3 nodes are up");
  await heading("One thing needs a look");
  await page.reload();
  await heading("One thing needs a look");
  assert.match(await page.locator("main").innerText(), /0 of 6 failed[^]*n2 (does not answer|is missing)/);
  await open("/nodes", "2 of 3 nodes are up");
  await page.locator("tr", { hasText: /n2.*Does not answer/ }).waitFor();

  await ask("kill", 0);
  await sees(/does not answer. What you see is from \d\d:\d\d:\d\d/);
  assert(await page.getByRole("button", { name: "Drain" }).first().isDisabled());
  await audit("the strip");
  await ask("start", 0);
  await page.locator(".strip").waitFor({ state: "detached" });
}

// The node's real answers are multiplied on their way: 100 nodes of 7 kinds, and 1,000 jobs.
export async function a_large_cluster({ audit, context, open, page, signIn }) {
  const many = (n, make) => Array.from({ length: n }, (_, i) => make(i));
  const kind = (i) => `k${i < 30 ? 0 : i % 7}`;
  const nodes = ([one]) => many(100, (i) => ({ ...one, name: `n${i}`, class: kind(i) }));
  const jobs = ([one]) => many(1000, (i) => ({ ...one, name: `job-${i}` }));
  const profiles = () => many(1000, (i) => ({ job: `job-${i}`, runs: 70, cpu_seconds: i,
    gain: 7, ranking: many(7, (k) => ({ class: `k${k}`, nodes: [{ node: `n${35 + k}` }], share: 1 / 7,
      seconds: 1 + k, verdict: k ? "slower" : "best" })) }));
  await context.route(/v1\/(status|nodes|jobs|profiles)(\?|$)/, async (route) => {
    const response = await route.fetch(), json = await response.json();
    for (const [key, make] of Object.entries({ nodes, jobs, profiles })) json[key] &&= make(json[key]);
    await route.fulfill({ response, json });
  });
  await signIn("/", /a look|All is well/);
  assert.match(await page.locator(".flow").innerText(), /7\.0 ×[^]*991 others[^]*2 others/);
  await open("/nodes", "100 nodes are up");
  assert.equal(await page.locator("summary i").count(), 40);
  await audit("many nodes", []);
  await open("/jobs", "1,000 jobs");
  assert.equal(await page.locator("#jobs tbody tr").count(), 100);
  await page.getByRole("link", { name: "Show 100 more" }).click();
  await page.getByRole("link", { name: "job-199" }).waitFor();
  await context.unrouteAll({ behavior: "ignoreErrors" });
}

export async function the_health_of_jobs({ audit, open, page, sees }) {
  const health = page.locator("main h2").first();
  await open("/jobs/report", "report");
  await health.filter({ hasText: "Its last run failed." }).waitFor();
  await sees("report failed with exit 3");
  await sees("last run ended with exit code 3");
  await audit("a job that fails");
  await open("/jobs/both", "both");
  assert.equal(await health.innerText(), "It has no runs.");
  await open("/triggers", "triggers");
  for (const text of ["last run ended with exit code 3", /\d+ skipped/,
    "report and late have succeeded"]) await sees(text);
  await audit("schedules with results");
  await page.getByRole("link", { name: "1 missed" }).click();
  await sees("late was missed");
}

export async function a_rollback({ api, audit, expected, heading, page, sees, signIn }) {
  const { image } = await api("GET", "jobs/echo");
  for (const more of [{ image: "gone:1" }, { env: { MODE: "good" } },
    { env: { MODE: MARKUP }, command: ["sh", "-c", "x".repeat(200)] }]) {
    await api("PUT", "jobs/site", { image, ...more });
  }
  async function rollBack(to) {
    for (const place of ["main", "dialog"]) {
      await page.locator(place).getByRole("button", { name: `Roll back to ${to}` }).click();
    }
  }
  expected.push(/409/);
  await signIn("/jobs/site", "site");
  assert.doesNotMatch(await page.locator("main").innerText(), /Still learning/);
  await page.getByRole("link", { name: "Revisions" }).click();
  await heading("site is at revision 3");
  assert.deepEqual(await page.locator("tr", { hasText: "env.MODE" }).locator("td").allInnerTexts(),
    ["env.MODE", '"good"', `"${MARKUP}"`]);
  await audit("revisions");
  await page.getByRole("link", { name: "Revision 1" }).click();
  await rollBack(1);
  await sees("revision 1 needs the image 'gone:1'");
  await page.getByLabel("Compare from").selectOption("2");
  await rollBack(2);
  await sees("revision 4 of");
  assert.deepEqual((await api("GET", "jobs/site")).env, { MODE: "good" });
  await api("PUT", "jobs/site", { image, secrets: ["db"], callbacks: [{ url_secret: "absent" }] });
  await api("POST", "jobs/site/runs");
  await page.locator("dd").getByText("db", { exact: true }).waitFor();
  await page.locator("#callbacks").getByRole("link", { name: "failed" }).waitFor();
  await api("DELETE", "jobs/site");
  assert.equal(await page.evaluate(async () =>
    (await import("/ui/words.js")).clock(new Date().setHours(36, 30))), "tomorrow 12:30");
}

export async function requests_for_many_jobs({ api, ask, context, heading, origin, page, requests,
  signIn, until }) {
  await signIn("/more", "More");
  async function load(address, title, isComplete) {
    await page.goto("about:blank");
    const first = requests.length;
    await page.goto(`${origin}/#${address}`);
    await heading(title);
    await until(`${address} is complete`, isComplete);
    return new Set(requests.slice(first).filter((r) => r.startsWith("GET /v1/"))).size;
  }
  const jobs = (n) => load("/jobs", "jobs", async () =>
    await page.locator("#jobs tr", { hasText: "bulk-", has: page.locator(".bars a") }).count() === n);
  const triggers = (n) => load("/triggers", "triggers", async () =>
    await page.locator("#timed tr", { hasText: /bulk-.*last run succeeded/ }).count() === n);
  await ask("add_fired_jobs", 0, 3);
  const few = [await jobs(3), await triggers(3)];
  await ask("add_fired_jobs", 3, 30);
  assert.deepEqual([await jobs(30), await triggers(30)], few);

  await context.route(/v1\/(runs|run-summaries)\?/, async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: { ...await response.json(), partial: ["silent"] } });
  });
  for (const address of ["/", "/runs", "/jobs", "/jobs/bulk-0", "/nodes", "/triggers"]) {
    await load(address, /./, () => page.getByText("Without silent, which did not").isVisible());
  }
  await context.unrouteAll({ behavior: "ignoreErrors" });
  for (let i = 0; i < 30; i++) await api("DELETE", `jobs/bulk-${i}`);
}
