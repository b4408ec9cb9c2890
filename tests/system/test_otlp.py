"""Traces and logs of runs reach a collector, and a collector in trouble costs no run anything."""
import hashlib
import json
import re
import ssl
import subprocess

import pytest

import faults
from conftest import let_in, wait_for, wait_until
from members import cluster
from test_batches import batch, ended
from test_callbacks import receiver  # noqa: F401 (a fixture)
from test_chains import PARENT, TRACE, call, only_run
from test_triggers import put

KEY = "key-of-the-collector"


def plain(attributes):
    kinds = {"stringValue": str, "intValue": int, "doubleValue": float}
    found = {a["key"]: kinds[kind](v) for a in attributes for kind, v in a["value"].items()}
    assert len(found) == len(attributes)
    return found


def records(collector, signal, since=0):
    """What came of a signal, each record with its attributes and its resource's in "has"."""
    word, items = {"traces": ("Spans", "spans"), "logs": ("Logs", "logRecords")}[signal]
    found = []
    for path, headers, body in collector.came[since:]:
        if path.endswith(f"/v1/{signal}"):
            assert headers["Content-Type"] == "application/json"
            (resource,) = json.loads(body)["resource" + word]
            (scope,) = resource["scope" + word]
            found += [{**r, "has": plain(r["attributes"] + resource["resource"]["attributes"])}
                      for r in scope[items]]
    return found


def of_run(collector, signal, run, count, since=0):
    """Waits for exactly so many records of the run."""
    def mine():
        return [r for r in records(collector, signal, since)
                if r["has"]["agent.run.id"] == run["id"]]
    wait_until(f"{count} records of {signal} have come", lambda: len(mine()) >= count)
    assert len(mine()) == count
    return mine()


def metric(node, name, **labels):
    text = ",".join(f'{k}="{v}"' for k, v in labels.items())
    return int(re.search(rf"^agent_otlp_{name}{{{text}}} (\d+)$",
                         node.http("GET", "/metrics").body.decode(), re.M)[1])


def lines(logs):
    return [r["body"]["stringValue"] for r in logs]


def test_a_run_is_a_trace_within_its_callers(node_with_image, receiver):
    collector = receiver()
    node = node_with_image(otlp__endpoint=collector.url("/otel/"), otlp__logs="yes",
                           otlp__service_name="lab", node__name="n")
    node.cli("secret", "set", "db", stdin=b"hush-secret")
    put(node, "first", 'echo $TRACEPARENT hush-output; echo "try $AGENT_ATTEMPT" >&2; '
        "[ $AGENT_ATTEMPT = 2 ]", retries={"max": 1, "delay": "0s"}, env={"A": "hush-env"},
        secrets={"db": {"env": "DB"}})
    put(node, "second", "true", triggers={"after": [{"job": "first"}]})
    run = call(node, "first", traceparent=PARENT, tracestate="a=1")
    whole, *spans = of_run(collector, "traces", run, 7)
    assert {path for path, _, _ in collector.came} <= {"/otel/v1/traces", "/otel/v1/logs"}
    assert (whole["name"], whole["parentSpanId"], whole["traceState"]) == \
        ("run first", PARENT.split("-")[2], "a=1")
    assert "status" not in whole and whole["has"]["service.name"] == "lab"
    assert [s["name"] for s in spans] == ["wait", "attempt", "prepare"] * 2
    assert {s["traceId"] for s in [whole, *spans]} == {TRACE}
    assert len({s["spanId"] for s in [whole, *spans]}) == 7
    for wait, attempt, prepare in spans[:3], spans[3:]:
        assert wait["parentSpanId"] == attempt["parentSpanId"] == whole["spanId"]
        assert prepare["parentSpanId"] == attempt["spanId"]
        assert wait["endTimeUnixNano"] == attempt["startTimeUnixNano"]
    failed, good = spans[1], spans[4]
    assert (whole["startTimeUnixNano"], whole["endTimeUnixNano"]) == \
        (spans[0]["startTimeUnixNano"], good["endTimeUnixNano"])
    assert (failed["status"], failed["has"]["process.exit.code"]) == \
        ({"code": 2, "message": "failed (exit)"}, 1)
    assert good["has"]["agent.node.name"] == "n" and good["has"]["agent.job.name"] == "first"
    assert good["has"]["agent.memory.limit_bytes"] == run["limits"]["memory_bytes"]
    assert good["has"]["agent.cpu.seconds"] > 0
    # What the job and the next job take for their parent is a span that the collector has.
    assert faults.output(node, run["id"]).decode().split()[0] == f"00-{TRACE}-{good['spanId']}-01"
    following = of_run(collector, "traces", only_run(node, "second"), 4)[0]
    assert (following["traceId"], following["parentSpanId"]) == (TRACE, good["spanId"])
    logs = of_run(collector, "logs", run, 2)
    assert [(r["body"]["stringValue"], r["traceId"], r["spanId"]) for r in logs] == \
        [("try 1", TRACE, failed["spanId"]), ("try 2", TRACE, good["spanId"])]
    assert not any(b"hush" in body for _, _, body in collector.came)
    wait_for(lambda: metric(node, "sent_total", signal="traces") == 11)
    wait_for(lambda: metric(node, "sent_total", signal="logs") == 2)


