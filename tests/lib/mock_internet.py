"""A new machine whose whole internet is a mock of Docker Hub and of PyPI, under their real names.

The machine is a network namespace that forwards nothing. Its only link leads to the namespace of
the mocks, so no packet leaves. The Hub has python:3, made of this machine's Python and pip. PyPI
has the package `fast`, whose fast.answer() returns its version, 1 or 2, and a stand-in for the
tutorial's `tabulate`.

    net = Internet()        Node(net) runs on the machine, and so does the command net.enter(...)
    net.hub, net.index      mock_registry servers; .asked lists their requests
    net.close()

As a program, for root, it runs a command on the machine and exits with its status:

    /usr/bin/python3 tests/lib/mock_internet.py [--root DIR] COMMAND...

The command has a mount namespace in which /etc/resolv.conf and the bundle of certificate
authorities are replaced. With --root, those below DIR are, for a command that changes its root to
DIR. Install ca-certificates there beforehand.
"""
import pathlib
import shutil
import subprocess
import sys
import tempfile

import lab_image
import mock_registry
import netlab
import package_index

HUB, INDEX = "203.0.113.10", "203.0.113.11"
NAMES = {"registry-1.docker.io": HUB, "auth.docker.io": HUB, "pypi.org": INDEX,
         "files.pythonhosted.org": INDEX, "npm.test": INDEX}
BUNDLE = "etc/ssl/certs/ca-certificates.crt"
TABULATE = r"def tabulate(rows, tablefmt): return '\n'.join(f'{a:4}  {b}' for a, b in rows)"
MOUNT_AND_RUN = f"""mount --bind "$1/resolv.conf" "$2/etc/resolv.conf"
mount --bind "$1/cert.pem" "$2/{BUNDLE}"
shift 2
unset SSL_CERT_FILE http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
exec "$@"
"""


class IndexHandler(mock_registry.Handler):
    def get(self) -> None:
        body = self.server.files.get(self.path, b"")
        kind = "text/html" if self.path.endswith("/") else "application/octet-stream"
        self.answer(200 if body else 404, body, Content_Type=kind)


class Internet:
    def __init__(self, root: str = "/") -> None:
        self.root = root
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="mock-internet-"))
        (self.dir / "resolv.conf").write_text(f"nameserver {netlab.WORLD4}\n")
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
             "-nodes", "-subj", "/CN=mock", "-keyout", "key.pem", "-out", "cert.pem", "-addext",
             "basicConstraints=CA:FALSE", "-addext",  # uv refuses an authority as a server
             "subjectAltName=" + ",".join(f"DNS:{name}" for name in NAMES)],
            cwd=self.dir, check=True, capture_output=True)
        self.lab = netlab.Lab(forward=False)
        self.lab.address(f"{HUB}/32", f"{INDEX}/32")
        self.lab.world.dns(netlab.WORLD4, **NAMES)
        self.hub = mock_registry.Registry(HUB, 443, self.lab.world, self.dir)
        self.hub.realm, self.hub.names_digests = "https://auth.docker.io/token", True
        self.hub.may = lambda who, name: True
        self.index = mock_registry.Server(INDEX, 443, IndexHandler, self.lab.world, self.dir)
        self.index.files = {}
        self.add_wheels("fast", dict(package_index.make_wheel("fast", v) for v in (1, 2)))
        self.add_wheels("tabulate", dict([package_index.make_wheel("tabulate", 1, TABULATE)]))
        self.add_python()

    def add_wheels(self, package: str, wheels: dict[str, bytes]) -> None:
        self.index.files |= {f"/{name}": data for name, data in wheels.items()}
        self.index.files[f"/simple/{package}/"] = "".join(
            f'<a href="/{name}">{name}</a>' for name in wheels).encode()

    def add_python(self) -> None:
        own = lab_image.layer(
            lab_image.entry("file", BUNDLE, (self.dir / "cert.pem").read_bytes()),
            lab_image.entry("file", "usr/local/bin/python",
                            b'#!/bin/sh\nexec python3 "$@"\n', 0o755))
        layers = [lab_image.base_layer(), package_index.pack_python(), own]
        lab_image.push(self.hub, "library/python:3", layers, blobs=layers, config={
            "Cmd": ["python3"],
            "Env": ["PATH=/usr/local/bin:/usr/bin:/bin", f"SSL_CERT_FILE=/{BUNDLE}"]})

    def add_node(self, name: str, archives: list[bytes]) -> None:
        """Gives the Hub a base image whose npm finds these packages."""
        self.index.files |= package_index.list_npm_files("https://npm.test", archives)
        layers = [*package_index.pack_node(), lab_image.layer(
            lab_image.entry("file", BUNDLE, (self.dir / "cert.pem").read_bytes()))]
        lab_image.push(self.hub, f"library/{name}", layers, blobs=layers, config={"Env": [
            "PATH=/bin", f"NODE_EXTRA_CA_CERTS=/{BUNDLE}", "npm_config_registry=https://npm.test"]})

    def enter(self, *argv: object) -> list[str]:
        return self.lab.node.enter("unshare", "--mount", "sh", "-ec", MOUNT_AND_RUN, "sh",
                                   self.dir, self.root, *argv)

    def close(self) -> None:
        self.hub.close()
        self.index.close()
        self.lab.close()
        shutil.rmtree(self.dir)


def main(args: list[str]) -> int:
    root, command = (args[1], args[2:]) if args[1:] and args[0] == "--root" else ("/", args)
    if not command or command[0].startswith("-"):
        sys.exit(__doc__)
    net = Internet(root)
    try:
        return subprocess.run(net.enter(*command), check=False).returncode
    finally:
        net.close()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
