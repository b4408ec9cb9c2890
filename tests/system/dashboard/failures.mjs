// What a visitor does after an alert. test_failures.py gives each scenario a node without jobs.
import assert from "node:assert/strict";

const MARKUP = "<img src=x>";
const RUNBOOK = "https://wiki.example.org/sums?a=1#top";
const WIKI = "https://wiki.example.org/Größe_(x)";
const encode = (spec) => encodeURIComponent(JSON.stringify(spec));
const press = (within, name) => within.getByRole("button", { name, exact: true }).click();
const readMain = (page) => page.locator("main").innerText();

export async function an_error_in_one_step({ api, ask, audit, context, expected, open, page, requests,
  sees, signIn, updates }) {
  await ask("put", "sums", `echo out; exec >&2; seq 30; echo '${MARKUP} no db'; exit 3`,
    { description: `Sums ${MARKUP}. javascript:alert(1)\nRunbook (${RUNBOOK}). ${WIKI}, (${WIKI})` });
  await ask("put", "prints", "echo only on stdout; exit 1");
  await ask("put", "odd", "echo line $AGENT_INDEX >&2; [ $AGENT_INDEX != 1 ]");
  const id = await ask("ran", "sums");
  await ask("ran", "prints");
  await ask("ended", (await api("POST", "jobs/odd/batches", { count: 3 })).id);
  await signIn("/", "Three things need a look");
  for (const text of ["only on stdout", "line 1"]) await sees(text);
  for (const [address, text] of [["/", "a look"], ["/jobs/sums", /^sums$/], [`/runs/${id}`, "sums ended"]]) {
    await open(address, text);
    await sees(`${MARKUP} no db`);
    assert.deepEqual(await page.locator(".description a").evaluateAll((all) => all.map((a) => a.href)),
      [RUNBOOK, encodeURI(WIKI), encodeURI(WIKI)]);
    assert.equal(await page.locator("main img").count(), 0);
    await audit(`the error at ${address}`);
  }

  // Each read of a log is audited, so the page reads it once.
  await open("/", "a look");
  await updates(2, "problems");
  assert.equal(requests.filter((r) => r.includes(`${id}/logs?stream=stderr`)).length, 1);
  assert.equal(await page.locator("pre", { hasText: "no db" }).innerText(), `27\n28\n29\n30\n${MARKUP} no db`);

  expected.push(/403.*logs/);
  await context.route(/\/logs\?/, (route) => route.fulfill({ status: 403, json: { detail: "no right" } }));
  await page.reload();
  await sees("Its log cannot be read: no right");
  await sees("sums failed with exit 3");
}

export async function the_page_of_a_failed_batch({ api, ask, audit, page, sees, signIn }) {
  await ask("put", "odd", "echo row $AGENT_INDEX >&2; [ $AGENT_INDEX != 1 ]", { description: "Ask Ann." });
  await signIn(`/runs/${await ask("ended", (await api("POST", "jobs/odd/batches", { count: 3 })).id)}`, "odd");
  await sees("Ask Ann.");
  assert.equal(await page.locator(".log-end").innerText(), "row 1");
  await audit("a failed batch");
}

export async function logs_that_hide_their_error({ ask, open, page, sees, signIn }) {
  const put = (job, script) => ask("put", job, `exec >&2; ${script}; exit 1`);
  await put("bar", "seq 300000 | tr '\\n' '\\r'; echo Traceback; echo ValueError");
  await put("blank", "echo no licence; yes '' | head -n 12");
  await put("json", "printf 'begin%0900d the cause\\n' 0");
  const id = await ask("ran", "bar");
  for (const job of ["blank", "json"]) await ask("ran", job);
  await signIn("/", "Three things need a look");
  for (const text of [/^Traceback\sValueError$/, "no licence", /^begin0+…0+ the cause$/]) await sees(text);
  await open(`/runs/${id}`, "bar ended");
  await page.locator("#log").getByText("ValueError").waitFor();
  assert.match(await page.locator("#log").innerText(), / 1\n2\n[^]*left out[^]*\n300000\nTraceback\n/);
}