def test_other_kinds_of_runs(node_with_image, receiver):
    collector = receiver()
    node = node_with_image(otlp__endpoint=collector.url(""))
    put(node, "bad", "echo no >&2; false")
    put(node, "good", "true")
    unsampled = call(node, "good", traceparent=PARENT[:-2] + "00")
    many = ended(node, batch(node, "good", [{}, {}]))
    waiting = {"id": node.submit("good", "--delay", "1h")}
    node.cli("cancel", waiting["id"])
    run = call(node, "bad")
    node.cli("retry", run["id"])
    spans = of_run(collector, "traces", run, 8)
    assert {s["traceId"] for s in spans} == {hashlib.sha256(run["id"].encode()).hexdigest()[:32]}
    assert len({s["spanId"] for s in spans}) == 8
    assert [(s["name"], s["has"]["agent.attempt"]) for s in spans if "parentSpanId" not in s] == \
        [("run bad", 1), ("run bad", 2)]
    assert [(s["name"], s["has"]["agent.state"], "status" in s)
            for s in of_run(collector, "traces", waiting, 2)] == \
        [("run good", "cancelled", False), ("wait", "cancelled", False)]
    of_run(collector, "traces", many, 1)
    assert sorted(s["name"] for s in records(collector, "traces")
                  if s["has"].get("agent.batch.id") == many["id"]) == \
        ["batch good", "run good", "run good"]
    spans = [s for s in records(collector, "traces")
             if s["has"].get("agent.batch.id") == many["id"]]
    assert len({(s["traceId"], s.get("parentSpanId") or s["spanId"]) for s in spans}) == 1
    of_run(collector, "traces", unsampled, 0)
    assert node.stop() == 0 and not records(collector, "logs")


def test_only_the_end_of_a_long_log_is_sent(node_with_image, receiver):
    collector = receiver()
    node = node_with_image(otlp__endpoint=collector.url(""), otlp__logs="yes")
    put(node, "long", r"{ seq 100000; printf '\n\377 \042q\042\r\nlast'; } >&2")
    note, *kept = lines(of_run(collector, "logs", call(node, "long"), 1001))
    assert kept == [*map(str, range(99003, 100001)), '\ufffd "q"', "last"]
    assert note == f"[… {sum(len(str(i)) + 1 for i in range(1, 99003))} bytes left out …]"


def test_the_owner_tells_of_an_attempt_elsewhere(make_node, image_tar, receiver):
    collector = receiver()
    a, _ = cluster(make_node, 2, otlp__endpoint=collector.url(""), otlp__logs="yes")
    a.cli("push", image_tar)
    put(a, "far", "echo from afar >&2", require=["node.name=n1"])
    there = wait_for(lambda: [n for n in a.http("GET", "/v1/nodes").json()["nodes"]
                              if n["name"] == "n1" and "class" in n])[0]
    run = call(a, "far")
    has = of_run(collector, "traces", run, 4)[2]["has"]
    assert (has["service.instance.id"], has["agent.node.name"]) == ("n0", "n1")
    assert (has["agent.node.class"], has.get("agent.node.processor", "")) == \
        (there["class"], there["brand"])
    assert has["agent.cpu.seconds"] > 0
    assert lines(of_run(collector, "logs", run, 1)) == ["from afar"]


