// One visit to a cluster with batches, pauses, retries and hundreds of failures. Each part makes its
// own jobs, and knows what they have done.
import assert from "node:assert/strict";

// A node would be reported as broken if jobs failed there and succeeded on the other.
const ON_N0 = { require: ["node.name=n0"] };
const press = (within, name) => within.getByRole("button", { name, exact: true }).click();
async function confirm(page, name, within = page.locator("main")) {
  await press(within, name);
  await press(page.locator("dialog"), name);
}
const says = ({ ask, until }, pattern, ...words) =>
  until(`agent ${words} says ${pattern}`, async () => pattern.test(await ask("cli", ...words)));

async function checkProfile({ ask, open, page, until }) {
  await ask("put", "seals", '[ "$AGENT_NODE" = n0 ] || sleep 0.3');
  for (const [at, other] of [[0, "n1"], [1, "n0"]]) {
    await ask("cli", "drain", other);
    for (let i = 0; i < 6; i++) await ask("ran", "seals", "", 1, at);
    await ask("cli", "drain", other, "--resume");
  }
  await open("/jobs/seals", /^seals$/);
  await until("the page compares the processors as the command does", async () => {
    const [verdict] = /[\d.]+ x as long(; lacks aes)?|no clear difference/
      .exec(await ask("cli", "profile", "seals")) ?? [];
    return verdict && (await page.locator(".times").innerText()).includes(verdict.replace(" x ", " × "));
  });
  assert.doesNotMatch(await page.locator("main").innerText(), /Still learning/);
}

async function checkDraining(tools) {
  const { ask, heading, open, page, sees } = tools;
  await open("/nodes", "2 nodes are up");
  await confirm(page, "Drain", page.locator("tr", { hasText: "n1" }).first());
  await sees("Drains, 0 still running, 0 waiting");
  await ask("cli", "drain", "n0");
  await says(tools, /members_draining/, "status");
  await open("/jobs/seals", /^seals$/);
  await sees("No run is accepted");
  await open("/", "One thing needs a look");
  for (const node of ["n0", "n1"]) await ask("cli", "drain", node, "--resume");
  await heading("All is well");
}

// Both nodes own failed runs, and none is among the job's newest 80 runs.
async function checkFailures(tools) {
  const { api, ask, audit, open, page, requests, sees, until } = tools;
  await ask("put", "flaky", '[ "$(cat)$AGENT_ATTEMPT" != bad1 ]', ON_N0);
  for (const at of [0, 1]) await ask("ran", "flaky", "bad", 103, at);
  await ask("ran", "flaky", "", 80);
  await says(tools, /^Runs failed in the last 24 hours/, "status");
  await open("/jobs/flaky", /^flaky$/);
  await sees("206 runs failed in the last 24 hours.");
  await open("/", "flaky failed in the last 24 hours");
  await sees("flaky: 206 runs failed");

  await ask("put", "thirds", "[ $((AGENT_INDEX % 3))$AGENT_ATTEMPT != 11 ]", ON_N0);
  await ask("ended", (await api("POST", "jobs/thirds/batches", { count: 9 })).id);
  await ask("put", "broken", "exit 3", ON_N0);
  const id = await ask("ran", "broken");
  await api("POST", `runs/${id}/retry`);
  await ask("ended", id);
  await sees("210 of 308 failed in the last 24 hours");
  await says(tools, /98 succeeded, 210 failed/, "status");
  assert.equal(await ask("cli", "runs", "-j", "thirds", "-s", "failed", "--count", "-q"), "3\n");
  await open("/jobs", "jobs");
  await page.locator("#jobs tr", { hasText: "thirds" }).locator("span.bad", { hasText: /^3$/ }).waitFor();
  await open("/runs", "Runs");
  for (const text of ["failed 210", "thirds: 3 runs failed", "broken: 1 run failed"]) await sees(text);
  await audit("failures by job", [[390, "dark"]]);
  await open("/runs?job=thirds&state=failed", "Runs");
  await until("3 runs are listed", async () => await page.locator("#runs tbody tr").count() === 3);

  await Promise.all([page.waitForResponse(/thirds\/retry/), confirm(page, "Retry 3 runs")]);
  await open("/runs", "Runs");
  await Promise.all([page.waitForResponse(/flaky\/retry/), confirm(page, "Retry 206 runs")]);
  await page.goto("about:blank");
  await until("the nodes have retried all", async () =>
    (await api("GET", "runs?counts=true&limit=1")).counts.succeeded === 307);
  assert.equal(requests.filter((r) => /^POST.*retry/.test(r)).length, 2);

  await api("DELETE", "jobs/broken");
  await open("/", "Nothing needs a look now");
}

