"""HTTP and SMTP servers on 127.0.0.1 that record notifications."""

import asyncio
import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult, Envelope, LoginPassword

from tests.support.warren.dashboard_server import free_port

Answer = Callable[[BaseHTTPRequestHandler], None]


@dataclass
class Received:
    """A recorded HTTP request."""

    path: str
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Receiver:
    """An HTTP receiver. `answer` writes the response, which is 204 by default."""

    port: int = 0
    requests: list[Received] = field(default_factory=list)
    answer: Answer = field(default_factory=lambda: status(204))

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/alerts?token=hush"


def status(code: int, body: bytes = b"", **headers: str) -> Answer:
    """Return a handler that responds with the given status, body and headers."""

    def write(handler: BaseHTTPRequestHandler) -> None:
        handler.send_response(code)
        for name, value in {"Content-Length": str(len(body)), **headers}.items():
            handler.send_header(name, value)
        handler.end_headers()
        handler.wfile.write(body)

    return write


@contextmanager
def http_receiver(port: int = 0, tls: ssl.SSLContext | None = None) -> Iterator[Receiver]:
    """Run an HTTP receiver."""
    found = Receiver()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            found.requests.append(Received(self.path, dict(self.headers), body))
            with suppress(OSError):  # the client left
                found.answer(self)
            self.close_connection = True

        def log_message(self, *_: Any) -> None: ...

    class Server(ThreadingHTTPServer):
        daemon_threads = True

    with Server(("127.0.0.1", port), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        found.port = server.server_port
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield found
        finally:
            server.shutdown()
            thread.join()


@dataclass
class Mailbox:
    """The mail that an SMTP server accepted. `refuse` maps recipients to error responses."""

    port: int = 0
    mails: list[Envelope] = field(default_factory=list)
    refuse: dict[str, str] = field(default_factory=dict)
    # While this returns True, the reply to a stored message is delayed.
    is_scanning: Callable[[], bool] = lambda: False

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Envelope, address: str, _: Any) -> str:  # noqa: N802
        if address in self.refuse:
            return self.refuse[address]
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Envelope) -> str:  # noqa: N802
        self.mails.append(envelope)
        while self.is_scanning():  # noqa: ASYNC110 - other threads change the condition
            await asyncio.sleep(0.01)
        return "250 Taken"


@contextmanager
def mail_receiver(password: str = "hush", **options: Any) -> Iterator[Mailbox]:
    """Run an SMTP server on a free port. It accepts the user `watch` with `password`."""

    def check(_server: Any, _session: Any, _envelope: Any, _mechanism: str, data: LoginPassword) -> AuthResult:
        return AuthResult(success=(data.login, data.password) == (b"watch", password.encode()), handled=False)

    box = Mailbox()
    usual = {"hostname": "127.0.0.1", "authenticator": check, "auth_require_tls": False, "ready_timeout": 60}
    controller = Controller(box, port=free_port(), **usual, **options)
    controller.start()
    box.port = controller.port
    try:
        yield box
    finally:
        controller.stop()
