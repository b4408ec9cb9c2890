"""Sensors: a real mosquitto, and the node's own readings."""
import contextlib
import json
import shutil
import socket
import subprocess
import time

import pytest

from conftest import AGENT, free_port, wait_for, wait_until
from faults import PAUSE, go_on, trigger
from members import metric
from test_triggers import ended_runs, put, runs_of

pytestmark = pytest.mark.skipif(shutil.which("mosquitto") is None
                                and not shutil.os.path.exists("/usr/sbin/mosquitto"),
                                reason="mosquitto is not installed")


class Broker:
    def __init__(self, directory, address="127.0.0.1", more=""):
        self.address, self.port = address, free_port()
        self.directory = directory
        conf = directory / "mosquitto.conf"
        conf.write_text(f"listener {self.port} {address}\nallow_anonymous true\n"
                        f"persistence true\npersistence_location {directory}/\nuser root\n"
                        f"{more}")
        self.conf = conf
        self.process = None

    def start(self):
        self.process = subprocess.Popen(["/usr/sbin/mosquitto", "-c", self.conf],
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_until("the broker takes messages", lambda: self.publish("up", "1", check=False), 10)

    def stop(self):
        self.process.terminate()
        self.process.wait(10)

    @contextlib.contextmanager
    def hidden(self):
        """Runs the stopped broker at a port that no node knows."""
        port, conf = self.port, self.conf.read_text()
        self.port = free_port()
        self.conf.write_text(conf.replace(f"listener {port} ", f"listener {self.port} "))
        self.start()
        yield
        self.stop()
        self.port = port
        self.conf.write_text(conf)

    def read_sessions(self):
        """The broker's database, which has the client ids of its sessions."""
        self.stop()
        return (self.directory / "mosquitto.db").read_bytes()

    def publish(self, topic, message, *flags, check=True, qos=1):
        p = subprocess.run(["mosquitto_pub", "-h", self.address, "-p", str(self.port), "-t", topic,
                            "-q", str(qos), "-s" if message != "" else "-n", *flags],
                           input=str(message).encode(), capture_output=True, timeout=10)
        assert not check or p.returncode == 0, p.stderr
        return p.returncode == 0


@pytest.fixture
def broker(tmp_path):
    b = Broker(tmp_path)
    b.start()
    yield b
    b.stop()


@pytest.fixture
def sensing(node_with_image, broker):
    return node_with_image(mqtt__url=f"mqtt://127.0.0.1:{broker.port}")


def subscribed(node, topic):
    def there():
        """the node has subscribed"""
        return any("connected to the broker" in line and f"for '{topic}'" in line
                   for line in node.log().splitlines())
    wait_for(there, 20)


def again(node, end):
    """Another process of the node, connected to the broker."""
    end()
    connections = node.log().count("connected to the broker")
    node.start()
    wait_for(lambda: node.log().count("connected to the broker") > connections)
    time.sleep(0.3)


def test_a_sensor_goes_off_once_per_crossing(sensing, broker):
    told = "$AGENT_TRIGGER_NAME $AGENT_TOPIC $AGENT_TOPIC_1"
    put(sensing, "hot", f'printf "%s" "$(cat) {told}"', triggers={"sensors": [
        {"name": "hot", "mqtt": "plant/+/temperature", "when": "value > 80",
         "rearm": "value < 75"}]})
    subscribed(sensing, "plant/+/temperature")
    for value in (70, 81, 85, 78, 90):
        broker.publish("plant/7/temperature", value)
    (run,) = ended_runs(sensing, "hot", 1)
    assert run["trigger"] == "sensor" and run["cause"] == {
        "trigger": "hot", "topic": "plant/7/temperature", "wildcards": ["7"]}
    assert sensing.http("GET", f"/v1/runs/{run['id']}/output").body == (
        b"81 hot plant/7/temperature 7")
    # Another place has a state of its own; the first is armed again below 75.
    broker.publish("plant/8/temperature", 99)
    broker.publish("plant/7/temperature", 74)
    broker.publish("plant/7/temperature", 82)
    ended_runs(sensing, "hot", 3)
    time.sleep(0.5)
    assert len(runs_of(sensing, "hot")) == 3


@pytest.mark.parametrize("rule,rearms", [({}, 60), ({"rearm": "value == 'reset'"}, "reset")])
def test_unavailable_does_not_rearm(sensing, broker, rule, rearms):
    put(sensing, "low", triggers={"sensors": [
        {"name": "s", "mqtt": "tank", "when": "value < 50", **rule}]})
    subscribed(sensing, "tank")
    for value in 40, "unavailable", 41, rearms, 42:
        broker.publish("tank", value)
    runs = ended_runs(sensing, "low", 2)
    assert sorted(sensing.cli("output", r["id"]).stdout for r in runs) == [b"40", b"42"]


def test_retained_messages_are_states_and_no_news(sensing, broker):
    """Devices let the broker keep their last state: a start of ours is no crossing of theirs."""
    broker.publish("tank/1", 95, "-r")
    put(sensing, "full", "cat", triggers={"sensors": [{"mqtt": "tank/+", "when": "value > 80"}]})
    subscribed(sensing, "tank/+")
    broker.publish("tank/2", 95, "-r")
    ended_runs(sensing, "full", 1)
    for end in sensing.stop, sensing.kill:
        again(sensing, end)
        broker.publish("tank/1", 96, "-r")  # as full as before
        broker.publish("tank/2", 96, "-r")
        time.sleep(0.5)
        assert len(runs_of(sensing, "full")) == 1
    broker.publish("tank/1", 10, "-r")
    broker.publish("tank/1", 97, "-r")
    ended_runs(sensing, "full", 2)
    # What crosses while nobody listens is kept for us at QoS 1, and is news.
    broker.publish("tank/2", 10, "-r")
    sensing.stop()
    broker.publish("tank/2", 98, "-r")
    sensing.start()
    outputs = {sensing.http("GET", f"/v1/runs/{r['id']}/output").body
               for r in ended_runs(sensing, "full", 3)}
    time.sleep(0.5)
    assert len(runs_of(sensing, "full")) == 3 and outputs == {b"95", b"97", b"98"}


def test_each_message(sensing, broker):
    """Buttons send the same each time."""
    put(sensing, "all", "cat", triggers={"sensors": [{"mqtt": "button"}]})
    put(sensing, "single", "cat", triggers={"sensors": [
        {"mqtt": "button", "when": "value.action == 'single'", "rearm": "true"}]})
    assert sensing.http("GET", "/v1/jobs/all").json()["triggers"]["sensors"] == [
        {"mqtt": "button", "when": "true"}], "as older nodes want it"
    subscribed(sensing, "button")
    for action in "single", "single", "double", "single":
        broker.publish("button", json.dumps({"action": action}))
    ended_runs(sensing, "all", 4)
    ended_runs(sensing, "single", 3)
    time.sleep(0.5)
    assert (len(runs_of(sensing, "all")), len(runs_of(sensing, "single"))) == (4, 3)
    p = sensing.http("PUT", "/v1/jobs/no", {"image": "lab/busybox:1", "triggers": {
        "sensors": [{"node": "load1"}]}})
    assert p.status == 422 and b"condition on which the sensor fires" in p.body, p.body


def test_devices_write_readings_and_topics_as_they_like(sensing, broker):
    put(sensing, "hot", "cat", triggers={"sensors": [
        {"mqtt": "heat", "when": "value > 80", "rearm": "true"}]})
    put(sensing, "on", "cat", triggers={"sensors": [{"mqtt": "lamp", "when": "value == 'ON'"}]})
    topics = {"/Küche 1/+": "/Küche 1/Tür", "$share/g/büro/a b": "büro/a b"}
    put(sensing, "odd", 'printf "%s" "$AGENT_TOPIC"', triggers={"sensors": [
        {"mqtt": f} for f in topics]})
    for topic in "heat", "lamp", *topics:
        wait_for(lambda t=topic: f"for '{t}'" in sensing.log())
    time.sleep(0.5)
    hot = '"85"', "+85", "085", " 85\n", "8.5e1"
    for value in *hot, "12", '"12"', "+12", "warm":
        broker.publish("heat", value)
    for value in "ON", "OFF", "ON", "ON":
        broker.publish("lamp", value)
    for topic in topics.values():
        broker.publish(topic, "x")
    for job, outputs in (("hot", hot), ("on", ("ON", "ON")), ("odd", topics.values())):
        ended_runs(sensing, job, len(outputs))
        time.sleep(0.3)
        assert sorted(sensing.http("GET", f"/v1/runs/{r['id']}/output").body.decode()
                      for r in runs_of(sensing, job)) == sorted(outputs)


def test_a_new_topic_is_listened_to_at_once(sensing, broker):
    """Who has applied a job tries it in the next moment."""
    put(sensing, "first", "cat", triggers={"sensors": [{"mqtt": "first"}]})
    subscribed(sensing, "first")
    for i in range(5):
        put(sensing, "next", "cat", triggers={"sensors": [{"mqtt": f"next/{i}"}]})
        assert f"subscribed to 'next/{i}'" in sensing.log()
    subscribed(sensing, "next/4")
    broker.publish("next/4", "now", qos=0)
    (run,) = ended_runs(sensing, "next", 1)
    assert sensing.http("GET", f"/v1/runs/{run['id']}/output").body == b"now"


def test_a_sensors_state_outlives_the_process(sensing, broker):
    put(sensing, "hot", "cat", triggers={"sensors": [
        {"mqtt": "plant/+", "when": "value > 80", "rearm": "value < 75"}]})
    put(sensing, "seldom", "cat", triggers={"sensors": [
        {"mqtt": "plant/+", "when": "value > 80", "every": "1h"}]})
    put(sensing, "open", "cat", triggers={"sensors": [
        {"mqtt": "door", "when": "value == 'open'", "for": "5s"}]})
    subscribed(sensing, "plant/+")
    subscribed(sensing, "door")
    for value in 95, 95:
        broker.publish("plant/a", value)
    ended_runs(sensing, "hot", 1)
    ended_runs(sensing, "seldom", 1)
    broker.publish("door", "open")
    time.sleep(1.5)  # what sets no run off is kept within a second
    again(sensing, sensing.kill)
    broker.publish("plant/a", 95)
    (run,) = ended_runs(sensing, "open", 1)
    assert sensing.http("GET", f"/v1/runs/{run['id']}/output").body == b"open"
    assert len(runs_of(sensing, "hot")) == len(runs_of(sensing, "seldom")) == 1
    broker.publish("plant/a", 70)
    again(sensing, sensing.stop)
    broker.publish("plant/a", 96)
    ended_runs(sensing, "hot", 2)
    assert len(runs_of(sensing, "seldom")) == 1
    # A sensor that is gone leaves nothing behind.
    for job in "hot", "seldom", "open":
        assert sensing.http("DELETE", f"/v1/jobs/{job}").status // 100 == 2
    wait_for(lambda: sensing.http("GET", "/v1/table?type=sensor").json()["rows"] == [])


def test_what_is_no_reading_does_no_harm(sensing, broker):
    put(sensing, "deep", "cat", triggers={"sensors": [
        {"mqtt": "deep/#", "when": "payload.a[0].b >= 2"}]})
    subscribed(sensing, "deep/#")
    for junk in ("", "{", "\x00\x01", "[" * 5000, "x" * 100000, '{"a":[]}',
                 '{"a":[{"b":"two"}]}'):
        broker.publish("deep/x", junk)
    broker.publish("deep/x", '{"a":[{"b":2}]}')
    (run,) = ended_runs(sensing, "deep", 1)
    assert sensing.http("GET", f"/v1/runs/{run['id']}/output").body == b'{"a":[{"b":2}]}'


def test_a_sensor_that_can_make_nothing_of_what_comes(sensing, broker):
    """It would be silent for ever, and nothing said why."""
    def problem():
        (t,) = sensing.http("GET", "/v1/triggers?job=hot").json()["triggers"]
        return t.get("problem")
    hot = {"sensors": [{"mqtt": "room/+", "when": "value > 80"}]}
    put(sensing, "hot", "cat", triggers=hot)
    subscribed(sensing, "room/+")
    broker.publish("room/1", '{"celsius": 85}')
    wait_for(problem)
    assert problem() == "its condition cannot be evaluated for 'room/1': value is an object of 1"
    assert b"an object of 1" in sensing.cli("trigger", "ls").stdout
    assert b"hot is not started by its sensor" in sensing.cli("status").stdout
    again(sensing, sensing.kill)
    assert problem()
    broker.publish("room/1", 20)
    wait_for(lambda: problem() is None)
    broker.publish("room/1", "85 C")  # a sensor that has worked is not looked at any more
    time.sleep(0.5)
    assert problem() is None
    hot["sensors"][0]["when"] = "payload.fahrenheit > 180"
    put(sensing, "hot", "cat", triggers=hot)
    broker.publish("room/1", '{"celsius": 85}')
    wait_for(problem)
    assert "there is no such member" in problem()
    assert sensing.http("DELETE", "/v1/jobs/hot").status // 100 == 2
    assert sensing.http("GET", "/v1/table?type=schedule").json()["rows"] == []


def test_it_has_to_hold_for_a_time(sensing, broker):
    put(sensing, "long", "cat", triggers={"sensors": [
        {"mqtt": "door", "when": "value == 'open'", "for": "2s"}]})
    subscribed(sensing, "door")
    broker.publish("door", "open")
    broker.publish("door", "closed")
    time.sleep(2.5)
    assert runs_of(sensing, "long") == []
    broker.publish("door", "open")
    ended_runs(sensing, "long", 1)


def test_what_finds_the_queue_full_is_started_later(node_with_image, broker):
    node = node_with_image(node__slots=1, store__max_queued=1,
                           mqtt__url=f"mqtt://127.0.0.1:{broker.port}")
    put(node, "block", f"{PAUSE}; true")
    put(node, "alarm", "cat", triggers={"sensors": [{"mqtt": "hot", "when": "value > 80"}]})
    subscribed(node, "hot")
    trigger(node, "block")
    wait_for(lambda: runs_of(node, "block")[0]["started_at"])
    trigger(node, "block")
    broker.publish("hot", 81)
    wait_for(lambda: "waits to be started" in node.log())
    for _ in range(2):
        go_on([node])
    (run,) = ended_runs(node, "alarm", 1)
    assert node.http("GET", f"/v1/runs/{run['id']}/output").body == b"81"


def test_a_broker_that_goes_and_comes_back(sensing, broker):
    put(sensing, "back", "cat", triggers={"sensors": [{"mqtt": "back", "when": "value > 1"}]})
    subscribed(sensing, "back")
    broker.stop()
    wait_until("the node knows", lambda: "the connection was lost" in sensing.log(), 20)
    broker.start()
    wait_until("it is connected again",
               lambda: sensing.log().count("connected to the broker") == 2, 60)
    time.sleep(0.5)
    broker.publish("back", 2)
    ended_runs(sensing, "back", 1)


def test_a_drained_node_listens_if_no_other_can(sensing, broker):
    put(sensing, "x", "cat", triggers={"sensors": [{"name": "s", "mqtt": "t"}]})
    name = sensing.http("GET", "/v1/status").json()["nodes"][0]["name"]
    sensing.cli("drain", name)
    time.sleep(2.5)  # a node looks at its filters once a second
    broker.publish("t", "kept by nobody else", qos=0)
    wait_for(lambda: "has fired" in sensing.log())
    assert runs_of(sensing, "x") == []
    sensing.cli("drain", "--resume", name)
    ended_runs(sensing, "x", 1)


def listen(node, topic):
    put(node, "x", "cat", triggers={"sensors": [{"name": "s", "mqtt": topic}]})


def outputs_up_to_now(node, broker, topic):
    """What the job x has got, once a further message has passed through the topic's session."""
    def read():
        return sorted(node.http("GET", f"/v1/runs/{r['id']}/output").body.decode()
                      for r in runs_of(node, "x") if r["state"] == "succeeded")
    wait_until("the topic is connected", lambda: [
        x for x in node.log().splitlines() if f"'{topic}'" in x][-1].count("connected to the"), 40)
    marks = read().count("mark")
    broker.publish("p/mark", "mark")
    wait_for(lambda: read().count("mark") > marks and len(read()) == len(runs_of(node, "x")))
    return [x for x in read() if x != "mark"]


def queue_during_an_outage(node, broker, messages):
    """Leaves the broker stopped, with messages that it has kept for the running node."""
    node.stop()
    for topic, message in messages.items():
        broker.publish(topic, message)
    broker.stop()
    node.start()
    wait_for(lambda: "it cannot be reached" in node.log())


def test_an_edited_topic_gets_the_messages_that_the_broker_has_kept(sensing, broker):
    listen(sensing, "p/#")
    subscribed(sensing, "p/#")
    queue_during_an_outage(sensing, broker, {"p/a": "both", "p/a/b": "only the former"})
    listen(sensing, "+/+")
    listen(sensing, "p/+")
    sensing.stop()
    broker.start()
    sensing.start()
    assert outputs_up_to_now(sensing, broker, "p/+") == ["both"]
    assert outputs_up_to_now(sensing, broker, "p/+") == ["both"]
    sensing.stop()
    broker.publish("p/a/b", "not subscribed")
    sensing.start()
    assert outputs_up_to_now(sensing, broker, "p/+") == ["both"]
    assert metric(sensing, 'agent_mqtt_messages_total{result="received"}') == 1
    listen(sensing, "p/#")
    again(sensing, sensing.stop)
    assert outputs_up_to_now(sensing, broker, "p/#") == ["both"]


def test_sensors_of_one_session_each_get_their_own_topics(sensing, broker):
    def list_outputs(job):
        return sorted(sensing.http("GET", f"/v1/runs/{r['id']}/output").body.decode()
                      for r in runs_of(sensing, job) if r["state"] == "succeeded")

    put(sensing, "y", "cat", triggers={"sensors": [{"mqtt": "p/+/c"}]})
    listen(sensing, "p/+/c")
    subscribed(sensing, "p/+/c")
    listen(sensing, "p/b/+")
    wait_for(lambda: "subscribed to 'p/+/+'" in sensing.log())
    again(sensing, sensing.stop)
    for topic in "p/a/a", "p/a/c", "p/b/a", "p/b/c":
        broker.publish(topic, topic)
    wait_for(lambda: list_outputs("x") == ["p/b/a", "p/b/c"]
             and list_outputs("y") == ["p/a/c", "p/b/c"])
    put(sensing, "y", "cat")
    again(sensing, sensing.stop)
    for topic in "p/a/c", "p/b/d":
        broker.publish(topic, topic)
    wait_for(lambda: "p/b/d" in list_outputs("x"))
    assert metric(sensing, 'agent_mqtt_messages_total{result="received"}') == 1


@pytest.mark.parametrize("before, after", [
    ({"a": "p/a", "b": "p/b"}, {"a": "p/+"}), ({"a": "p/a", "b": "p/b"}, {"c": "p/+"}),
    ({"a": "p/+"}, {"b": "p/a", "c": "p/b"}), ({"a": "p/+"}, {"b": "p/#"})],
    ids=["merge", "merge-anew", "split", "rename"])
def test_reshaped_sensors_get_each_kept_message_once(sensing, broker, before, after):
    def apply(filters):
        put(sensing, "x", "cat", triggers={"sensors": [
            {"name": name, "mqtt": topic} for name, topic in filters.items()]})

    def list_outputs():
        return sorted(sensing.http("GET", f"/v1/runs/{r['id']}/output").body.decode()
                      for r in runs_of(sensing, "x"))

    apply(before)
    for topic in before.values():
        subscribed(sensing, topic)
    queue_during_an_outage(sensing, broker, {"p/a": 1, "p/b": 2})
    apply(after)
    apply({**after, "other": "q"})
    broker.start()
    wait_for(lambda: list_outputs() == ["1", "2"], 40)
    broker.publish("p/b", 3)
    broker.publish("p/a", 4)
    wait_for(lambda: list_outputs() == ["1", "2", "3", "4"])


def test_an_edit_ends_the_states_that_it_makes_wrong(sensing, broker):
    def apply(topic, limit):
        put(sensing, "x", "cat", triggers={"sensors": [
            {"name": "spent", "mqtt": f"a/{topic}", "when": "value > 80"},
            {"name": "moved", "mqtt": f"b/{topic}", "when": "value > 80", "for": "1h"},
            {"name": "raised", "mqtt": "c", "when": f"value > {limit}", "for": "1h"}]})

    def count_states():
        return sum(not row["key"].startswith("mqtt-")
                   for row in sensing.http("GET", "/v1/table?type=sensor").json()["rows"])

    apply("+", 80)
    for topic in "a/+", "b/+", "c":
        subscribed(sensing, topic)
        broker.publish(topic.replace("+", "1"), 90)
    wait_for(lambda: count_states() == 3)
    apply("2", 100)
    wait_for(lambda: count_states() == 0)


def test_a_sensor_that_was_removed_in_an_outage_gets_no_old_messages(sensing, broker):
    listen(sensing, "p/#")
    subscribed(sensing, "p/#")
    queue_during_an_outage(sensing, broker, {})
    put(sensing, "x", "cat")
    wait_for(lambda: sensing.http("GET", "/v1/table?type=sensor").json()["rows"] == [])
    sensing.stop()
    broker.start()
    broker.publish("p/a", "for no sensor")
    sensing.start()
    listen(sensing, "p/#")
    assert outputs_up_to_now(sensing, broker, "p/#") == []


def test_two_clusters_each_get_all_messages(node_with_image, broker):
    """Also those that the broker has kept for one of them while the other began to listen."""
    one, other = (node_with_image(mqtt__url=f"mqtt://127.0.0.1:{broker.port}") for _ in range(2))
    put(one, "x", "cat", triggers={"sensors": [{"mqtt": "t"}]})
    subscribed(one, "t")
    one.stop()
    broker.publish("t", 0)
    put(other, "x", "cat", triggers={"sensors": [{"mqtt": "t"}]})
    subscribed(other, "t")
    one.start()
    for i in range(1, 11):
        broker.publish("t", i)
    ended_runs(one, "x", 11)
    ended_runs(other, "x", 10)


def test_a_copy_of_a_node_needs_another_session_name(node_with_image, broker):
    """They take each other's messages away, until one gets a name of its own."""
    one, other = (node_with_image(mqtt__url=f"mqtt://127.0.0.1:{broker.port}") for _ in range(2))
    put(one, "x", "cat", triggers={"sensors": [{"mqtt": "t"}]})
    subscribed(one, "t")
    for node in one, other:
        node.stop()
    shutil.rmtree(other.data / "db")
    subprocess.run(["cp", "-a", one.data / "db", other.data], check=True)
    for node in one, other:
        node.start()
    wait_for(lambda: "may have the same mqtt.session" in one.log(), 60)
    assert b"mqtt.session" in one.cli("trigger", "ls").stdout
    assert one.log().count("connected to the broker") < 7
    other.settings["mqtt.session"] = "other"
    again(other, other.stop)
    wait_for(lambda: one.http("GET", "/v1/triggers").json()["triggers"][0].get("problem") is None,
             60)
    broker.publish("t", 1)
    for node in one, other:
        ended_runs(node, "x", 1)


def test_a_broker_that_is_not_there_yet(node_with_image, broker):
    broker.stop()
    node = node_with_image(mqtt__url=f"mqtt://localhost:{broker.port}")
    put(node, "later", "cat", triggers={"sensors": [{"mqtt": "later", "when": "value > 1"}]})
    wait_for(lambda: "'later': it cannot be reached" in node.log(), 20)
    broker.start()
    subscribed(node, "later")
    broker.publish("later", 2)
    ended_runs(node, "later", 1)


def test_a_name_server_that_does_not_answer_holds_up_nothing(make_node, tmp_path):
    resolv, agent = tmp_path / "resolv.conf", tmp_path / "agent"
    resolv.write_text("nameserver 127.0.0.99\n")
    agent.write_text(f"""#!/bin/sh
exec unshare -m sh -c 'mount --bind {resolv} /etc/resolv.conf && exec "$@"' sh {AGENT} "$@"
""")
    agent.chmod(0o755)
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.99", 53))
        node = make_node(start=False, mqtt__url="mqtt://broker.example")
        node.binary = agent
        node.start()
        for i in range(6):
            sensor = {"mqtt": f"t{i}", "when": "value > 1"}
            put(node, f"j{i}", triggers={"sensors": [sensor]})
            wait_for(lambda i=i: f"subscribed to 't{i}'" in node.log(), 4)
        assert silent.recv(512)


def test_the_nodes_own_readings(sensing):
    put(sensing, "mem", "cat", triggers={"sensors": [
        {"name": "m", "node": "memory.available_bytes", "when": "value > 1000"},
        {"name": "never", "node": "load1", "when": "value < 0"},
        {"name": "unknown", "node": "no.such", "when": "value >= 0"}]})
    (run,) = ended_runs(sensing, "mem", 1)
    reading = json.loads(sensing.http("GET", f"/v1/runs/{run['id']}/output").body)
    assert reading["reading"] == "memory.available_bytes" and reading["value"] > 1000
    time.sleep(2.2)
    assert len(runs_of(sensing, "mem")) == 1


def test_a_broker_url_that_is_none(make_node):
    node = make_node(start=False, mqtt__url=f"http://127.0.0.1:{free_port()}")
    node.start(wait=False)
    assert node.process.wait(20) != 0
    assert "mqtt.url must begin with mqtt:// or mqtts://" in node.log()


def test_a_broker_whose_certificate_has_an_authority_of_its_own(make_node, tmp_path):
    cert, key, port = tmp_path / "cert.pem", tmp_path / "key.pem", free_port()
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2", "-subj", "/CN=b",
                    "-addext", "subjectAltName=DNS:localhost", "-keyout", key, "-out", cert],
                   check=True, capture_output=True)
    cert.chmod(0o644)
    broker = Broker(tmp_path, more=f"listener {port}\ncertfile {cert}\nkeyfile {key}\n")
    broker.start()
    try:
        node = make_node(mqtt__url=f"mqtts://localhost:{port}")
        put(node, "x", triggers={"sensors": [{"mqtt": "t", "when": "value > 1"}]})
        wait_for(lambda: "its certificate is not trusted (mqtt.ca_file)" in node.log())
        assert b"not trusted" in node.cli("trigger", "ls").stdout
        assert "lets no messages" in str(node.http("GET", "/v1/status").json()["warnings"])
        assert "\nagent_mqtt_connected 0\n" in node.http("GET", "/metrics").body.decode()
        node.stop()
        node.settings["mqtt.ca_file"] = cert
        node.start()
        subscribed(node, "t")
        assert node.http("GET", "/v1/triggers").json()["triggers"][0].get("problem") is None
        assert "\nagent_mqtt_connected 1\n" in node.http("GET", "/metrics").body.decode()
    finally:
        broker.stop()


def test_a_login_and_its_refusal(make_node, tmp_path):
    """The password is the file's first line; a broker that refuses it is not one that is away."""
    broker = Broker(tmp_path)
    users = tmp_path / "users"
    subprocess.run(["mosquitto_passwd", "-c", "-b", users, "joe", "pw-one"], check=True)
    broker.conf.write_text(broker.conf.read_text().replace(
        "allow_anonymous true", f"allow_anonymous false\npassword_file {users}"))
    broker.process = subprocess.Popen(["/usr/sbin/mosquitto", "-c", broker.conf],
                                      stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        for text, said in (("pw-one\nsecond line\n", "connected to the broker"),
                           ("pw-two\n", "it does not authorize this user")):
            node = make_node(start=False, mqtt__url=f"mqtt://127.0.0.1:{broker.port}",
                             mqtt__username="joe")
            (node.dir / "password").write_text(text)
            (node.dir / "password").chmod(0o644)
            node.settings["mqtt.password_file"] = node.dir / "password"
            node.start()
            put(node, "x", triggers={"sensors": [{"mqtt": "t", "when": "value > 1"}]})
            wait_for(lambda n=node, s=said: s in n.log())
            node.stop()
    finally:
        broker.stop()
