"""What the tests of rights, pools and the audit share: two nodes, an operator and two tenants."""
import contextlib
import http.client
import socket
import struct

from tenants import Caller, Cluster

IMAGE = "public/busybox:1"


@contextlib.contextmanager
def site(directory, **settings):
    with Cluster(directory, 2, **settings) as world:
        world.admin.push(directory, IMAGE)
        world.red, world.blue = world.tenant("red-"), world.tenant("blue-")
        yield world


def job(script, **more):
    return {"image": IMAGE, "command": ["sh", "-c", script], "memory": "32MiB",
            "retries": {"max": 0}, **more}


def token(world, name, *scopes, **more):
    made = world.admin.ok("POST", "/v1/tokens", {"name": name, "scopes": scopes, **more})
    return Caller(made["token"], world.nodes)


def begin(caller, method, path, headers="", length=0):
    """Sends the head of a request, and returns its socket."""
    node = caller.nodes[0]
    s = node.tls.wrap_socket(socket.create_connection((node.ip, node.port), 60),
                             server_hostname=node.ip)
    s.sendall(f"{method} {path} HTTP/1.1\r\nHost: {node.ip}\r\nContent-Length: {length}\r\n"
              f"{headers}Authorization: Bearer {caller.token}\r\n\r\n".encode())
    return s


def status_of(s):
    return int(s.recv(4096).split()[1])


def reset(s):
    s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    s.close()


@contextlib.contextmanager
def poster(caller):
    """A function that posts to a path, on one connection."""
    node = caller.nodes[0]
    connection = http.client.HTTPSConnection(node.ip, node.port, timeout=120, context=node.tls)

    def post(path, method="POST"):
        connection.request(method, path, headers={"Authorization": f"Bearer {caller.token}"})
        answer = connection.getresponse()
        answer.body = answer.read()
        return answer
    with contextlib.closing(connection):
        yield post
