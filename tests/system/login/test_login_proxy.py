"""The dashboard in Chromium behind nginx and oauth2-proxy, with oidc-provider as the issuer. The
three configurations are those of packaging/manual/login.md, with other addresses and files."""
import contextlib
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

import npm_packages
import patience
from conftest import AGENT, IMAGE, TOP, Node, free_port, let_in, wait_until
from test_tls import Authority

HERE = pathlib.Path(__file__).parent
MANUAL = (TOP / "packaging/manual/login.md").read_text()
pytestmark = [pytest.mark.skipif(not shutil.which(name), reason=f"{name} is not on the PATH")
              for name in ("chromium", "nginx", "oauth2-proxy")]


def is_listening(port: int) -> bool:
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


class Company:
    def __init__(self, path: pathlib.Path, prefix: str, stack: contextlib.ExitStack) -> None:
        self.path, self.stack = let_in(path), stack
        self.ports = {name: free_port() for name in ("issuer", "proxy", "nginx", "other")}
        self.origin = f"https://jobs.example.test:{self.ports['nginx']}"
        self.node = stack.enter_context(contextlib.closing(Node()))
        self.cert, self.key = Authority(path).issue("company", "127.0.0.1")
        self.ca_file = shutil.copy(path / "ca/ca.pem", path / "company-ca.pem")
        os.chmod(self.ca_file, 0o644)
        self.env = {"PATH": os.environ["PATH"], "HOME": str(path),
                    "SSL_CERT_FILE": str(self.ca_file)}
        self.changes = {
            "https://login.example.com": f"https://127.0.0.1:{self.ports['issuer']}",
            "https://jobs.example.com": self.origin, "jobs.example.com": "jobs.example.test",
            "127.0.0.1:4180": f"127.0.0.1:{self.ports['proxy']}", "10.0.0.1:7575": self.node.addr,
            "listen 443": f"listen 127.0.0.1:{self.ports['nginx']}", "/agent/": prefix,
            "COOKIE_SECRET": os.urandom(16).hex(), "/etc/nginx/jobs.pem": str(self.cert),
            "/etc/nginx/jobs.key": str(self.key),
            "/etc/nginx/agent-ca.pem": f"{path}/.config/agent/contexts/cluster/ca.pem"}

    def read_block(self, language: str) -> str:
        text = MANUAL.split(f"```{language}\n")[1].split("```")[0]
        return re.sub("|".join(map(re.escape, self.changes)), lambda m: self.changes[m[0]], text)

    def start_server(self, name: str, *command: object) -> None:
        process = self.stack.enter_context(subprocess.Popen(list(map(str, command)), env=self.env))
        self.stack.callback(process.terminate)
        wait_until(f"{name} listens",
                   lambda: process.poll() is not None or is_listening(self.ports[name]), 90)
        assert process.poll() is None, name

    def run_agent(self, *words: object, stdin: bytes = b"") -> bytes:
        return subprocess.run([AGENT, *map(str, words)], input=stdin, env=self.env, check=True,
                              stdout=subprocess.PIPE).stdout

    def start_node(self) -> None:
        config = self.node.dir / "etc/agent/agent.conf"
        self.run_agent("init", "--config", config, "--http.names=jobs.example.test",
                       *(f"--{key}={value}" for key, value in self.node.settings.items()))
        (config.parent / "conf.d/login.conf").write_text(self.read_block("ini"))
        with open(self.node.log_path, "ab") as log:
            self.node.process = patience.Process([AGENT, "serve", "--config", config], stdout=log,
                                                 stderr=log, env=self.env)
        wait_until("the node has the keys", lambda: "are fetched" in self.node.log(), 60)

    def start_proxies(self) -> None:
        (self.path / "proxy.toml").write_text(self.read_block("toml"))
        self.start_server("proxy", "oauth2-proxy", "--config", self.path / "proxy.toml")
        folders = "".join(f"{kind}_temp_path {self.path}/{kind};"
                          for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (self.path / "nginx.conf").write_text(f"""
            daemon off; pid {self.path}/nginx.pid; error_log stderr; events {{}}
            http {{
                access_log off; {folders}
                {self.read_block("nginx")}
                server {{
                    listen 127.0.0.1:{self.ports["other"]} ssl;
                    ssl_certificate {self.cert}; ssl_certificate_key {self.key};
                    large_client_header_buffers 4 32k;
                    default_type text/html; return 200 "<h1>Another page</h1>";
                }}
            }}""")
        self.start_server("nginx", "nginx", "-e", "stderr", "-p", self.path, "-c", "nginx.conf")


@pytest.fixture
def company(tmp_path: pathlib.Path, prefix: str, image_tar: pathlib.Path) -> Iterator[Company]:
    try:
        modules = npm_packages.node_modules(HERE / "package.json")
    except npm_packages.Unavailable as e:
        pytest.skip(str(e))
    with contextlib.ExitStack() as stack:
        c = Company(tmp_path, prefix, stack)
        c.start_server("issuer", "node", HERE / "provider.mjs", modules, c.ports["issuer"], c.cert,
                       c.key, f"{c.origin}/oauth2/callback")
        c.start_node()
        c.start_proxies()
        c.run_agent("push", image_tar)
        yield c


@pytest.mark.parametrize("prefix", ["/agent/", "/"])
def test_people_log_in_and_other_pages_cannot_act(
        company: Company, prefix: str, node_modules: pathlib.Path) -> None:
    hook = {"triggers": {"hooks": [{"name": "in", "verify": "none"}]},
            "trigger_options": {"hook/in": {"format": "function_url", "methods": ["GET"]}}}
    for job in ({"name": "report", "command": ["echo", "hello from the job"]},
                {"name": "mirror", "command": ["cat"], **hook}):
        company.run_agent("apply", "-f", "-", stdin=json.dumps({"image": IMAGE, **job}).encode())
    subprocess.run([sys.executable, TOP / "tests/lib/steady_network.py", "node", HERE / "visit.mjs",
                    node_modules, shutil.which("chromium"), company.origin + prefix,
                    f"https://other.example.test:{company.ports['other']}/"], check=True)
    records = json.loads(company.run_agent("audit", "/jobs/report", "-o", "json"))["records"]
    assert sorted((r["method"], r["status"], r["token"], r.get("subject")) for r in records
                  if not r["token"].startswith("root")) == [
        ("GET", 403, "", None),
        ("POST", 202, "company:developers@example.test", "developers"),
        ("POST", 403, "", None)]
