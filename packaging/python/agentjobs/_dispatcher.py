"""Resolves any number of futures with a bounded number of threads and connections.

    submit ─> queue ─> sender: all that has queued up is one group ─┬─> a follower, if one is free
                                                                    └─> the poller, until one is

A thread exists only while it has work. Futures are resolved without the lock, because their
callbacks may submit."""
import atexit
import collections
import contextlib
import logging
import os
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, InvalidStateError
from typing import Any

from ._codec import Codec
from ._errors import OutputLost
from ._groups import Batch, Call, Group, Single, Target, Withdrawn
from ._runs import RunFuture
from ._transport import Transport, check_options

FOLLOWERS_MAX = 16
LINE_PAYLOAD_MAX = 128 * 1024  # the API's limit for a run of a batch
BATCH_CALLS_MAX = 10_000
BATCH_BYTES_MAX = 8 << 20
SUBMITS_MAX = 3  # of a call whose output gets lost
LINGER_S, LINGER_MAX_S = 0.005, 1.0  # for each polled group, and in all
POLL_MIN_S, POLL_MAX_S = 0.05, 10.0  # between these, a tenth of the group's age
POLL_GAP_S = 0.005
CANCEL_GAP_S = 0.05

log = logging.getLogger("agentjobs")
dispatchers: "weakref.WeakSet[Dispatcher]" = weakref.WeakSet()


def start_thread(work: Callable[[], None]) -> None:
    try:
        threading.Thread(target=work, name="agentjobs", daemon=True).start()
    except RuntimeError:  # Python 3.12 starts no thread while the program exits
        work()


