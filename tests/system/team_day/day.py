"""What the load, the users and the faults share: the machines, the record and the time."""
import json
import random
import threading
import time
import traceback
from collections.abc import Callable, Iterator

from team_day import judge
from team_day.machines import GaveUp, Office
from team_day.record import Answer, Failure

WHOLE_DAY_S = 300  # a day of this length goes on until each kind of event has come


class Day:
    def __init__(self, office: Office, seed: int, seconds: float) -> None:
        self.office, self.record, self.seed = office, office.record, seed
        self.end, self.is_whole = time.monotonic() + seconds, seconds >= WHOLE_DAY_S
        self.load_ends, self.closes = threading.Event(), threading.Event()

    def log_event(self, text: str) -> None:
        with open(self.office.folder / "events.log", "a", encoding="utf-8") as log:
            log.write(f"{judge.format_time(time.time())} {text}\n")

    def start_thread(self, act: Callable, *args: object) -> threading.Thread:
        """An exception ends the thread, and fails the day. No further event is drawn then."""
        def act_or_complain() -> None:
            try:
                act(*args)
            except Exception as e:
                text = str(e) if isinstance(e, GaveUp) else traceback.format_exc()
                self.log_event(text)
                self.record.complaints.append(f"{judge.format_time(time.time())} {text}")
        thread = threading.Thread(target=act_or_complain, daemon=True)
        thread.start()
        return thread

    def make_random(self, purpose: str) -> random.Random:
        """Each thread has its own numbers, so that its choices depend only on the seed."""
        return random.Random(f"{self.seed} {purpose}")

    def draw_events(self, kinds: list, rng: random.Random) -> Iterator:
        """Yields all kinds in a random order, again and again until the time is over."""
        must_finish = self.is_whole
        while True:
            for kind in rng.sample(kinds, len(kinds)):
                if self.record.complaints or (time.monotonic() > self.end and not must_finish):
                    return
                yield kind
            must_finish = False

    def await_chat(self, failure: Failure) -> None:
        """Records a lasting failure. Returns when the chat has named it, or is too late."""
        self.record.failures.append(failure)
        while judge.measure_chat_delay(self.record.chat, failure) > judge.CHAT_S \
                and time.time() < failure.began + judge.CHAT_S + 1:
            time.sleep(1)

    def read_answer(self, job: str, run: str) -> Answer:
        """Asks any node for the state and the output of a run or a batch, and records them."""
        path = f"/v1/{'batches' if run in self.record.batches else 'runs'}/{run}"
        r = self.office.send_request("GET", path)
        found = json.loads(r.text)
        state = found["state"] if r.status == 200 else f"answered with {r.status} by {r.node}"
        answer = Answer(run, job, time.time(), state, reason=found.get("reason") or "")
        if state == "succeeded":
            answer.output = self.office.send_request("GET", f"{path}/output").text
        self.record.answers.append(answer)
        return answer
