"""A relay that puts a node at a distance, and counts a client's round trips without a clock.

The relay holds back all that the node sends, until the client sleeps and nothing has moved for a
while. Then it delivers that at once, which is one round trip. A new connection needs one for TCP's
handshake."""
import pathlib
import select
import socket
import subprocess
import tempfile
import time

QUIET_S = 0.06
LONG_POLL_S = 1  # a node that has not answered by then is waiting for something


def is_asleep(pid):
    tasks = pathlib.Path(f"/proc/{pid}/task").glob("*/stat")
    try:
        return all(stat.read_text().rpartition(") ")[2][0] == "S" for stat in tasks)
    except OSError:
        return False


class Link:
    def __init__(self, client, address):
        self.client, self.node = client, socket.create_connection(address)
        for end in self.client, self.node:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.is_new, self.is_asking, self.held = True, False, []

    def deliver(self):
        """Returns False if the link has ended."""
        held, self.held, self.is_new = self.held, [], False
        try:
            self.client.sendall(b"".join(held))
        except OSError:
            return False
        return b"" not in held


class Relay:
    def __init__(self, node):
        self.address = node.ip, node.port
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        self.addr = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.links = []
        self.trips = self.connections = self.bytes = 0

    def drop(self, link):
        self.links.remove(link)
        link.client.close()
        link.node.close()

    def move(self):
        """Returns whether anything has arrived."""
        ends = {link.client: link for link in self.links if not link.is_new}
        ends.update({link.node: link for link in self.links if b"" not in link.held})
        ready = select.select([self.listener, *ends], [], [], 0.01)[0]
        for end in ready:
            link = ends.get(end)
            if link is None:
                self.links.append(Link(self.listener.accept()[0], self.address))
                self.connections += 1
            elif link in self.links:
                self.receive(link, end)
        return bool(ready)

    def receive(self, link, end):
        try:
            data = end.recv(1 << 20)
        except ConnectionError:
            data = b""
        self.bytes += len(data)
        link.is_asking = end is link.client
        if end is link.node:
            link.held.append(data)
        elif data:
            link.node.sendall(data)
        else:
            self.drop(link)

    def run(self, line, env, stdin=b""):
        """Returns the client's CompletedProcess. Its counts are in this object."""
        self.trips = self.connections = self.bytes = 0
        with (tempfile.TemporaryFile() as given, tempfile.TemporaryFile() as out,
              tempfile.TemporaryFile() as err):
            given.write(stdin)
            given.seek(0)
            p = subprocess.Popen(line, stdin=given if stdin else subprocess.DEVNULL, stdout=out,
                                 stderr=err, env={**env, "AGENT_ADDR": self.addr})
            moved = time.monotonic()
            while p.poll() is None:
                if self.move() or not is_asleep(p.pid):
                    moved = time.monotonic()
                quiet_s = LONG_POLL_S if any(link.is_asking for link in self.links) else QUIET_S
                due = [link for link in self.links if link.is_new or link.held]
                if due and time.monotonic() - moved > quiet_s:
                    self.trips += 1
                    for link in due:
                        if not link.deliver():
                            self.drop(link)
            for link in list(self.links):
                self.drop(link)
            out.seek(0)
            err.seek(0)
            return subprocess.CompletedProcess(line, p.returncode, out.read(), err.read())
