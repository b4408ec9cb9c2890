#!/usr/bin/env python3
"""A lab of small virtual machines: boots each guest script of this folder in QEMU under software
emulation, on Debian's own 6.1 kernel with cgroup v2, and counts what the scripts say.

A guest script says on its console, one a line:  PASS name | FAIL name: why | SKIP name: why  and
DONE at its end. Its head says on which machines it runs, one line each:

    # vm: cpu=max memory=512 smp=2 timeout=120

Two processors with a slash between them are two machines with a network of their own, 10.9.0.1 and
10.9.0.2: both run the script, and are judged as one. So with arch=amd64/arm64. Guests of an
architecture whose agent was not given (--arm64) are left out.

Nothing is installed on the host: the kernel package is downloaded and unpacked below --build.
"""
import argparse
import concurrent.futures
import glob
import json
import os
import re
import shutil
import socket
import stat
import subprocess
import sys
import tempfile
import threading
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
import multi_image  # noqa: E402
import patience  # noqa: E402
import tiny_elf  # noqa: E402
import tiny_image  # noqa: E402

DEBIAN_ROOT = os.path.join(HERE, "..", "..", "packaging", "debian-root")

# What the initial file system needs to mount the disk, then what the guests use.
BOOT_MODULES = ["virtio_blk", "virtio_pci"]
GUEST_MODULES = ["overlay", "loop", "veth", "virtio_net",
                 # network nat
                 "nft_chain_nat", "nft_connlimit", "nft_ct", "nft_limit", "nft_masq",
                 "nft_reject_inet", "cls_bpf", "sch_ingress", "tcp_diag"]
TOOLS = ["/usr/sbin/nft", "/usr/bin/ip"]  # where they are installed, with their libraries
DEFAULTS = {"arch": "amd64", "cpu": "max", "memory": "512", "smp": "1", "timeout": "150",
            "disk": "512", "part": "quick", "programs": ""}
# One thread plays all processors of a guest: with one for each, QEMU 7.2 may go on with code that
# the kernel has patched meanwhile, and the guest hangs.
QEMU = {"amd64": ["qemu-system-x86_64", "-accel", "tcg,thread=single"],
        "arm64": ["qemu-system-aarch64", "-accel", "tcg", "-machine", "virt"]}
# A busy machine gives its guests no time when they count the timer's interrupts (no_timer_check).
KERNEL = {"amd64": "console=ttyS0 no_timer_check", "arm64": "console=ttyAMA0"}
# Apt's own lists name the packages of this machine's architecture only.
FETCH_FOREIGN = """cd "$1"; export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
package=$(apt-cache depends linux-image-cloud-%s |
    sed -n 's/.*Depends: \\(linux-image-[0-9].*\\)/\\1/p')
apt-get -q -o APT::Sandbox::User=root download "$package" && dpkg-deb -x "$package"*.deb '%s'
"""


class Unavailable(Exception):
    """The lab cannot be built here: its guests are skipped."""


def run(*cmd, **kw):
    return subprocess.run(cmd, check=True, capture_output=True, text=True, **kw).stdout


# ---------------------------------------------------------------- the kernel

def kernel_tree(build, arch):
    """Directory that holds boot/ and lib/modules/ of Debian's cloud kernel."""
    if glob.glob(f"/boot/vmlinuz-*-cloud-{arch}"):
        return "/"
    tree = os.path.join(build, "kernel" if arch == "amd64" else f"kernel-{arch}")
    if glob.glob(os.path.join(tree, "boot", "vmlinuz-*")):
        return tree
    shutil.rmtree(tree, ignore_errors=True)
    try:
        if arch == "amd64":
            fetch_kernel(tree + ".part")
        else:
            run(DEBIAN_ROOT, "--variant=custom", f"--architectures={arch}", "--skip=check/qemu",
                "--format=null", "--customize-hook=" + FETCH_FOREIGN % (arch, tree + ".part"), "-")
    except (subprocess.CalledProcessError, AttributeError, OSError) as e:
        shutil.rmtree(tree + ".part", ignore_errors=True)
        raise Unavailable(f"Debian's cloud kernel cannot be had: {e}") from e
    os.rename(tree + ".part", tree)
    return tree


def fetch_kernel(tree):
    depends = run("apt-cache", "depends", "linux-image-cloud-amd64")
    package = re.search(r"Depends: (linux-image-[\d.]+-\d+-cloud-amd64)", depends).group(1)
    with tempfile.TemporaryDirectory() as tmp:
        run("apt-get", "-q", "-o", "APT::Sandbox::User=root", "download", package, cwd=tmp)
        deb, = glob.glob(os.path.join(tmp, "*.deb"))
        run("dpkg-deb", "-x", deb, tree)


