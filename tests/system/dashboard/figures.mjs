// Figures that the nodes compute, on two nodes that differ only in their cards (test_figures.py).
import assert from "node:assert/strict";

const press = (within, name) => within.getByRole("button", { name, exact: true }).click();
const hasRow = (page, table, text) => page.locator(`${table} tr`, { hasText: text }).first().waitFor();

// Only n1 holds the base and the code.
async function checkImages({ ask, audit, open, page, sees, until }) {
  await ask("apply_code", "coded");
  await open("/images", "3 images");
  await hasRow(page, "#images", /base:1.*n1\s*base of coded/);
  await hasRow(page, "#images", /coded:code-.*n1\s*coded/);
  assert.match(await ask("cli", "images"), /^base +1 .* 1 +n1$/m);
  await audit("the images", [[390, "dark"]]);
  const rows = await page.locator("#images tbody tr").allInnerTexts();
  assert.match(rows[0], /^coded:/, "the largest is first");
  await press(page.locator("#images tr", { hasText: "base:1" }), "Remove");
  await sees("It is the base of 1 job");
  await press(page.locator("dialog"), "Remove");
  await until("the row is gone", async () => !await page.locator("#images").getByText("base:1").count());
}

async function checkCard({ ask, audit, open, page, sees }) {
  await ask("put", "train", "sleep $TAKES", { devices: { "example.com/card": 1 } });
  for (const [at, other] of [[0, "n1"], [1, "n0"]]) {
    await ask("cli", "drain", other);
    for (let i = 0; i < 6; i++) await ask("ran", "train", "", 1, at);
    await ask("cli", "drain", other, "--resume");
  }
  const finding = await ask("await_finding", "train");
  assert.match(finding, /^It runs best on n1: .* as on n0, probably with a faster card \(example.com\/card\)/);
  assert.match(await ask("cli", "profile", "train"), /^n0 .* x as long; slower card/m);
  await open("/jobs/train", /^train$/);
  await sees(finding);
  await sees(/× as long; slower card/);
  await audit("a faster card", [[390, "dark"]]);
  await open("/jobs", "jobs");
  await hasRow(page, "#jobs", /train.*n1.*\d ×/);
}

// The learned time is for an idle node, so it is no measure of what the runs took.
async function checkUsualTime({ api, context, open, page, sees }) {
  const times = (await api("GET", "runs?job=train")).runs.map((r) => r.run_seconds).sort((a, b) => a - b);
  const { lists } = await api("GET", "run-summaries?jobs=train");
  assert.equal(lists.train.usual_seconds, times[6]);
  await context.route(/run-summaries/, async (route) => {
    const response = await route.fetch(), json = await response.json();
    if (json.lists.train) json.lists.train.usual_seconds = 6.1;
    await route.fulfill({ response, json });
  });
  await page.goto("about:blank");
  await open("/jobs/train", /^train$/);
  await sees(/Usually takes6.1 s/);
  await open("/jobs", "jobs");
  await hasRow(page, "#jobs", /train.*6\.1 s/);
  await context.unrouteAll({ behavior: "ignoreErrors" });
}

// A node's queue has only 128 runs of a batch.
async function checkWaitingRuns({ api, ask, open, page, sees }) {
  await ask("put", "held", "true");
  await ask("cli", "pause", "held");
  const own = await api("POST", "jobs/held/batches", { count: 300 });
  assert.equal((await api("POST", "jobs/held/pause")).queued, 300);
  const other = await api("POST", "jobs/held/batches", { count: 200 }, 1);
  await ask("cli", "drain", "n1");
  await open("/nodes", "2 nodes are up");
  await hasRow(page, ".nodes", /n0.*300 waiting/);
  await hasRow(page, ".nodes", /n1.*Drains, 0 still running, 200 waiting/);
  assert.match(await ask("cli", "nodes"), /^n0 .* 300 [^]*^n1 .* 200 /m);
  await ask("cli", "drain", "n1", "--resume");
  for (const { id } of [own, other]) await api("POST", `batches/${id}/cancel`);
  await ask("ended", own.id);
  await open(`/runs/${own.id}`, "held");
  await sees("Save the output");
  await page.getByRole("link", { name: "Its runs and their logs" }).click();
  await sees(/^All \d+/);
}

async function checkPipeline({ api, ask, open, page, sees }) {
  await ask("put", "split", "seq 3");
  await ask("put", "each", "true", { triggers: { after: [{ job: "split", each: "line" }] } });
  await ask("put", "last", "exit 1", { triggers: { after: [{ job: "split" }] } });
  await ask("cli", "pause", "each");
  await open(`/runs/${await ask("ran", "split")}`, "split");
  await sees("Paused, 3 waiting");
  await page.locator("li.broken").getByRole("link", { name: "last" }).click();
  await page.locator("h1", { hasText: "last" }).waitFor();
  await press(page, "Change and run");
  await sees("The new run is outside this pipeline");
  await press(page.locator("dialog"), "Close");

  await open("/jobs/last", /^last$/);
  await press(page, "Acknowledge");
  await sees("Its last failure is acknowledged.");
  await page.goto("about:blank");
  await api("DELETE", "jobs/last");
  await open("/", "One thing needs a look"); // the paused step
  assert.equal(await page.getByRole("button", { name: /^Retry/ }).count(), 0);
}

async function checkPlacement({ ask, context, open, sees }) {
  const at = (node, seconds) => ({ node, verdict: "fit", expected: { run_seconds: seconds, end_seconds: seconds } });
  await context.route(/\/placement/, (route) => route.fulfill({ json: { policy: "learned", basis: "local",
    node: "b", candidates: [at("b", 0.878), at("c", 0.411)] } }));
  await open(`/runs/${await ask("ran", "train")}`, "train");
  await sees("would be 467 ms sooner, but that gain is too small or uncertain to move the run");
  await context.unrouteAll({ behavior: "ignoreErrors" });
}

async function checkDeadNode({ ask, expected, open, page, sees, until }) {
  expected.push(/50[23]/);
  await page.goto("about:blank");
  await ask("kill", 1);
  await until("n1 is not compared", async () => /^n1 .* no such node is up/m.test(await ask("cli", "profile", "train")));
  await open("/jobs/train", /^train$/);
  await sees(/^n0$/);
  assert.doesNotMatch(await page.locator("main").innerText(), /runs best|100 %|as long/);
}

export async function figures_of_the_nodes(tools) {
  for (const check of [checkImages, checkCard, checkUsualTime, checkWaitingRuns, checkPipeline, checkPlacement,
    checkDeadNode]) {
    await check(tools);
  }
}

export async function the_reason_of_a_pool({ open, page }) {
  await open("/nodes", /is up/);
  await hasRow(page, "#pools", /gpu.*1 run waits, of job 'train'/);
}
