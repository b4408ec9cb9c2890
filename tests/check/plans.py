"""The steps of make check, make check-more and make check-slow. all.py runs them."""
import dataclasses


@dataclasses.dataclass
class Step:
    name: str
    make: str  # the arguments of make
    results: str | None = None  # the file in build/results that has the counts


@dataclasses.dataclass
class Plan:
    """System tests mostly wait. So `beside_build`, and then the steps of `beside`, get the
    processor time that the steps of `first` and `second` leave."""
    build: Step  # what `first` needs
    first: list[Step]  # one at a time
    beside_build: Step  # what all other steps need
    beside: list[Step]  # pass however slowly they run; the longest first
    second: list[Step]  # one at a time, after `first`


def list_checks(names):
    return [Step(name, f"check-{name}") for name in names.split()]


CHECK = Plan(
    build=Step("build", "build-system"),
    first=[
        Step("system", "system PART=core MARKS='not speed'", "system.xml"),
        Step("speed", "system PART=core MARKS=speed WORKERS=0", "system.xml"),
    ],
    beside_build=Step("programs", "build-unit PART=core build-sim"),
    beside=[
        Step("sim", "check-sim-short"),
        *list_checks("symbols style layers borrowed binary example"),
    ],
    second=[Step("unit", "unit PART=core", "unit.json")])

MORE = Plan(
    build=Step("build", "build-system previous-if-known systemd-root"),
    first=[
        Step("system", "system PART=rest MARKS='not speed'", "system.xml"),
        Step("speed", "system PART=rest MARKS=speed WORKERS=2", "system.xml"),
    ],
    beside_build=Step(
        "programs", "build-address build-unit PART=scenarios build-sim fuzz-build older-if-known"),
    beside=[
        Step("scenarios", "unit PART=scenarios", "unit.json"),
        Step("tidy", "check-tidy DEPTH=short CHANGED=1"),
        Step("sim", "check-sim"),
        Step("cppcheck", "check-cppcheck CHANGED=1"),
        Step("lint", "check-lint", "lint.json"),
        *(Step(name, f"check-{name} CHANGED=1") for name in ("headers", "format", "shell")),
        *list_checks("package selftest"),
    ],
    second=[
        Step("upgrade", "upgrade-all", "upgrade-all.xml"),
        *list_checks("traps"),
        Step("address", "system-address", "system-address.xml"),
        Step("vm", "check-vm PART=quick", "vm.json"),
        Step("fuzz", "fuzz-smoke", "fuzz.json"),
    ])

SLOW = Plan(
    build=Step("build", "build-system"),
    first=[
        Step("heavy", "system PART=heavy", "system.xml"),
        Step("slow", "system SLOW=1 REAL_CLOCK=1 MARKS='slow or fast_clock'", "system.xml"),
        Step("clients", "check-clients", "system.xml"),
        Step("demo-scale", "demo-scale"),
    ],
    beside_build=Step("programs", "build-address build-thread build-sim"),
    beside=[
        Step("tidy", "check-tidy"),
        Step("clang", "check-clang"),
        Step("sim-large", "check-sim-large"),
        Step("seeds", "soak SEEDS=20 SEED=new"),
        *list_checks("cppcheck reproducible headers format shell"),
    ],
    second=[
        Step("address", "system SAN=address WORKERS=4", "system-address.xml"),
        Step("thread", "system SAN=thread WORKERS=4", "system-thread.xml"),
        Step("unit-tsan", "unit-tsan", "tsan.json"),
        Step("vm", "check-vm PART=slow", "vm.json"),
        Step("kubernetes", "check-kubernetes", "kubernetes.json"),
        Step("arm64", "check-arm64", "arm64.json"),
        Step("fuzz", "fuzz-long", "fuzz-long.json"),
        Step("debian-12", "check-fresh CODENAME=bookworm"),
        Step("debian-13", "check-fresh CODENAME=trixie"),
    ])

BY_NAME = {"check": CHECK, "more": MORE, "slow": SLOW}