class Dispatcher:
    def __init__(self, transport: Transport, job_path: str, options: Mapping[str, Any],
                 concurrency: int | None = None) -> None:
        if concurrency is not None and concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        check_options(options)
        self._target = Target(transport, job_path, options, self._end_call)
        self._concurrency = concurrency
        self._pid = os.getpid()
        self._lock = threading.RLock()  # the garbage collector may cancel a dropped map
        self._emptied = threading.Condition(self._lock)
        self._pending: set[Call] = set()  # queued, or in a group
        self._queue: collections.deque[Call] = collections.deque()
        self._groups: set[Group] = set()
        self._polled: list[Group] = []  # groups that no thread has now
        self._followers = 0
        self._steps: dict[Callable[[], bool], bool] = {}  # that have a thread: was it woken again?
        dispatchers.add(self)

    def submit_payloads(self, payloads: Iterable[bytes], codec: Codec) -> list[RunFuture[Any]]:
        calls = [Call(payload, codec, RunFuture()) for payload in payloads]
        for call in calls:
            call.future.add_done_callback(self._notice_cancel)
        with self._lock:
            self._pending.update(calls)
            self._queue.extend(calls)
        self._wake_step(self._send_group)
        return [call.future for call in calls]

    def cancel_calls(self) -> None:
        if self._pid != os.getpid():  # the calls are the parent's
            return
        with self._lock:
            calls = list(self._pending)
        for call in calls:
            call.future.cancel()

    def await_calls(self) -> None:
        """Returns when all runs have ended, the cancelled ones too. Ctrl-C cancels them."""
        try:
            self._await_empty()
        except KeyboardInterrupt:
            self.cancel_calls()
            self._await_empty()
            raise

    def _await_empty(self) -> None:
        while self._pending and self._pid == os.getpid():  # a forked child has no threads
            with self._lock:  # Windows notices Ctrl-C only between two waits
                self._emptied.wait_for(lambda: not self._pending, 0.5)

    # ---- threads

    def _wake_step(self, step: Callable[[], bool]) -> None:
        """Has one thread call `step` until that returns False."""
        with self._lock:
            has_thread, self._steps[step] = step in self._steps, True
        if not has_thread:
            start_thread(lambda: self._repeat_step(step))

    def _repeat_step(self, step: Callable[[], bool]) -> None:
        while True:
            with self._lock:
                if not self._steps[step]:
                    del self._steps[step]
                    return
                self._steps[step] = False
            while step():
                pass

    def _advance_group(self, group: Group, action: Callable[[], None]) -> None:
        try:
            action()
        except BaseException as error:  # no future may be left pending
            group.fail_calls(error)
        with self._lock:
            if group.calls:
                self._groups.add(group)
            else:
                self._groups.discard(group)

    # ---- submits

    def _take_calls(self) -> list[Call]:
        room, size = BATCH_CALLS_MAX, 0
        calls: list[Call] = []
        with self._lock:
            # A batch keeps to the concurrency by itself, as long as nothing runs beside it.
            if self._concurrency and (sent := len(self._pending) - len(self._queue)):
                room = min(room, self._concurrency - sent)
            while self._queue and len(calls) < room and size < BATCH_BYTES_MAX:
                if len(self._queue[0].payload) > LINE_PAYLOAD_MAX:
                    return calls or [self._queue.popleft()]
                calls.append(self._queue.popleft())
                size += len(calls[-1].payload)
        return calls

    def _send_group(self) -> bool:
        taken, calls = self._take_calls(), []
        for call in taken:
            call.submits += 1
            if call.future.cancelled():
                self._end_call(call, None, None)
            else:
                calls.append(call)
        if not calls:
            return bool(taken)
        is_drained = not self._queue
        group = Batch(self._target, calls) if len(calls) > 1 else Single(self._target, calls)
        self._advance_group(group, lambda: group.submit_calls(self._concurrency))
        if any(call.future.cancelled() for call in calls):
            self._wake_step(self._send_cancels)
        self._watch_group(group)
        if is_drained and self._polled:  # fewer and larger groups take fewer polls
            time.sleep(min(len(self._polled) * LINGER_S, LINGER_MAX_S))
        return True

    # ---- ends

    def _watch_group(self, group: Group) -> None:
        if not group.calls:
            return
        now = time.monotonic()
        group.poll_at = now + min(max((now - group.created) / 10, POLL_MIN_S), POLL_MAX_S)
        with self._lock:
            if is_followed := self._followers < FOLLOWERS_MAX:
                self._followers += 1
            else:
                self._polled.append(group)
        if is_followed:
            start_thread(lambda: self._follow_groups(group))
        else:
            self._wake_step(self._poll_group)

    def _follow_groups(self, group: Group) -> None:
        while True:
            self._advance_group(group, group.follow_ends)
            with self._lock:
                if not self._polled:
                    self._followers -= 1
                    return
                group = min(self._polled, key=lambda each: each.created)
                self._polled.remove(group)

    def _poll_group(self) -> bool:
        with self._lock:
            if not self._polled:
                return False
            group = min(self._polled, key=lambda each: each.poll_at)
            if is_due := group.poll_at <= time.monotonic():
                self._polled.remove(group)
        if is_due:
            self._advance_group(group, group.poll_ends)
            self._watch_group(group)
        time.sleep(POLL_GAP_S if is_due else POLL_MIN_S)
        return True

    def _end_call(self, call: Call, value: Any, error: BaseException | None) -> None:
        is_repeated = isinstance(error, OutputLost) and call.submits < SUBMITS_MAX
        with contextlib.suppress(InvalidStateError):  # the future is cancelled
            if is_repeated:
                log.warning("%s; the call is submitted again", error)
            elif isinstance(error, Withdrawn):
                is_repeated = True
            elif error is None:
                call.future.set_result(value)
            else:
                call.future.set_exception(error)
        with self._lock:
            if is_repeated:
                self._queue.appendleft(call)
            else:
                self._pending.discard(call)
            if not self._pending:
                self._emptied.notify_all()
        if self._queue:
            self._wake_step(self._send_group)

    # ---- cancels

    def _notice_cancel(self, future: Future[Any]) -> None:
        if future.cancelled():
            future.set_running_or_notify_cancel()  # wakes wait() and as_completed()
        if future.cancelled() and self._pid == os.getpid():
            self._wake_step(self._send_cancels)

    def _send_cancels(self) -> bool:
        time.sleep(CANCEL_GAP_S)  # a batch whose futures are all cancelled takes one request
        with self._lock:
            groups = list(self._groups)
        is_complete = True
        for group in groups:
            try:
                is_complete &= group.send_cancels()
            except Exception as error:
                log.warning("%s was not cancelled: %s", group.id, error)
        return not is_complete


@atexit.register
def finish_calls() -> None:
    """Like the standard executors, waits for pending calls. After Ctrl-C it cancels them first."""
    if isinstance(getattr(sys, "last_value", None), KeyboardInterrupt):
        for dispatcher in list(dispatchers):
            dispatcher.cancel_calls()
    for dispatcher in list(dispatchers):
        dispatcher.await_calls()
