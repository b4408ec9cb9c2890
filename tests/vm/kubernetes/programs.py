"""Finds or fetches the programs of the lab's Kubernetes. Nothing is installed on this machine."""
import os
import pathlib
import shutil
import subprocess
import tempfile

import lab

CONDA_PACKAGES = ["kubernetes-server=1.34", "kubernetes-node=1.34", "kubernetes-client=1.34",
                  "coredns"]
DEBIAN_PACKAGES = ["containerd", "runc", "etcd-server", "containernetworking-plugins"]
KUBERNETES = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kubectl",
              "coredns"]
INSTALLED = ["qemu-system-x86_64", "modinfo", "/bin/busybox", "/sbin/mke2fs", "ip", "openssl",
             "unshare"]


def list_missing(folder):
    return ", ".join(name for name in KUBERNETES if not (folder / name).exists())


def find_kubernetes(build, given):
    """Returns the folder that has the programs of KUBERNETES."""
    folder = given or build / "conda/bin"
    missing = list_missing(folder)
    if missing and given:
        raise SystemExit(f"KUBERNETES_BIN: {given} lacks {missing}")
    if missing and shutil.which("micromamba") is None:
        raise lab.Unavailable("install micromamba, or set KUBERNETES_BIN to a folder with "
                              + missing)
    if missing:
        lab.run("micromamba", "create", "--yes", "--prefix", folder.parent, "--override-channels",
                "--channel", "conda-forge", *CONDA_PACKAGES)
    return folder


def unpack_debian(tree):
    with tempfile.TemporaryDirectory(dir=tree.parent) as tmp:
        lab.run("apt-get", "-q", "-o", "APT::Sandbox::User=root", "download", *DEBIAN_PACKAGES,
                cwd=tmp)
        for package in list(pathlib.Path(tmp).glob("*.deb")):
            lab.run("dpkg-deb", "-x", package, f"{tmp}/tree")
        os.rename(f"{tmp}/tree", tree)


class Programs:
    """Raises lab.Unavailable if a program cannot be had. Fetches only what `build` lacks."""

    def __init__(self, build, kubernetes_bin):
        for tool in INSTALLED:
            if shutil.which(tool) is None:
                raise lab.Unavailable(f"{tool} is not installed (packaging/deps vm)")
        build.mkdir(parents=True, exist_ok=True)
        self.debian = build / "containerd"
        try:
            self.kubernetes = find_kubernetes(build, kubernetes_bin)
            if not self.debian.exists():
                unpack_debian(self.debian)
        except subprocess.CalledProcessError as e:
            raise lab.Unavailable(f"{e.cmd[0]} failed: {e.stderr[-300:]}") from e
        self.kernel_tree = lab.kernel_tree(str(build), "amd64")
        self.kernel = max(pathlib.Path(self.kernel_tree).glob("boot/vmlinuz-*-cloud-amd64"))
