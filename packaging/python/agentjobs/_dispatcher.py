"""Resolves any number of futures with a bounded number of threads and connections.

    submit ─> queue ─> sender: all that has queued up is one group ─┬─> a follower, if one is free
                                                                    └─> the poller, until one is

Payloads that are too large for a batch go one by one, so the sender passes them to uploaders.
A thread exists only while it has work. Futures are resolved without the lock, because their
callbacks may submit.

A submit waits while the payloads of the pending calls fill `max_pending_bytes`. Only the threads
that resolve futures make room, so no submit waits for one that is held up in a callback."""
import atexit
import collections
import contextlib
import logging
import math
import os
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, InvalidStateError, TimeoutError
from typing import Any

from ._codec import Codec
from ._errors import OutputLost
from ._groups import Batch, Call, Group, Single, Target, Withdrawn
from ._runs import RunFuture
from ._transport import Transport, check_options

FOLLOWERS_MAX = 16
UPLOADERS_MAX = 8
LINE_PAYLOAD_MAX = 128 * 1024  # the API's limit for a run of a batch
BATCH_CALLS_MAX = 10_000
BATCH_BYTES_MAX = 8 << 20
PENDING_BYTES = 256 << 20  # the default of max_pending_bytes
CALLBACK_S = 1.0  # a callback that takes longer may be waiting for a lock of the submitter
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
                 concurrency: int | None, max_pending_bytes: int) -> None:
        if not isinstance(max_pending_bytes, int) or max_pending_bytes < 1:
            raise ValueError("max_pending_bytes must be an integer of at least 1")
        if concurrency is not None and concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        check_options(options)
        self._target = Target(transport, job_path, options, self._end_call)
        self._concurrency = concurrency
        self.is_shut_down = False
        self._pid = os.getpid()
        self._lock = threading.RLock()  # the garbage collector may cancel a dropped map
        self._emptied = threading.Condition(self._lock)
        self._freed = threading.Condition(self._lock)
        self._pending: set[Call] = set()  # queued, or in a group
        self._free_bytes = self._max_pending_bytes = max_pending_bytes
        self._has_warned = False
        self._resolving: dict[int, float] = {}  # threads that run a future's callbacks: since when?
        self._queue: collections.deque[Call] = collections.deque()
        self._groups: set[Group] = set()
        self._polled: list[Group] = []  # groups that no thread has now
        self._followers = 0
        self._uploaders = threading.Semaphore(UPLOADERS_MAX)
        self._steps: dict[Callable[[], bool], bool] = {}  # that have a thread: was it woken again?
        dispatchers.add(self)

    def submit_payloads(self, payloads: Iterable[bytes], codec: Codec,
                        deadline: float = math.inf) -> list[RunFuture[Any]]:
        """Waits for room until `deadline`. An exception cancels the calls that were submitted."""
        futures: list[RunFuture[Any]] = []
        calls: list[Call] = []  # those that fit are queued together, and so become one batch
        size = 0
        try:
            self._refuse_after_shutdown()
            for payload in payloads:
                if calls and size + len(payload) > self._free_bytes:
                    futures += self._queue_calls(calls, size, deadline)
                    calls, size = [], 0
                if not calls:
                    self._await_room(len(payload), deadline)
                calls.append(Call(payload, codec, RunFuture()))
                size += len(payload)
            return futures + self._queue_calls(calls, size, deadline) if calls else futures
        except BaseException:
            for future in futures:
                future.cancel()
            raise

    def _queue_calls(self, calls: list[Call], size: int, deadline: float) -> list[RunFuture[Any]]:
        for call in calls:
            call.future.add_done_callback(self._notice_cancel)
        with self._lock:
            self._await_room(size, deadline)  # another thread may have taken it
            self._free_bytes -= size
            self._pending.update(calls)
            self._queue.extend(calls)
        self._wake_step(self._send_group)
        return [call.future for call in calls]

    def _await_room(self, size: int, deadline: float) -> None:
        """After a wait there is room for a whole batch, or else each end would admit one call."""
        with self._lock:
            while size > self._free_bytes and self._can_make_room():
                if not self._has_warned:
                    self._has_warned = True
                    log.warning("further calls wait, because the pending ones fill "
                                "max_pending_bytes (%d): raise it, or put data that the calls "
                                "share on a volume", self._max_pending_bytes)
                if (left := deadline - time.monotonic()) <= 0:
                    raise TimeoutError("the calls before this one still fill max_pending_bytes")
                size = max(size, min(BATCH_BYTES_MAX, self._max_pending_bytes // 32))
                self._freed.wait(min(left, 0.5))  # Windows notices Ctrl-C only between two waits
                self._refuse_after_shutdown()

    def _can_make_room(self) -> bool:
        resolving, now = self._resolving.copy(), time.monotonic()
        return (self._free_bytes < self._max_pending_bytes
                and threading.get_ident() not in resolving
                and all(now - since < CALLBACK_S for since in resolving.values()))

    def _refuse_after_shutdown(self) -> None:
        if self.is_shut_down:
            raise RuntimeError("cannot schedule new futures after shutdown")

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
        if len(calls[0].payload) > LINE_PAYLOAD_MAX and not is_drained:
            self._uploaders.acquire()
            start_thread(lambda: self._upload_group(group))
        else:
            self._submit_group(group)
        if is_drained and self._polled:  # fewer and larger groups take fewer polls
            time.sleep(min(len(self._polled) * LINGER_S, LINGER_MAX_S))
        return True

    def _upload_group(self, group: Group) -> None:
        try:
            self._submit_group(group)
        finally:
            self._uploaders.release()

    def _submit_group(self, group: Group) -> None:
        self._advance_group(group, lambda: group.submit_calls(self._concurrency))
        if any(call.future.cancelled() for call in group.calls.values()):
            self._wake_step(self._send_cancels)
        self._watch_group(group)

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
        if is_repeated:
            log.warning("%s; the call is submitted again", error)
        elif isinstance(error, Withdrawn):
            is_repeated = True
        else:
            self._resolve_future(call, value, error)
        with self._lock:
            if is_repeated:
                self._queue.appendleft(call)
            else:
                self._pending.discard(call)
            if not self._pending:
                self._emptied.notify_all()
        if self._queue:
            self._wake_step(self._send_group)

    def _resolve_future(self, call: Call, value: Any, error: BaseException | None) -> None:
        with self._lock:
            self._free_bytes += len(call.payload)
            call.payload = b""  # the call stays pending until its callbacks have run
            self._freed.notify_all()
        self._resolving[threading.get_ident()] = time.monotonic()
        try:
            with contextlib.suppress(InvalidStateError):  # the future is cancelled
                if error is None:
                    call.future.set_result(value)
                else:
                    call.future.set_exception(error)
        finally:
            self._resolving.pop(threading.get_ident(), None)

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
