"""Finds the nodes' addresses, the CA file and the token, in the order of the `agent` command.
Sources are never mixed, because a token is meant only for the nodes that are named with it."""
import contextlib
import os
import pathlib
import re
import shlex
import sys
import urllib.parse
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from ._dev import read_dev_file
from ._errors import LoginError

VARIABLES = ("AGENT_ADDR", "AGENT_CA", "AGENT_TOKEN")
DEFAULT_PORT = 7575


class Address(NamedTuple):
    host: str
    port: int
    tls: bool

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https' if self.tls else 'http'}://{host}:{self.port}"


@dataclass
class Login:
    addresses: str = ""  # separated by commas
    ca: str = ""
    token: str = field(default="", repr=False)
    pin: str = ""
    token_file: str = ""
    members: str = ""  # further addresses, which the `agent` command has saved
    dev_file: pathlib.Path | None = None  # set for the node of `agent dev`

    def has_ended(self) -> bool:
        """Is this the node of an `agent dev` that has ended? Anybody may then have its port."""
        try:
            return bool(self.dev_file and
                        read_dev_file(self.dev_file).get("AGENT_TOKEN") != self.token)
        except LoginError:
            return True

    def list_addresses(self) -> list[Address]:
        found = [parse_address(text.strip(), bool(self.ca or self.pin) or "https://" in
                               self.addresses)
                 for text in (self.addresses or "127.0.0.1").split(",")]
        if self.pin and not all(address.tls for address in found):
            raise LoginError("a pin needs TLS: leave http:// out of the address")
        return found

    def list_members(self) -> list[Address]:
        return [parse_address(text, True) for text in self.members.split(",") if text and self.ca]

    def build_headers(self) -> dict[str, str]:
        if self.token_file:
            try:
                with open(self.token_file, encoding="utf-8-sig") as file:
                    self.token = file.readline()
            except (OSError, ValueError) as error:
                raise LoginError(f"cannot read the token file: {error}") from None
        if re.fullmatch(r"(?!agt_)[\w-]+\.[\w-]+\.[\w-]+", self.token.strip(), re.ASCII):  # a JWT
            return {"Authorization": f"Bearer {self.token.strip()}"}
        token = self.token.strip().partition(".")[0]  # a join token ends with a pin
        if token and not re.fullmatch(r"agt_[!-~]+", token):
            raise LoginError("the token is not valid: a token begins with agt_")
        return {"Authorization": f"Bearer {token}"} if token else {}


def parse_address(text: str, tls: bool) -> Address:
    """`tls` counts only for an address without a scheme."""
    try:
        url = urllib.parse.urlsplit(text if "://" in text else f"//{text}")
        if url.scheme in ("", "http", "https") and url.hostname and url.path in ("", "/") \
                and not re.search(r"[@?#\s]", text):
            return Address(url.hostname, url.port or DEFAULT_PORT,
                           url.scheme == "https" if url.scheme else tls)
    except ValueError:
        pass
    raise LoginError(f"the address {text!r} is not of the form [https://]HOST[:PORT]")


def read_variables(values: Mapping[str, str]) -> Login:
    addresses, ca, token = (values.get(name, "") for name in VARIABLES)
    return Login(addresses, ca, token)


def read_env_file(folder: pathlib.Path) -> Login:
    """The file `env` has assignments in the shell's syntax. Errors must not quote the token."""
    path = folder / "env"
    try:
        words = shlex.shlex(path.read_text("utf-8-sig"), posix=True)
        words.whitespace_split, words.escape = True, ""  # a path of Windows has backslashes
        values = dict(word.partition("=")[::2] for word in words if word != "export")
    except (OSError, ValueError) as error:
        raise LoginError(f"cannot read the saved login {path}: {error}") from None
    if not values.keys() <= set(VARIABLES):
        raise LoginError(f"{path} may set only {', '.join(VARIABLES)}")
    login = read_variables(values)
    login.ca = login.ca and str(folder / login.ca)
    with contextlib.suppress(OSError):
        login.members = (folder / "members").read_text("ascii").strip()
    return login


def find_login(context: str | None, may_use_dev: bool = True) -> Login:
    if not context and any(map(os.environ.get, VARIABLES)):
        return read_variables(os.environ)
    top = pathlib.Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"),
                       "agent")
    context = context or os.environ.get("AGENT_CONTEXT")
    may_use_dev = may_use_dev and not context and sys.platform == "linux"
    if not context and (top / "context").exists():
        context = (top / "context").read_text("utf-8-sig").strip()
    if may_use_dev and (values := read_dev_file(top / "dev.env")):
        if context or (top / "env").exists():
            print("agentjobs: using the node of 'agent dev', not the saved login", file=sys.stderr)
        return Login(values["AGENT_ADDR"], token=values["AGENT_TOKEN"], dev_file=top / "dev.env")
    if context:
        return read_env_file(top / "contexts" / context)
    return read_env_file(top) if (top / "env").exists() else Login()
