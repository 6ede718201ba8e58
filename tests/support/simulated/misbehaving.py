"""A loopback server that sends slow, huge, truncated or gzip-bomb responses, or none at all.

A behavior is a function that receives the connection and the request. The connection is closed when it returns.
"""

import gzip
import json
import socket
import ssl
import threading
import time
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any


@dataclass
class Request:
    """A received request's path (with the query string) and raw header block."""

    path: str
    head: str


@dataclass
class ServerConnection:
    """One client connection to the server. It counts the bytes that it sends."""

    server: MisbehavingServer
    sock: socket.socket

    def send(self, data: bytes) -> bool:
        """Send data, and return False if the client has disconnected or the server is closing."""
        if self.server.closing.is_set():
            return False
        try:
            self.sock.sendall(data)
        except OSError:
            return False
        with self.server.lock:
            self.server.sent += len(data)
        return True

    def wait(self, seconds: float = 60) -> None:
        """Do nothing until the client hangs up or the server closes."""
        self.sock.settimeout(0.05)
        end = time.monotonic() + seconds
        while time.monotonic() < end and not self.server.closing.is_set():
            try:
                if not self.sock.recv(4096):
                    return
            except TimeoutError:
                continue
            except OSError:
                return


type Behaviour = Callable[[ServerConnection, Request], object]


@dataclass
class MisbehavingServer:
    """The server's URL (without a trailing slash), its received requests and the total bytes sent."""

    url: str
    port: int
    requests: list[Request] = field(default_factory=list)
    sent: int = 0
    closing: threading.Event = field(default_factory=threading.Event)
    lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def paths(self) -> list[str]:
        """The requested paths."""
        return [request.path for request in self.requests]


@contextmanager
def misbehaving_server(
    behaviour: Behaviour, *, tls: ssl.SSLContext | None = None, hears: bytes = b"\r\n\r\n"
) -> Iterator[MisbehavingServer]:
    """Serve on a free port inside the block.

    A request ends at the delimiter `hears`, or at its first bytes if `hears` is empty.
    """
    listener = socket.create_server(("127.0.0.1", 0))
    listener.settimeout(0.05)
    port = listener.getsockname()[1]
    server = MisbehavingServer(f"{'https' if tls else 'http'}://127.0.0.1:{port}", port)
    threads: list[threading.Thread] = []

    def accept_connections() -> None:
        while not server.closing.is_set():
            with suppress(TimeoutError):
                sock, _ = listener.accept()
                thread = threading.Thread(
                    target=_serve_connection, args=(server, sock, behaviour, tls, hears), daemon=True
                )
                threads.append(thread)
                thread.start()

    accepting = threading.Thread(target=accept_connections, daemon=True)
    accepting.start()
    try:
        yield server
    finally:
        server.closing.set()
        accepting.join()
        listener.close()
        for thread in threads:
            thread.join(10)


def _serve_connection(
    server: MisbehavingServer, sock: socket.socket, behaviour: Behaviour, tls: ssl.SSLContext | None, hears: bytes
) -> None:
    sock.settimeout(5)
    with sock:
        try:
            secure = tls.wrap_socket(sock, server_side=True) if tls else sock
        except OSError:
            return  # the client rejected the TLS handshake
        with secure:
            head = _read_request_head(secure, hears)
            if head is None:
                return
            request = Request(head.split(" ", 2)[1] if head.count(" ") > 1 else "", head)
            with server.lock:
                server.requests.append(request)
            behaviour(ServerConnection(server, secure), request)


def _read_request_head(sock: socket.socket, hears: bytes) -> str | None:
    data = b""
    while not data or hears not in data:
        try:
            more = sock.recv(65536)
        except OSError:
            return None
        if not more:
            return None
        data += more
    return data.decode("latin-1")


# --- behaviors


def build_response_head(
    status: int = 200, content_type: str = "application/json", length: int | None = None, **headers: str
) -> bytes:
    """Return a response's status line and headers."""
    lines = [f"HTTP/1.1 {status} Whatever", f"Content-Type: {content_type}", "Connection: close"]
    lines += [f"Content-Length: {length}"] if length is not None else []
    lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


def respond_with(body: Any, status: int = 200, content_type: str = "application/json", **headers: str) -> Behaviour:
    """Respond with a body. Bytes and text are sent unchanged, and anything else as JSON."""
    data = body if isinstance(body, bytes) else body.encode() if isinstance(body, str) else json.dumps(body).encode()
    return lambda talk, _: talk.send(build_response_head(status, content_type, len(data), **headers) + data)


def route_by_path(behaviours: dict[str, Behaviour], otherwise: Behaviour | None = None) -> Behaviour:
    """Choose a behavior by path, ignoring the query. Other paths get `otherwise`, or a 404."""
    missing = otherwise or respond_with({"error": "Object Not Found", "reason": "Not Found"}, 404)

    def dispatch_request(talk: ServerConnection, request: Request) -> None:
        behaviours.get(request.path.partition("?")[0], missing)(talk, request)

    return dispatch_request


def never_respond(talk: ServerConnection, _: Request) -> None:
    talk.wait()


def drip_body(talk: ServerConnection, _: Request) -> None:
    """Send an endless response body, at 20 bytes per second."""
    talk.send(build_response_head())
    while talk.send(b" "):
        time.sleep(0.05)


def drip_headers(talk: ServerConnection, _: Request) -> None:
    """Send very long response headers, at 20 bytes per second."""
    for byte in b"HTTP/1.1 200 OK\r\n" + b"X-Long: " + b"x" * 100_000:
        if not talk.send(bytes([byte])):
            return
        time.sleep(0.05)


def flood_with_length(size: int) -> Behaviour:
    """Send a body of `size` bytes with a Content-Length header, until the client disconnects."""
    return lambda talk, _: _send_flood(talk, build_response_head(length=size), size)


def flood_without_length(size: int, status: int = 200, **headers: str) -> Behaviour:
    """Send a body of `size` bytes without a Content-Length header."""
    return lambda talk, _: _send_flood(talk, build_response_head(status, **headers), size)


def _send_flood(talk: ServerConnection, first: bytes, size: int) -> None:
    chunk = b" " * 65536
    left = size
    alive = talk.send(first)
    while alive and left > 0:
        alive = talk.send(chunk[:left])
        left -= len(chunk)


def gzip_bomb(size: int, status: int = 200, **headers: str) -> Behaviour:
    """Send a small gzip body that expands to `size` bytes. Its checksum is wrong, but is never reached."""
    packer = zlib.compressobj(9, zlib.DEFLATED, 31)
    # After a full flush, each megabyte of zeros compresses to the same bytes.
    first, again = (packer.compress(bytes(1 << 20)) + packer.flush(zlib.Z_FULL_FLUSH) for _ in range(2))
    packed = first + again * ((size >> 20) - 1) + packer.flush()
    return respond_with(packed, status, Content_Encoding="gzip", **headers)


def respond_with_gzip(body: bytes, **headers: str) -> Behaviour:
    return respond_with(gzip.compress(body), Content_Encoding="gzip", **headers)


def respond_truncated(body: bytes, announced: int, **headers: str) -> Behaviour:
    """Send fewer bytes than the Content-Length announces, and close the connection."""
    return lambda talk, _: talk.send(build_response_head(length=announced, **headers) + body)


def respond_raw(data: bytes) -> Behaviour:
    """Send arbitrary bytes and close the connection."""
    return lambda talk, _: talk.send(data)


def reset_connection(talk: ServerConnection, _: Request) -> None:
    """Close the connection with a TCP reset, without responding."""
    talk.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\x00\x00\x00\x00\x00\x00\x00")
