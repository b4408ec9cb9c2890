"""What was seen from outside of the cluster during a day. All times are those of time.time()."""
import dataclasses
import json
import math
import pathlib
from dataclasses import dataclass, field


@dataclass
class Execution:
    """A program's own lines in the ledger. A killed one has no end, and a failed one no output."""
    id: str
    began: float
    job: str
    run: str
    node: str
    version: int
    payload: str = ""
    pipeline: str = ""
    planned: str = ""
    ended: float | None = None
    output: str | None = None


@dataclass
class Request:
    """Work that the cluster has to do: a call, a line of a batch, or a time of a schedule."""
    job: str
    key: str  # the payload's member `key`, or the planned time to the second
    sent: float  # when the first try began
    accepted: float
    kind: str = "call"  # or "line", "backfill", "slot"
    runs: list[str] = field(default_factory=list)  # the ids that the user was given
    payload: dict | None = None
    node: str = ""  # the full member that accepted it, if the user knows
    tries: int = 1  # of a backfill, which has no idempotency key


@dataclass
class Deploy:
    """The version may be current from `began` on, and is the only one from `confirmed` on."""
    job: str
    version: int
    began: float
    confirmed: float = math.inf
    kind: str = "deploy"  # or "rollback"
    is_broken: bool = False


@dataclass
class Fault:
    kind: str  # "cable", "reboot", "death" or "leave"
    node: str
    is_runner: bool
    began: float
    ended: float = math.inf


@dataclass
class Answer:
    """What the cluster said of a run or a batch."""
    run: str
    job: str
    at: float
    state: str
    output: str | None = None
    reason: str = ""


@dataclass
class Failure:
    """A failure that nobody mends before the chat has named it, or its time for that is over."""
    kind: str
    name: str  # of the job or the node
    began: float


@dataclass
class LastingFault:
    """A node that is never mended, and the runs of the job that needs it."""
    node: str
    job: str
    runs: list[str] = field(default_factory=list)
    # The nodes and jobs that each full member's problems named when the day ended.
    subjects: dict[str, list[str]] = field(default_factory=dict)


@dataclass
class Message:
    at: float
    text: str


@dataclass
class Record:
    executions: list[Execution] = field(default_factory=list)
    requests: list[Request] = field(default_factory=list)
    deploys: list[Deploy] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    answers: list[Answer] = field(default_factory=list)
    failed_runs: list[Answer] = field(default_factory=list)  # as the list of runs showed them
    failures: list[Failure] = field(default_factory=list)
    lasting: LastingFault | None = None
    chat: list[Message] = field(default_factory=list)
    batches: dict[str, list[str]] = field(default_factory=dict)  # the keys of each one's lines
    called_back: list[str] = field(default_factory=list)  # the runs whose success was delivered
    retried: list[str] = field(default_factory=list)
    complaints: list[str] = field(default_factory=list)  # what a user or the operator could not do

    def save(self, path: pathlib.Path) -> None:
        path.write_text(json.dumps(dataclasses.asdict(self), indent=1))


def read_ledger(path: pathlib.Path) -> list[Execution]:
    """Returns the executions in the order of their starts. The last line may be incomplete."""
    merged: dict[str, dict] = {}
    for line in path.read_text().split("\n")[:-1]:
        members = json.loads(line)
        merged.setdefault(members["id"], {}).update(members)
    return sorted((Execution(**members) for members in merged.values()), key=lambda e: e.began)