def modules(tree, names):
    """Paths of the named modules and of all that they depend on, in the order for insmod."""
    found = {}
    for path in glob.glob(os.path.join(tree, "lib/modules/*-cloud-*/**/*.ko"), recursive=True):
        found[os.path.basename(path)[:-3].replace("-", "_")] = path
    order = []

    def take(name):
        path = found.get(name)
        if path is None or path in order:
            return  # built in, or done
        for needed in run("modinfo", "-F", "depends", path).strip().split(","):
            if needed:
                take(needed.replace("-", "_"))
        order.append(path)

    for name in names:
        take(name)
    return order


# ---------------------------------------------------------------- the guest's files

def write_cpio(path, entries):
    """An initial file system ("newc") of (name, mode, bytes)."""
    with open(path, "wb") as f:
        for inode, (name, mode, data) in enumerate([*entries, ("TRAILER!!!", 0, b"")], 1):
            fields = [inode, mode, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name) + 1, 0]
            head = b"070701" + b"".join(b"%08X" % x for x in fields) + name.encode() + b"\0"
            f.write(head + b"\0" * (-len(head) % 4) + data + b"\0" * (-len(data) % 4))


def read(path):
    with open(path, "rb") as f:
        return f.read()


def make_initrd(path, tree, busybox):
    entries = [(d, stat.S_IFDIR | 0o755, b"") for d in ("bin", "dev", "proc", "root", "modules")]
    entries.append(("bin/busybox", stat.S_IFREG | 0o755, read(busybox)))
    entries.append(("init", stat.S_IFREG | 0o755, read(os.path.join(HERE, "init.sh"))))
    for n, module in enumerate(modules(tree, BOOT_MODULES)):
        name = f"modules/{n:02}-{os.path.basename(module)}"
        entries.append((name, stat.S_IFREG | 0o644, read(module)))
    write_cpio(path, entries)


def copy_program(root, path):
    """With the libraries that it is linked with."""
    if not os.path.exists(path):
        return
    for line in run("ldd", path).splitlines():
        words = [w for w in line.split() if w.startswith("/")]
        if words:
            os.makedirs(root + os.path.dirname(words[0]), exist_ok=True)
            shutil.copy(words[0], root + words[0])
    shutil.copy(path, os.path.join(root, "usr/bin"))


def make_root(root, agent, tree, busybox, tools=()):
    """The files of the guest's disk, the same for every guest of its architecture."""
    for d in ("bin", "sbin", "dev", "proc", "sys", "run", "tmp", "etc", "root", "modules",
              "var/lib", "usr/bin"):
        os.makedirs(os.path.join(root, d))
    shutil.copy(busybox, os.path.join(root, "bin/busybox"))
    for applet in run("/bin/busybox", "--list").split():
        if applet != "busybox":
            os.symlink("busybox", os.path.join(root, "bin", applet))
    shutil.copy(agent, os.path.join(root, "usr/bin/agent"))
    for tool in tools:
        copy_program(root, tool)
    loaded = modules(tree, BOOT_MODULES)
    for n, module in enumerate(m for m in modules(tree, GUEST_MODULES) if m not in loaded):
        shutil.copy(module, os.path.join(root, f"modules/{n:02}-{os.path.basename(module)}"))
    for name, text in {
        "passwd": "root:x:0:0:root:/root:/bin/sh\nagent:x:990:990:agent:/var/lib/agent:/bin/false\n"
                  "nobody:x:65534:65534:nobody:/:/bin/false\n",
        "group": "root:x:0:\nagent:x:990:\nnogroup:x:65534:\n",
        "hosts": "127.0.0.1 localhost\n",
        "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
        "hostname": "guest\n",
    }.items():
        with open(os.path.join(root, "etc", name), "w", encoding="utf-8") as f:
            f.write(text)
    for script in glob.glob(os.path.join(HERE, "*.sh")):
        shutil.copy(script, os.path.join(root, "root"))


def add_images(root, agent):
    """What guests push: images for amd64."""
    tiny_image.write_docker_save(os.path.join(root, "root/busybox.tar"), "lab/busybox:1",
                                 "/bin/busybox")
    probes = sorted(glob.glob(os.path.join(os.path.dirname(agent), "probes", "probe_*")))
    tiny_image.write_docker_save(os.path.join(root, "root/probes.tar"), "lab/probes:1",
                                 "/bin/busybox", programs=probes)
    for level in (2, 3):
        program = os.path.join(root, "tmp", "fast")
        with open(program, "wb") as f:
            f.write(tiny_elf.program(level))
        tiny_image.write_docker_save(os.path.join(root, f"root/level{level}.tar"),
                                     f"lab/level{level}:1", "/bin/busybox", programs=[program],
                                     config={"Cmd": ["/bin/fast"]})
        os.remove(program)