export async function a_cancelled_retry({ api, ask, open, sees, signIn }) {
  await ask("put", "sums", "echo no db >&2; exit 1");
  const id = await ask("ran", "sums");
  for (const path of ["jobs/sums/pause", `runs/${id}/retry`, `runs/${id}/cancel`]) await api("POST", path);
  await ask("ended", id);
  await signIn("/jobs/sums", /^sums$/);
  await sees(/^no db$/);
  await open(`/runs/${id}`, "cancelled");
  await sees("Attempt 1 ended with exit code 1");
  await sees(/^no db$/);
}

export async function failures_before_a_success({ api, ask, audit, heading, open, page, sees, signIn,
  until }) {
  await ask("put", "flaky", '[ "$(cat)$AGENT_ATTEMPT" != bad1 ] || { echo timeout of db >&2; exit 2; }');
  await ask("ran", "flaky", "bad", "", 3);
  await ask("ran", "flaky");
  await signIn("/", /^flaky failed in the last 24 hours$/);
  await sees("timeout of db");
  await audit("earlier failures");
  await open("/jobs/flaky", /^flaky$/);
  await sees("3 runs failed in the last 24 hours.");
  await sees("timeout of db");
  await sees("Last success");
  assert.doesNotMatch(await readMain(page), /All is well|Still learning/);

  await press(page, "Pause queue");
  await sees("Its queue is paused");
  await api("POST", "jobs/flaky/runs");
  await open("/", "One thing needs a look, and flaky failed earlier");
  await press(page, "Resume queue");
  await heading(/^flaky failed/);
  await press(page, "Retry 3 runs");
  await press(page.locator("dialog"), "Retry 3 runs");
  await until("all have succeeded", async () => (await api("GET", "runs?state=succeeded")).runs[4]);
  await heading(/^(All is well|Nothing needs a look now)$/);
}

export async function which_jobs_failed({ ask, audit, page, sees, signIn, until }) {
  for (const job of ["a-fine", "early", "flood"]) await ask("put", job, '[ -z "$(cat)" ]');
  for (const job of ["a-fine", "early"]) await ask("ran", job);
  await ask("ran", "early", "bad");
  await ask("ran", "flood", "bad", "", 205);
  await signIn("/jobs", "3 jobs");
  await sees("The last run of 2 jobs failed.");
  const readColumn = async (name) =>
    (await page.locator(`#jobs td[data-of="${name}"]`).allInnerTexts()).join("|");
  assert.equal(await readColumn("Job"), "early failed|flood failed|a-fine");
  await until("each job has its last success", async () =>
    /^[^|]*\d:\d\d\|none\|[^|]*\d:\d\d$/.test(await readColumn("Last success")));
  assert.doesNotMatch(await readMain(page), /still learning/);
  await audit("failed jobs");
}

export async function a_run_by_its_label({ ask, audit, expected, heading, page, sees, signIn, until }) {
  await ask("put", "bill", "true");
  const ids = [];
  for (const labels of [{ customer: "4711", shop: "New York" }, { customer: "4711" }, { customer: "47110" }]) {
    ids.push(await ask("ran", "bill", "", encode({ labels })));
  }
  const field = page.getByLabel("Filter by label");
  const shows = (...wanted) => until(`the list has ${wanted}`, async () => String(wanted) === String(
    await page.locator("#runs td:first-child a").evaluateAll((all) => all.map((a) => a.hash.slice(7)))));
  async function filter(text) {
    await field.fill(text);
    await field.press("Enter");
  }
  expected.push(/400.*label/);
  await signIn("/runs", "Runs");
  await filter("customer=4711");
  await shows(ids[1], ids[0]);
  await audit("runs by label");
  await filter("shop=New York customer=4711");
  await shows(ids[0]);
  await filter("a=1 b=1 c=1 d=1 e=1");
  await page.getByRole("alert").getByText(/label/).waitFor();
  await filter("customer=1");
  await sees("with customer=1");
  await page.getByRole("link", { name: "Clear filters" }).click();
  await shows(...ids.toReversed());
  assert.equal(await field.inputValue(), "");
  await page.locator("#runs a").first().click();
  await heading("bill succeeded");
  await page.getByRole("link", { name: "customer=47110" }).click();
  await shows(ids[2]);

  const comma = await ask("ran", "bill", "", encode({ labels: { k: "a,b=c", shop: "Rome" } }));
  for (const [text, id] of [["k=a,b=c", comma], ["shop=New York,customer=4711", ids[0]],
    ["k=a,b=c shop=Rome", comma]]) {
    await filter(text);
    await shows(id);
  }
}

