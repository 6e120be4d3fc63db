"""A server that counts requests, for the tests of effects that must happen once."""

import contextlib
import threading
from collections import Counter, defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MEETING_S = 30


class CountingServer(ThreadingHTTPServer):
    """Takes a POST of an item to `/`, and keeps a number at `/counter`. Those to `/meet/N` wait for N of them.

    Attributes:
        posts: how often each item has arrived.
        senders: the items from each address.
        has_met: no request has waited in vain.
    """

    daemon_threads, request_queue_size = True, 128

    def __init__(self, address, port=0):
        super().__init__((address, port), _Handler)
        self.url = "http://{}:{}".format(*self.server_address)
        self.changed = threading.Condition()
        self.reset()

    def reset(self):
        self.posts, self.senders, self.counter, self.has_met = Counter(), defaultdict(list), 0, True

    def await_posts(self, count):
        with self.changed:
            return self.changed.wait_for(lambda: self.posts.total() >= count, MEETING_S)

    def handle_error(self, request, client_address):
        """Some tests cut connections."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_GET(self):
        self._answer(str(self.server.counter).encode())

    def do_POST(self):
        server, body = self.server, self.rfile.read(int(self.headers["Content-Length"])).decode()
        with server.changed:
            if self.path == "/counter":
                server.counter = int(body)
            else:
                server.posts[body] += 1
                server.senders[self.client_address[0]].append(body)
                server.changed.notify_all()
        if self.path.startswith("/meet/") and not server.await_posts(int(self.path.rpartition("/")[2])):
            server.has_met = False
        self._answer(b"")

    def _answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serve_counts(device=None, address="", port=0):
    """Serve in the namespace of a device, or else on this machine's loopback."""
    with device.host.entered() if device else contextlib.nullcontext():
        server = CountingServer(address or (device.host.address if device else "127.0.0.1"), port)
    with server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