def with_programs(root, programs):
    """A copy of the root with these programs of the host, and with the agent's own image."""
    if not programs:
        return root
    own = shutil.copytree(root, os.path.join(tempfile.mkdtemp(dir=os.path.dirname(root)), "root"),
                          symlinks=True)
    for program in programs.split(","):
        copy_program(own, f"/usr/bin/{program}")
    run(os.path.join(HERE, "../../packaging/make-image"), os.path.join(own, "usr/bin/agent"),
        "amd64", "1", os.path.join(own, "root/agent.tar"))
    return own


def make_disk(path, root, megabytes):
    with open(path, "wb") as f:
        f.truncate(megabytes << 20)
    run("/sbin/mke2fs", "-q", "-F", "-t", "ext4", "-E", "root_owner=0:0", "-d", root, path)


# ---------------------------------------------------------------- a machine

def machines(script):
    """The option sets of a guest script's `# vm:` lines."""
    out = []
    with open(script, encoding="utf-8") as f:
        for line in f:
            if line.startswith("# vm:"):
                given = dict(pair.split("=", 1) for pair in line[len("# vm:"):].split())
                unknown = set(given) - set(DEFAULTS)
                if unknown:
                    sys.exit(f"{script}: unknown machine options {sorted(unknown)}")
                out.append({**DEFAULTS, **given})
    return out or [dict(DEFAULTS)]


def arches(options):
    """One for each of its processors."""
    given, cpus = options["arch"].split("/"), options["cpu"].split("/")
    return given if len(given) == len(cpus) else given * len(cpus)


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


def boot(script, options, files, scratch):
    """One machine, or two that see each other."""
    name = os.path.basename(script)[len("guest-"):-len(".sh")]
    cpus = options["cpu"].split("/")
    port = free_port() if len(cpus) == 2 else 0
    alone = threading.Event()  # one has ended before its script: the other waits in vain
    with concurrent.futures.ThreadPoolExecutor(len(cpus)) as pool:
        made = []
        for place, (cpu, arch) in enumerate(zip(cpus, arches(options)), 1):
            net = [] if not port else [
                "-netdev", f"socket,id=net,{('listen', 'connect')[place - 1]}=127.0.0.1:{port}",
                "-device", f"virtio-net-pci,netdev=net,mac=52:54:00:00:09:0{place}"]
            if made:
                time.sleep(1)  # the first one listens by then
            made.append(pool.submit(machine, script, {**options, "cpu": cpu, "arch": arch}, net,
                                    place, files[arch], scratch, alone))
        done = [m.result() for m in made]
    lines = [x for d in done for x in d[0] if x != "DONE"]
    if all("DONE" in d[0] for d in done):
        lines.append("DONE")
    late = next((d[1] for d in done if d[1]), "")
    return f"{name} ({options['cpu']})", lines, late, max(d[2] for d in done)