def test_a_pipeline_without_a_callers_trace_is_one_trace(node_with_image, receiver):
    """The collector refuses the first run's spans, as one does that takes only protobuf."""
    collector = receiver(415)
    node = node_with_image(otlp__endpoint=collector.url(""))
    put(node, "first", "true")
    call(node, "first")
    wait_for(lambda: "it answered 415; the node sends OTLP as JSON" in node.log())
    put(node, "second", "true", triggers={"after": [{"job": "first"}]})
    before = of_run(collector, "traces", call(node, "first"), 4)
    after = of_run(collector, "traces", only_run(node, "second"), 4)
    assert len({span["traceId"] for span in before + after}) == 1
    assert after[0]["parentSpanId"] in {span["spanId"] for span in before}


def test_a_collector_in_trouble(node_with_image, receiver):
    partly = (200, {}, json.dumps({"partialSuccess": {"rejectedSpans": "1"}}).encode())
    collector = receiver(503, partly, 400, "hang")
    node = node_with_image(otlp__endpoint=collector.url(""))
    put(node, "work", "true")
    call(node, "work")
    wait_for(lambda: metric(node, "sent_total", signal="traces") == 3)
    assert collector.came[0][2] == collector.came[1][2]
    call(node, "work")
    wait_for(lambda: metric(node, "dropped_total", signal="traces", reason="refused") == 1 + 4)
    assert "it answered 503" in node.log() and "dropped: it answered 400" in node.log()
    held = call(node, "work")
    collector.wait(4)
    assert call(node, "work")["state"] == "succeeded"
    collector.hang.set()  # the connection ends without an answer
    wait_for(lambda: metric(node, "sent_total", signal="traces") == 3 + 8)
    of_run(collector, "traces", held, 4, since=4)
    assert metric(node, "failures_total", signal="traces") == 3
    assert metric(node, "waiting", signal="traces") == 0


@pytest.mark.parametrize("answer", [204, "hang"])
def test_a_node_that_stops_sends_what_waits(node_with_image, receiver, answer):
    collector = receiver(answer)
    node = node_with_image(otlp__endpoint=collector.url(""))
    put(node, "work", "true")
    run = call(node, "work")
    assert node.stop() == 0
    of_run(collector, "traces", run, 4)
    assert answer != "hang" or "4 records of traces were not delivered" in node.log()


def test_tls_and_headers_that_change(node_with_image, receiver, tmp_path):
    cert, key, headers = (let_in(tmp_path) / name for name in ("cert.pem", "key.pem", "headers"))
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2", "-subj", "/CN=c",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert],
                   check=True, capture_output=True)
    headers.write_text(f"# ours\r\nAuthorization: Bearer {KEY}\r\n")
    for path in cert, headers:
        path.chmod(0o644)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    collector = receiver((401, {}, KEY.encode()), tls=context)
    node = node_with_image(otlp__endpoint=collector.url("", scheme="https"), otlp__ca_file=cert,
                           otlp__headers_file=headers)
    put(node, "work", "true")
    call(node, "work")
    wait_for(lambda: "check otlp.headers_file" in node.log())
    assert collector.came[0][1]["Authorization"] == f"Bearer {KEY}"
    for n, text in enumerate(["X-Key: new", KEY], 1):
        headers.write_text(text)
        node.reload()
        wait_for(lambda: node.log().count("SIGHUP: ") == n)
    assert "headers were not reloaded: otlp.headers_file: line 1" in node.log()
    of_run(collector, "traces", call(node, "work"), 4)
    assert (collector.came[1][1]["X-Key"], collector.came[1][1]["Authorization"]) == ("new", None)
    assert KEY not in node.log()


@pytest.mark.parametrize("endpoint, said", [
    ("localhost:4318", "https:// or http://"), (f"http://joe:{KEY}@localhost", "otlp.headers_file"),
    ("http://localhost:4318/v1/traces", "end before /v1")], ids=["scheme", "account", "path"])
def test_a_wrong_endpoint_is_refused(shared_node, endpoint, said):
    p = shared_node.cli("config", "check", "--node.user=nobody", f"--otlp.endpoint={endpoint}",
                        check=False)
    assert p.returncode != 0 and b"otlp.endpoint" in p.stderr and said.encode() in p.stderr
    assert KEY.encode() not in p.stderr
