"""A TCP port forwarder on loopback, which imitates Docker's port mapping or a load balancer."""

import select
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit


class PortForward(socketserver.ThreadingTCPServer):
    """Forwards each new connection to the port of `target`, a URL on this machine that a test may change."""

    daemon_threads = True

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), _Relay)
        self.target = target
        self.url = f"amqp://127.0.0.1:{self.server_address[1]}"
        self.clients: list[socket.socket] = []

    def connect_upstream(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", urlsplit(self.target).port))

    def inspect(self, data: bytes) -> None:
        """Called with the bytes that clients send."""

    def switch_to(self, target: str) -> None:
        """Change the target, and close the open connections."""
        self.target = target
        while self.clients:
            with suppress(OSError):  # already closed
                self.clients.pop().shutdown(socket.SHUT_RDWR)


class _Relay(socketserver.BaseRequestHandler):
    server: PortForward

    def handle(self) -> None:
        self.server.clients.append(self.request)
        with suppress(ConnectionError), self.server.connect_upstream() as upstream:
            other = {self.request: upstream, upstream: self.request}
            for end in other:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for end in select.select(list(other), [], [])[0]:
                    if not (data := end.recv(65536)):
                        return
                    if end is self.request:
                        self.server.inspect(data)
                    other[end].sendall(data)


@contextmanager
def port_forward(target: str) -> Iterator[PortForward]:
    with PortForward(target) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
