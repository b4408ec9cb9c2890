"""Clients that others generate of openapi.json: do they compile, and do they work with a node? The
generators are those of the folder that HOOK_CLIENTS names (make check-clients)."""
import json
import os
import pathlib
import shutil
import subprocess

import pytest
import yaml

from conftest import AGENT, TOP
from test_docs import blocks

CLIENTS = pathlib.Path(os.environ.get("HOOK_CLIENTS", "/nowhere")) / "node_modules"
PACKAGES = ("openapi-typescript", "@hey-api/openapi-ts", "typescript", "openapi-fetch", "ajv",
            "@seriousme/openapi-schema-validator")
DOCUMENT = """{
  image: "lab/busybox:1", command: ["cat"], memory: "64MiB", timeout: 60, env: { A: "b" },
  retries: { max: 1, exit_codes: { "75": "retry" } },
  trigger_options: { "schedule/night": { payload: "{}" } },
  triggers: {
    schedules: [{ name: "night", cron: "0 3 * * *", time_zone: "Europe/Berlin", jitter: "5m" },
                { run_every: 3600, overlap: "forbid" }],
    hooks: [{ name: "push", verify: "none", when: "payload.ref == 'main'" },
            { verify: { kind: "hmac", header: "X-Sign" }, secret: "key" }],
    sensors: [{ mqtt: "plant/+", when: "value > 80", rearm: "value < 75" }, { mqtt: "button" }],
    events: [{ type: "org.example.*" }],
    after: [{ job: "extract", on: "failed", payload: "output" }, { jobs: ["a", "b"] }],
  },
}"""
TYPES = """
import createClient from "openapi-fetch";
import type { components, paths } from "./types";
type Document = components["schemas"]["JobDocument"];
export const whole: Document = """ + DOCUMENT + """;
const api = createClient<paths, "application/json">(), params = { path: { job: "report" } };
export async function withoutCasts(): Promise<string> {
  const job = await api.GET("/v1/jobs/{job}", { params });
  await api.PUT("/v1/jobs/{job}", { params, body: { ...job.data!, priority: 3 } });
  return (await api.POST("/v1/jobs/{job}/runs", { params, body: { n: 1 } })).data!.id;
}
export const wrong: Document[] = [
  // @ts-expect-error: no such member
  { image: "x", triggers: { schedules: [{ crom: "0 3 * * *" }] } },
  // @ts-expect-error: no such word
  { image: "x", triggers: { schedules: [{ cron: "0 3 * * *", overlap: "maybe" }] } },
  // @ts-expect-error: no such kind
  { image: "x", triggers: { hooks: [{ verify: "nobody" }] } },
];
"""
PROGRAM = """
import { client } from "./client/client.gen";
import * as agent from "./client";
declare const process: { argv: string[], exit(code: number): void };
const path = { job: "report" }, throwOnError = true as const;
const body: agent.JobDocument = """ + DOCUMENT + """;

async function main() {
  client.setConfig({ baseUrl: process.argv[2] });
  await agent.setSecret({ path: { secret: "key" }, body: new Blob(["s3cret"]), throwOnError });
  const job = (await agent.putJob({ path, body, throwOnError })).data;
  const { stream } = await agent.events({ query: { type: "agent.run.succeeded" } });
  const heard = stream.next();
  const made: string[] = [];
  for (const word of ["one", "two", "three", "four", "five"]) {
    const run = (await agent.submitJob({ path, body: new Blob([word]),
                                         headers: { Prefer: "wait=60" }, throwOnError })).data;
    const output = (await agent.getOutput({ path: { id: run.id }, parseAs: "text",
                                            throwOnError })).data;
    made.push(`${run.state} ${output}`);
  }
  const event = (await heard).value as unknown as { type: string };
  const listed: string[] = [];
  let after: string | undefined;
  do {
    const page = (await agent.listRuns({ query: { job: "report", limit: 2, after },
                                         throwOnError })).data;
    listed.push(...page.runs.map(run => run.id));
    after = page.next ?? undefined;
  } while (after);
  const hook = (await agent.callHook({ path: { hook: "report/push" }, throwOnError,
                                       body: new Blob(['{"ref":"main"}']) })).data;
  const test = (await agent.testTrigger({ path: { trigger: "report/sensor/0" }, throwOnError,
                                          body: new Blob(["81"]) })).data;
  const long = (await agent.submitOneOff({ body: { image: body.image, command: ["sleep", "100"] },
                                           throwOnError })).data;
  await agent.cancelRun({ path: { id: long.id }, throwOnError });
  const wrong = await agent.putJob({ path, body: { image: "lab/busybox:1", cpus: -1 } });
  console.log(JSON.stringify({ cron: job.triggers?.schedules?.[0].cron, made, event: event.type,
                               listed, hook, test, error: wrong.error }));
  process.exit(0);
}
main().catch(e => { console.error(e); process.exit(1); });
"""

