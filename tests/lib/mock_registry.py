"""A registry and an object store for tests, in this process; in another network namespace, too.

    r = Registry()                          r.addr: 127.0.0.1 and a free port
    lab_image.push(r, "a/b:1", [layer])     fills it
    r.login = "joe:secret"                  wants Basic
    r.may = lambda who, name: ...           wants a token of /token, for who may have the name: "",
                                            "joe:secret" or "identity X"
    r.realm = url                           names another token service than its own
    r.refusal = 429, {headers}, body        is every answer, but to /v2/
    r.gate = lambda method, path: ...       is called first; may block, or return a refusal
    r.names_digests = True                  sends Docker-Content-Digest with manifests
    s = Store(r)                            hands the same blobs out, at /store/DIGEST
    r.redirect = s.signed                   answers for .../blobs/DIGEST with a Location, a function
                                            of the digest; .../layers/DIGEST has it anyway
    r.asked, s.asked                        (method, path, Host) of each request
    Registry(certificate=d, tls12=ciphers)  d/cert.pem and d/key.pem; no TLS after 1.2
"""
import base64
import ctypes
import datetime
import hashlib
import hmac
import http.server
import json
import os
import re
import socket
import ssl
import threading
import types
import urllib.parse

CLONE_NEWNET = 0x40000000


def listen(host, port, namespace=None):
    """A socket of that namespace (netlab.Namespace) stays there, whoever uses it."""
    made = []

    def make():
        if namespace is not None:
            with open(f"/proc/{namespace.holder.pid}/ns/net", "rb") as f:
                rc = ctypes.CDLL(None, use_errno=True).setns(f.fileno(), CLONE_NEWNET)
                assert rc == 0, os.strerror(ctypes.get_errno())
        made.append(socket.create_server((host, port)))
    t = threading.Thread(target=make)
    t.start()
    t.join()
    return made[0]


class Server(http.server.ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, host, port, handler, namespace, certificate, tls12=None):
        super().__init__((host, port), handler, bind_and_activate=False)
        self.socket.close()
        self.socket = listen(host, port, namespace)
        self.server_port = self.socket.getsockname()[1]
        self.addr = f"{host}:{self.server_port}"
        self.asked = []
        if certificate is not None:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(certificate / "cert.pem", certificate / "key.pem")
            if tls12 is not None:
                tls.maximum_version = ssl.TLSVersion.TLSv1_2
                tls.set_ciphers(tls12)
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        """Who breaks off has its reason."""

    def close(self):
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *args):
        pass

    def answer(self, status, body=b"", **headers):
        self.send_response(status)
        for k, v in headers.items():
            self.send_header(k.replace("_", "-"), v)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self):
        self.server.asked.append((self.command, self.path, self.headers["Host"]))
        self.get()

    do_HEAD = do_GET


class RegistryHandler(Handler):
    def token(self, who):
        """As a token service: what it gives says who asked. The docs call both members a token."""
        body = json.dumps({"token": "", "access_token": who.encode().hex() or "00"}).encode()
        self.answer(200, body, Content_Type="application/json")

    def do_POST(self):
        self.server.asked.append((self.command, self.path, self.headers["Host"]))
        if self.path.startswith("/moved/"):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.answer(308, Location="/token")
            return
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"]))))
        assert form[b"grant_type"] == b"refresh_token" and form[b"client_id"], form
        assert form[b"scope"].startswith(b"repository:") and form[b"service"] == b"lab", form
        self.token("identity " + form[b"refresh_token"].decode())

    def bearer_may(self):
        """False: answered."""
        r = self.server
        name = re.sub("/(manifests|blobs)/.*", "", self.path)[len("/v2/"):]
        said = (self.headers["Authorization"] or "").removeprefix("Bearer ")
        if said and r.may(bytes.fromhex(said).decode().strip("\0"), name):
            return True
        self.answer(401, b'{"errors":[{"code":"X","message":"authentication required"}]}',
                    WWW_Authenticate=f'Bearer realm="{r.realm}",service="lab",'
                                     f'scope="repository:{name}:pull"')
        return False

    def get(self):
        r = self.server
        if self.path.startswith("/moved/"):
            self.answer(307, Location="../" + self.path[len("/moved/"):] + "#here")
            return
        if self.path.startswith("/token") and r.refusal is None:
            basic = (self.headers["Authorization"] or "").removeprefix("Basic ")
            self.token(base64.b64decode(basic).decode())
            return
        refusal = (r.gate and r.gate(self.command, self.path)) or r.refusal
        if refusal is not None:
            status, headers, body = refusal
            self.answer(status, body, **headers)
            return
        if r.may is not None and not self.bearer_may():
            return
        if r.login is not None:
            want = "Basic " + base64.b64encode(r.login.encode()).decode()
            if self.headers["Authorization"] != want:
                self.answer(401, WWW_Authenticate='Basic realm="lab"')
                return
        name, kind, what = self.path.rsplit("/", 2) if self.path.count("/") > 2 else ("", "", "")
        if kind in ("blobs", "layers") and what in r.blobs:
            if r.redirect is None or kind == "layers":
                self.answer(200, r.blobs[what])
            else:
                self.answer(307, Location=r.redirect(what))
        elif kind == "manifests" and (name[len("/v2/"):], what) in r.manifests:
            kind, body = r.manifests[name[len("/v2/"):], what]
            digest = {"Docker_Content_Digest": "sha256:" + hashlib.sha256(body).hexdigest()}
            self.answer(200, body, Content_Type=kind, **(digest if r.names_digests else {}))
        else:
            self.answer(404)