export async function the_jobs_of_one_team({ ask, audit, heading, page, sees, signIn }) {
  for (let i = 0; i < 60; i++) {
    await ask("put", `job-${i}`, "true", { labels: { team: ["shop", "shopping", "data"][i % 3] },
      description: i === 6 ? "Sends the Invoices of the last month to all customers, as PDF" : "" });
  }
  await signIn("/jobs", /^60 jobs$/);
  const field = page.getByLabel("Filter by name");
  for (const [text, n] of [["team=shop", 20], ["job-5", 11], ["nothing", 0], ["invoices team=shop", 1]]) {
    await field.clear();
    await field.pressSequentially(text);
    await heading(RegExp(`^${n} of 60 jobs$`));
    assert.equal(await page.locator("#jobs tbody tr").count(), n);
  }
  await page.reload();
  await sees("Sends the Invoices");
  assert.equal(await field.inputValue(), "invoices team=shop");
  await audit("filtered jobs");
}

export async function a_changed_payload({ api, ask, audit, open, page, sees, signIn }) {
  const payload = `{"n": 1, "note": "${MARKUP}"}`;
  await ask("put", "bill", "cat > /dev/null", { labels: { team: "shop" } });
  const id = await ask("ran", "bill", payload, encode({ args: ["a b", "c"], labels: { customer: "4711" } }));
  await ask("put", "bill", "wc -c", { labels: { team: "data" } });
  async function submit() {
    const before = page.url();
    await page.keyboard.press("Control+Enter");
    await page.waitForURL((url) => url.href !== before);
    const run = await api("GET", `runs/${page.url().split("/").pop()}`);
    return [Buffer.from(await api("GET", `runs/${run.id}/payload`), "hex").toString("latin1"), run];
  }
  await signIn(`/runs/${id}`, "bill succeeded");
  await sees(payload);
  assert.equal(await page.locator("main img").count(), 0);
  await audit("a payload");
  await press(page, "Change and run");
  const field = page.locator("dialog textarea").first();
  assert.equal(await field.inputValue(), payload);
  await audit("a payload to change");
  await field.fill('{"n": 2}');
  const [sent, run] = await submit();
  assert.deepEqual([sent, run.command, run.labels],
    ['{"n": 2}', ["sh", "-c", "wc -c", "a b", "c"], { customer: "4711", team: "data" }]);

  // A payload that is not changed keeps its bytes, also those that a text field cannot hold.
  for (const bytes of ["one\r\ntwo\r\n", "\xff\0\xfe", "x".repeat(70000)]) {
    const other = await ask("ran", "bill", bytes, encode({ args: ["y".repeat(600)] }));
    await open(`/runs/${other}`, "bill");
    await sees(other);
    await press(page, "Change and run");
    await sees("Its arguments cannot be filled in");
    assert.equal((await submit())[0], bytes);
  }

  // An edit keeps the byte order mark, the line ends and the name. The dialog warns of mixed line ends.
  for (const [bytes, added] of [["\xef\xbb\xbfa;b\r\n1;2\r\n", "3;4\r\n"], ["a\r\nb\n", ""]]) {
    const other = await ask("ran_file", "bill", bytes, "Ann's Größe (1).csv");
    await open(`/runs/${other}`, "bill");
    await sees(other);
    await press(page, "Change and run");
    if (added) await field.fill(`${await field.inputValue()}3;4\n`);
    else await sees("mixed line ends");
    const [edited, { cause }] = await submit();
    assert.deepEqual([edited, cause.file_name], [bytes + added, "Ann's Größe (1).csv"]);
  }
}