pytestmark = pytest.mark.skipif(
    shutil.which("node") is None or not all((CLIENTS / p).exists() for p in PACKAGES),
    reason=f"make check-clients runs it, with {', '.join(PACKAGES)}")


@pytest.fixture
def tool(tmp_path):
    """Runs a program of the packages in a directory that finds them; what it prints."""
    (tmp_path / "node_modules").symlink_to(CLIENTS)

    def run(name, *args):
        p = subprocess.run([CLIENTS / ".bin" / name, *args], cwd=tmp_path, capture_output=True,
                           timeout=300)
        assert p.returncode == 0, (p.stdout + p.stderr).decode()
        return p.stdout.decode()
    return run


SPEC = TOP / "agent/api/openapi.json"
CHECK = "--strict", "--skipLibCheck", "--target", "es2022", "--lib", "es2022,dom,dom.iterable"


def test_a_validator_takes_it(tool):
    assert json.loads(tool("validate-api", SPEC))["valid"] is True


VALIDATE = """
const Ajv = require("ajv/dist/2020"), [schema, files] = JSON.parse(require("fs").readFileSync(0));
const validate = new Ajv({ strictTypes: false, validateFormats: false }).compile(schema);
console.log(JSON.stringify(files.map(file => validate(file) ? null : validate.errors)));
"""


def test_the_schema_for_editors_takes_the_examples():
    texts = [path.read_text() for path in (TOP / "packaging/examples").glob("*/job.yaml")]
    right = [job for text in texts for job in yaml.safe_load_all(text)]
    right += [json.loads(blocks("packaging/manual/jobs.md")[0]), list(right),
              {"$schema": "s", "name": "a", "code": {"from": "b", "install": {"command": "make"}}}]
    wrong = [{"name": "a"}, {"image": "b"}, {"name": "a", "image": "b", "timout": 1},
             {"name": "a", "code": {"from": "b", "install": "pib"}}, [{"name": "a"}]]
    schema = json.loads(subprocess.check_output([AGENT, "help", "--job-schema"]))
    errors = json.loads(subprocess.check_output(
        ["node", "-e", VALIDATE], cwd=CLIENTS.parent,
        input=json.dumps([schema, right + wrong]).encode()))
    assert len(right) > 6 and errors[:len(right)] == [None] * len(right)
    assert all(errors[len(right):])


def test_a_document_with_triggers_compiles(tool, tmp_path):
    tool("openapi-typescript", SPEC, "-o", "types.d.ts")
    (tmp_path / "job.ts").write_text(TYPES)
    tool("tsc", *CHECK, "--module", "es2022", "--moduleResolution", "bundler", "--noEmit", "job.ts")


def test_a_generated_client_works(tool, tmp_path, node_with_image):
    node = node_with_image()
    tool("openapi-ts", "-i", SPEC, "-o", "client", "-s", "--no-log-file")
    (tmp_path / "user.ts").write_text(PROGRAM)
    tool("tsc", *CHECK, "--module", "commonjs", "--outDir", "js", "user.ts")
    p = subprocess.run(["node", tmp_path / "js" / "user.js", f"http://{node.addr}"],
                       capture_output=True, timeout=120)
    assert p.returncode == 0, p.stderr.decode()
    said = json.loads(p.stdout)
    assert said["cron"] == "0 3 * * *" and said["event"] == "agent.run.succeeded"
    assert said["made"] == [f"succeeded {w}" for w in ("one", "two", "three", "four", "five")]
    assert len(set(said["listed"])) == len(said["listed"]) == 5
    assert said["hook"]["accepted"] is True and said["test"]["would_fire"] is True
    assert said["error"]["errors"][0]["field"] == "cpus"