def machine(script, options, net, place, files, scratch, alone):
    name = os.path.basename(script)[len("guest-"):-len(".sh")]
    disk = os.path.join(scratch, f"{name}-{options['cpu'].replace(',', '')}-{place}.img")
    make_disk(disk, with_programs(files.root, options["programs"]), int(options["disk"]))
    cmd = [*QEMU[options["arch"]], "-cpu", options["cpu"], "-m", options["memory"],
           "-smp", options["smp"], "-nographic", "-nodefaults", "-no-reboot", "-serial", "stdio",
           "-kernel", files.kernel, "-initrd", files.initrd,
           "-drive", f"file={disk},if=none,id=disk,format=raw,cache=unsafe",
           "-device", "virtio-blk-pci,drive=disk", *net,
           "-append", f"{KERNEL[options['arch']]} panic=-1 quiet mitigations=off "
                      f"random.trust_cpu=on guest={os.path.basename(script)} "
                      f"guest_cpu={options['cpu']} guest_place={place}"]
    start = time.monotonic()
    late = ""
    with open(disk + ".log", "w+b") as log:
        p = subprocess.Popen(cmd, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            end = patience.clock() + int(options["timeout"])
            while p.poll() is None and not late and not alone.is_set():
                late = f"no end within {options['timeout']} s" if patience.clock() > end else ""
                time.sleep(0.1)
        finally:
            p.kill()
            p.wait()
            os.remove(disk)
        log.seek(0)
        lines = log.read().decode(errors="replace").replace("\r", "").splitlines()
    if "DONE" not in lines:
        alone.set()
    return lines, late, time.monotonic() - start


def judge(name, lines, late, secs):
    """(passed, failed, skipped) and prints what matters."""
    passed = sum(1 for x in lines if x.startswith("PASS "))
    skips = [x for x in lines if x.startswith("SKIP ")]
    fails = [x for x in lines if x.startswith("FAIL ")]
    if late or "DONE" not in lines:
        fails.append(f"FAIL {name}: {late or 'the script did not reach its end'}")
    if passed == 0 and not fails:
        fails.append(f"FAIL {name}: nothing was tested")
    for x in skips + fails:
        print(f"{name}: {x}")
    if fails:
        print("\n".join("    " + x for x in lines[-120:]))
    print(f"{'FAIL' if fails else 'ok  '} vm {name}: {passed} passed, {len(fails)} failed, "
          f"{len(skips)} skipped ({secs:.0f} s)", flush=True)
    return passed, len(fails), len(skips)


class Files:
    """What the guests of one architecture boot from."""

    def __init__(self, arch, args, scratch):
        agent, busybox, tools = args.agent, "/bin/busybox", TOOLS
        if arch != "amd64":
            agent = os.path.join(args.arm64, "agent")
            busybox, tools = os.path.join(args.arm64, "sysroot/bin/busybox"), ()
        tree = kernel_tree(os.path.abspath(args.build), arch)
        self.kernel = sorted(glob.glob(os.path.join(tree, "boot", f"vmlinuz-*-cloud-{arch}")))[-1]
        self.initrd = os.path.join(scratch, f"initrd-{arch}")
        self.root = os.path.join(scratch, f"root-{arch}")
        make_initrd(self.initrd, tree, busybox)
        make_root(self.root, agent, tree, busybox, tools)
        if arch == "amd64":
            add_images(self.root, agent)
        if args.arm64:
            multi_image.write(os.path.join(self.root, "root/both.tar"), "lab/both:1", [
                ("amd64", "/bin/busybox"),
                ("arm64", os.path.join(args.arm64, "sysroot/bin/busybox"))])


def wanted(args):
    """(guest script, its machine's options) of all that are to run."""
    scripts = sorted(glob.glob(os.path.join(HERE, "guest-*.sh")))
    return [(s, o) for s in scripts for o in machines(s)
            if args.only in os.path.basename(s) and (args.arm64 or "arm64" not in o["arch"])
            and args.part in (None, o["part"])]


def lab(args):
    jobs = wanted(args)
    kinds = sorted({a for _, o in jobs for a in arches(o)})
    for tool in (*(QEMU[a][0] for a in kinds), "modinfo", "/bin/busybox", "/sbin/mke2fs"):
        if shutil.which(tool) is None:
            raise Unavailable(f"{tool} is not installed "
                              f"(packaging/deps {'arm64' if args.arm64 else 'vm'})")
    os.makedirs(args.build, exist_ok=True)
    total = [0, 0, 0]
    with tempfile.TemporaryDirectory() as scratch, \
            concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
        files = {a: Files(a, args, scratch) for a in kinds}
        for outcome in pool.map(lambda j: boot(*j, files, scratch), jobs):
            total = [a + b for a, b in zip(total, judge(*outcome))]
            if args.verbose:
                print("\n".join(outcome[1]))
    return total


def main():
    ap = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    ap.add_argument("--agent", required=True)
    ap.add_argument("--build", required=True, help="where the kernel is kept")
    ap.add_argument("--arm64", help="make ARCH=arm64's build directory: guests of it run, too")
    ap.add_argument("--results")
    ap.add_argument("--only", default="", help="scripts whose name holds this")
    ap.add_argument("--part", choices=("quick", "slow"), help="only the machines of this part")
    ap.add_argument("--jobs", type=int, default=1)
    ap.add_argument("--verbose", action="store_true", help="show every console")
    args = ap.parse_args()
    try:
        total = lab(args)
    except Unavailable as e:
        print(f"SKIP vm: {e}")
        total = [0, 0, 1]
    print(f"vm: {total[0]} passed, {total[1]} failed, {total[2]} skipped")
    if args.results:
        os.makedirs(os.path.dirname(args.results), exist_ok=True)
        with open(args.results, "w", encoding="utf-8") as f:
            json.dump(dict(zip(("passed", "failed", "skipped"), total)), f)
    return 1 if total[1] else 0


if __name__ == "__main__":
    sys.exit(main())
