"""An OpenID Connect issuer on loopback: it serves its keys over HTTPS, and signs any claims."""
import base64
import http.server
import json
import pathlib
import ssl
import subprocess
import threading
import time

from conftest import let_in
from test_tls import Authority

CONFIGURATION = "/.well-known/openid-configuration"


def encode_part(data: bytes | dict) -> str:
    raw = data if isinstance(data, bytes) else json.dumps(data).encode()
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def run_openssl(*words: str | pathlib.Path, stdin: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *words], input=stdin, capture_output=True, check=True).stdout


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        issuer = self.server.issuer
        issuer.requests.append(self.path)
        issuer.may_answer.wait()
        body = json.dumps({"issuer": issuer.url, "jwks_uri": f"{issuer.url}/keys"}
                          if self.path == CONFIGURATION else
                          {"keys": [issuer.describe_key(kid) for kid in issuer.published]}).encode()
        # As kube-apiserver does, which has its keys only as application/jwk-set+json.
        is_acceptable = self.path == CONFIGURATION or self.headers["Accept"] != "application/json"
        self.send_response(issuer.status if is_acceptable else 406)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Issuer:
    def __init__(self, path: pathlib.Path) -> None:
        self.path = path / "issuer"
        self.path.mkdir()
        self.authority = Authority(self.path)
        self.ca_file = self.path / "authority.pem"
        self.ca_file.write_bytes((self.authority.dir / "ca.pem").read_bytes())
        let_in(self.path)
        self.published, self.status = ["first"], 200
        self.requests: list[str] = []
        self.may_answer = threading.Event()
        self.may_answer.set()
        self.find_key("first")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*self.authority.issue("issuer", "127.0.0.1"))
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        self.server.issuer = self
        self.url = f"https://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()

    def find_key(self, kid: str) -> pathlib.Path:
        path = self.path / f"{kid}.signing"
        if not path.exists():
            run_openssl("genpkey", "-algorithm", "ed25519", "-out", path)
        return path

    def describe_key(self, kid: str) -> dict[str, str]:
        der = run_openssl("pkey", "-in", self.find_key(kid), "-pubout", "-outform", "DER")
        return {"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": encode_part(der[-32:])}

    def sign(self, kid: str = "first", key: str = "", **claims: object) -> str:
        claims = {"iss": self.url, "aud": "agent", "sub": "user-1", "email": "ann@example.test",
                  "exp": int(time.time()) + 3600, **claims}
        text = f"{encode_part({'alg': 'EdDSA', 'kid': kid})}.{encode_part(claims)}"
        (self.path / "text").write_text(text)
        signature = run_openssl("pkeyutl", "-sign", "-rawin", "-inkey", self.find_key(key or kid),
                                "-in", self.path / "text")
        return f"{text}.{encode_part(signature)}"

    def list_settings(self) -> dict[str, str]:
        return {
            "issuers.company": f"{self.url}, audience=agent, name=email, ca_file={self.ca_file}",
            "logins.admins": "company, claim:groups=platform, scopes=admin",
            "logins.developers":
                "company, claim:groups=developers, scopes=read submit apply push secrets",
            "logins.shop": "company, claim:groups=shop, scopes=read submit apply, tenant=shop-"}

    def close(self) -> None:
        self.may_answer.set()
        self.server.shutdown()
        self.server.server_close()
