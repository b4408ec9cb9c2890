"""The process of a worker that executes the calls of an Executor with an initializer.

Executors share workers, and nothing can undo what an initializer has done to a process. So the
worker's own process runs none. It starts its program a second time, and passes such calls to that
program's serve(). Another Executor's initializer gets a new process in place of the old one, so
that a worker holds one model at a time. A fork would inherit what earlier calls have left, and can
hang in a library that had threads."""
import contextlib
import marshal
import os
import sys
from collections.abc import Callable
from typing import IO, NoReturn

VARIABLE = "AGENTJOBS_PIPES"
EXIT_S = 2  # for the program's exit handlers

# The program may change these before it calls serve(), and will do so again.
ENVIRONMENT = dict(os.environ) if "AWS_LAMBDA_RUNTIME_API" in os.environ else {}
DIRECTORY = os.getcwd() if ENVIRONMENT else None


def send_message(pipe: IO[bytes], message: tuple[bytes, ...]) -> None:
    marshal.dump(message, pipe)
    pipe.flush()


def build_command() -> list[str]:
    """A script gets its absolute path, because it may have left the directory."""
    words, main = [sys.executable, *sys.orig_argv[1:]], sys.modules["__main__"]
    if main.__spec__ is None and hasattr(main, "__file__") and sys.argv[0] in words:
        words[words.index(sys.argv[0])] = str(main.__file__)
    return words


class Subworker:
    def __init__(self, executor: str) -> None:
        import subprocess  # here, because it makes a worker's start slower
        self.executor = executor
        (calls, to_calls), (from_answers, answers) = os.pipe(), os.pipe()
        self._calls, self._answers = open(to_calls, "wb"), open(from_answers, "rb")
        try:
            self.process = subprocess.Popen(
                build_command(), cwd=DIRECTORY, pass_fds=(calls, answers),
                env={**(ENVIRONMENT or os.environ), VARIABLE: f"{calls} {answers}"})
        finally:
            os.close(calls)
            os.close(answers)

    def pass_call(self, *call: bytes) -> tuple[bytes, bytes]:
        """If the process dies, so does the worker, and the run has that exit code or signal."""
        with contextlib.suppress(BrokenPipeError, EOFError):
            send_message(self._calls, call)
            kind, body = marshal.load(self._answers)
            return kind, body
        if (code := self.process.wait()) < 0:
            import signal
            with contextlib.suppress(OSError):  # SIGKILL has no handler
                signal.signal(-code, signal.SIG_DFL)
            signal.raise_signal(-code)
        os._exit(code)

    def end_process(self) -> None:
        import subprocess
        with contextlib.suppress(BrokenPipeError), self._calls, self._answers:
            send_message(self._calls, ())
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(EXIT_S)
        self.process.kill()
        self.process.wait()


current: list[Subworker] = []  # at most one


def find_subworker(executor: str) -> Subworker:
    if current and (current[0].executor != executor or current[0].process.poll() is not None):
        current.pop().end_process()
    if not current:
        current.append(Subworker(executor))
    return current[0]


def answer_calls(answer: Callable[[bytes, bytes, bytes], tuple[bytes, bytes]]) -> NoReturn:
    """The subworker's loop. Its children must not keep the pipes open after its death."""
    numbers = [int(word) for word in os.environ.pop(VARIABLE).split()]
    calls, answers = open(numbers[0], "rb"), open(numbers[1], "wb")
    for pipe in calls, answers:
        os.set_inheritable(pipe.fileno(), False)
        os.register_at_fork(after_in_child=pipe.close)
    while call := marshal.load(calls):
        send_message(answers, answer(*call))
        del call  # an idle worker's memory counts
    sys.exit()