export async function binary_output({ ask, audit, open, page, sees, signIn }) {
  await ask("put", "packs", "echo packing >&2; seq 9000 | gzip");
  await ask("put", "pdf", "echo drawing >&2; echo %PDF-1.4", { output_type: "application/pdf" });
  await ask("put", "latin", "printf 'Gr\\366\\337e \\374ber \\304pfel\\n'");
  const log = page.locator("#log");
  await signIn(`/runs/${await ask("ran", "packs")}`, "packs");
  await sees("The log has binary data, so only stderr is shown.");
  await log.getByText("packing").waitFor();
  assert.match(await log.innerText(), /^\S+ +packing\s*$/);
  await audit("binary output");
  await page.getByRole("link", { name: "stdout" }).click();
  await log.getByText("(binary data)").first().waitFor();
  assert.match(await log.innerText(), /^\S+ +\(binary data\)\s*$/);
  await open(`/runs/${await ask("ran", "pdf")}`, "pdf");
  await sees("Stdout is application/pdf, so only stderr is shown.");
  await log.getByText("drawing").waitFor();
  assert.doesNotMatch(await log.innerText(), /PDF/);
  await open(`/runs/${await ask("ran", "latin")}`, "latin");
  await log.getByText("pfel").waitFor();
}

export async function memory_that_was_asked_for({ api, ask, audit, open, page, sees, signIn, until }) {
  async function teach(job, fields) {
    await ask("put", job, "true", fields);
    await ask("ran", job, "", "", 25);
    await until("it is learned", async () => (await api("GET", `profiles/${job}`)).runs === 25);
  }
  await teach("modest");
  await signIn("/", "All is well");
  assert.doesNotMatch(await readMain(page), /less memory|default/);
  await open("/jobs/modest", "modest");
  await sees(/ held$/);
  assert.doesNotMatch(await readMain(page), /stay free|default/);

  await teach("greedy", { memory: "200MiB" });
  await open("/jobs/greedy", "greedy");
  await sees("200 MiB asked");
  await audit("asked memory");
  await open("/", "All is well");
  await page.reload();
  await page.locator(".asked").getByText("of 200 MiB").waitFor();
  assert.doesNotMatch(await page.locator(".savings").innerText(), /modest|default/);
}

export async function a_link_and_an_expired_token({ api, ask, heading, open, page, sees, signIn }) {
  await ask("put", "a.b", "exit 3");
  const id = await ask("ran", "a.b");
  const { token } = await api("POST", "tokens", { name: "short", scopes: ["read"], expires: "2s" });
  await open(`/runs/${id}`, "Sign in");
  await page.keyboard.type(`${token}\n`);
  await sees("This token has expired.");
  await page.getByLabel("Token").fill("");
  await signIn(`/runs/${id}`, "a.b ended with exit code 3");
  await press(page, "Sign out");
  await heading("Sign in");
  await page.goto("about:blank");
  await signIn("/jobs/a.b", /^a\.b$/);
}

export async function an_acknowledged_failure({ api, ask, audit, heading, open, page, sees, signIn }) {
  await ask("put", "sums", "exit 3");
  await ask("ran", "sums");
  await signIn("/", "One thing needs a look");
  await press(page, "Acknowledge");
  await heading("Nothing needs a look now");
  await sees("(acknowledged)");
  await page.locator("h1:focus").waitFor();
  assert.equal(await page.locator("main .icon.failed").count(), 0);
  assert.equal(await page.getByRole("button", { name: "Acknowledge" }).count(), 0);
  await audit("an acknowledged failure");
  await open("/jobs", "1 job");
  await page.locator("#jobs").getByText("acknowledged").waitFor();
  assert.doesNotMatch(await readMain(page), /The last run of/);
  await open("/jobs/sums", /^sums$/);
  await sees("Its last failure is acknowledged.");

  await ask("ran", "sums");
  await sees("Its last run failed.");
  await press(page, "Acknowledge");
  await sees("Its last failure is acknowledged.");
  assert((await api("GET", "problems")).problems.every((p) => p.acknowledged));
}
