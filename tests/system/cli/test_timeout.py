"""timeout(1) sends SIGTERM to its child, and then to its process group."""
import time

from test_cli import job, node, play, waiting_client  # noqa: F401 (two fixtures)


def test_the_two_signals_of_timeout_cancel_once_and_wait_for_the_end(job):  # noqa: F811
    answer = job.run

    def signal_before_answering(conn, method, rid, verb, q):
        if verb == "/cancel":
            p.terminate()
            time.sleep(0.1)  # the client sees the signal first
        return answer(conn, method, rid, verb, q)
    job.run = signal_before_answering
    job.script = play(lambda r: r.start(), lambda r: r.write(b"started\n"),
                      lambda r: r.cancelled.wait(10), lambda r: time.sleep(0.1),
                      lambda r: r.write(b"stopped\n"),
                      lambda r: r.end("cancelled", "cancelled", signal=15))
    p = waiting_client(job)
    assert p.stdout.readline() == b"started\n"
    p.terminate()
    assert p.wait(10) == 143 and b"may go on" not in p.stderr.read()
    assert p.stdout.read() == b"stopped\n"
    assert sum(r[1].endswith("/cancel") for r in job.requests) == 1