async function checkPausedBatch(tools) {
  const { api, ask, open, page, sees } = tools;
  await ask("put", "held", "sleep 600", { grace: "0s" });
  await ask("cli", "pause", "held");
  const { id } = await api("POST", "jobs/held/batches", { count: 300 }, 1);
  await says(tools, /; 300 queued, 0 running/, "status");
  for (const [address, text, proof] of [["/", "a look", "0 runs in progress, 300 waiting"],
    ["/jobs/held", /^held$/, "wait: 300 runs"], ["/runs?job=held", "Runs", /running 0waiting 300/],
    [`/runs?batch=${id}`, "Runs", "All 300"], [`/runs/${id}`, "held", "300 waiting, its job is paused"]]) {
    await open(address, text);
    await sees(proof);
  }
  await press(page, "Resume queue");
  await sees(/[1-9]\d* running/);
  await api("POST", `batches/${id}/cancel`);
  await ask("ended", id, 1);
}

async function checkRevisions({ api, ask, expected, heading, open, page, sees }) {
  await ask("put", "script", "", { ...ON_N0, command: ["python3", "main.py"], timeout: "7s" });
  const id = await ask("ran", "script");
  await open(`/runs/${id}`, "script did not find its command");
  const [{ repository, digest }] = (await api("GET", "images")).images;
  await ask("put", "script", "true", { image: `${repository}@${digest}`, timeout: "9s" });
  await press(page, "Retry");
  await heading("script succeeded");
  await page.getByRole("link", { name: /^Attempt 1/ }).click();
  await sees(/^Revision1Image[^@]*Commandpython3 main.py.*Time limit7.0 s/);

  expected.push(/412/);
  await open("/jobs/script?revisions=1", "revision 2");
  await press(page, "Roll back to 1");
  await ask("put", "script", "exit 0", { image: `${repository}@${digest}` });
  await heading("revision 3");
  await press(page.locator("dialog"), "Roll back to 1");
  await page.locator("main .action [role=status]", { hasText: /revision/ }).waitFor();

  await page.goto("about:blank");
  await open("/images", "1 image");
  await press(page, "Remove");
  await sees("which 5 jobs name");
  await press(page.locator("dialog"), "Close");
}

async function checkControls({ api, ask, heading, open, page, sees, until }) {
  await ask("put", "upload", 'seq 6000; echo "got $AGENT_PAYLOAD_NAME"',
    { triggers: { schedules: [{ cron: "0 3 * * *", start_at: "2099-01-01T00:00:00Z" }] } });
  await open("/jobs/upload", /^upload$/);
  await press(page, "Pause triggers");
  await sees("Resume triggers");
  await press(page, "Run now");
  await page.locator("dialog input").setInputFiles({ name: "a.csv", mimeType: "text/csv", buffer: Buffer.from("1") });
  assert(await page.locator("dialog textarea").first().isDisabled());
  await page.keyboard.press("Control+Enter");
  for (const text of ["got a.csv", "Only its last lines are shown"]) await sees(text);
  await open("/jobs", "jobs");
  await sees("trigger paused");

  await open("/runs?job=flaky", "Runs");
  await page.locator("#runs a").nth(60).scrollIntoViewIfNeeded();
  await until("the position is kept", () => page.evaluate("history.state > 900"));
  await page.locator("#runs a").nth(60).click();
  await heading("flaky");
  await page.goBack();
  await heading("Runs");
  assert(await page.evaluate("scrollY > 900"));
  await page.getByLabel("Day").fill("2020-01-01");
  await sees("No run of flaky in that time");
  await api("DELETE", "jobs/upload");
}

export async function an_untidy_cluster(tools) {
  const { ask, expected, heading, open } = tools;
  for (const check of [checkProfile, checkDraining, checkFailures, checkPausedBatch, checkRevisions,
    checkControls]) {
    await check(tools);
  }
  await open("/nodes/nope", "There is no node nope");
  await open("/", "Nothing needs a look now");
  expected.push(/ERR_/);
  await ask("kill");
  await heading("The state of the cluster is not known");
}