class Registry(Server):
    def __init__(self, host="127.0.0.1", port=0, namespace=None, certificate=None, tls12=None):
        self.blobs, self.manifests, self.redirect, self.login = {}, {}, None, None
        self.may = self.refusal = self.gate = None
        self.names_digests = False
        super().__init__(host, port, RegistryHandler, namespace, certificate, tls12)
        self.realm = f"http://{self.addr}/moved/token"

    def http(self, method, path, body=None, headers=None, timeout=None):
        """What lab_image.push() asks of a node, without a network."""
        del timeout
        what = path.rpartition("/")[2]
        if method == "GET":
            return types.SimpleNamespace(
                body=self.manifests[path[len("/v2/"):].partition("/manifests/")[0], what][1])
        if method == "POST":
            self.blobs[what.partition("digest=")[2]] = body
        elif method == "PUT":
            name = path[len("/v2/"):].partition("/manifests/")[0]
            digest = "sha256:" + hashlib.sha256(body).hexdigest()
            for at in (what, digest):
                self.manifests[name, at] = (headers["Content-Type"], body)
        return types.SimpleNamespace(status=404 if method == "HEAD" else 201, body=b"")


class StoreHandler(Handler):
    def get(self):
        path, _, query = self.path.partition("?")
        digest = urllib.parse.unquote(path.rpartition("/")[2])
        query = urllib.parse.parse_qsl(query, keep_blank_values=True)
        signature = dict(query).get("X-Amz-Signature")
        if signature is not None and signature != signature_of(
                self.command, path, [x for x in query if x[0] != "X-Amz-Signature"],
                self.headers["Host"]):
            self.answer(403, b"<Code>SignatureDoesNotMatch</Code>")
        elif digest in self.server.registry.blobs:
            self.answer(200, self.server.registry.blobs[digest])
        else:
            self.answer(404)


class Store(Server):
    def __init__(self, registry, host="127.0.0.1", port=0, namespace=None, certificate=None):
        self.registry, self.scheme = registry, "https" if certificate else "http"
        self.usual = 443 if certificate else 80
        super().__init__(host, port, StoreHandler, namespace, certificate)

    def plain(self, digest):
        return f"{self.scheme}://{self.addr}/store/{digest}"

    def signed(self, digest):
        """As every SDK signs it: without the scheme's own port."""
        host = self.addr.partition(":")[0] if self.server_port == self.usual else self.addr
        path = "/store/" + urllib.parse.quote(digest, safe="")
        now = datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")
        query = [("X-Amz-Algorithm", "AWS4-HMAC-SHA256"),
                 ("X-Amz-Credential", f"lab/{now[:8]}/us-east-1/s3/aws4_request"),
                 ("X-Amz-Date", now), ("X-Amz-Expires", "600"), ("X-Amz-SignedHeaders", "host")]
        query.append(("X-Amz-Signature", signature_of("GET", path, query, host)))
        return f"{self.scheme}://{host}{path}?{urllib.parse.urlencode(query)}"


def signature_of(method, path, query, host, secret="lab-secret"):
    """AWS signature 4 of a URL: the text of Host is a part of it."""
    said = dict(query)
    date, region, service, end = said["X-Amz-Credential"].split("/")[1:]
    text = "&".join(f"{urllib.parse.quote(k, safe='')}={urllib.parse.quote(v, safe='')}"
                    for k, v in sorted(query))
    request = f"{method}\n{path}\n{text}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD"
    key = f"AWS4{secret}".encode()
    for part in (date, region, service, end):
        key = hmac.new(key, part.encode(), hashlib.sha256).digest()
    signed = "\n".join(["AWS4-HMAC-SHA256", said["X-Amz-Date"], f"{date}/{region}/{service}/{end}",
                        hashlib.sha256(request.encode()).hexdigest()])
    return hmac.new(key, signed.encode(), hashlib.sha256).hexdigest()
