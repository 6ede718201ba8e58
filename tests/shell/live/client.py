"""A test client for the live update protocol."""

import json
from dataclasses import dataclass, field
from typing import Any

from asgiref.sync import sync_to_async
from asgiref.testing import ApplicationCommunicator
from django.test import Client

from dashboard.accounts.models import User
from dashboard.asgi import application
from tests.support.waiting import scale_timeout


def make_session_client(user: User) -> Client:
    """Return a test client that is signed in as the user."""
    browser = Client()
    browser.force_login(user, backend="django.contrib.auth.backends.ModelBackend")
    return browser


class Socket:
    """One open socket at /ws/live."""

    def __init__(
        self, session: str | None, *, zone: str = "", origin: str = "http://localhost", path: str = "/ws/live"
    ) -> None:
        cookies = "; ".join(filter(None, (session and f"sessionid={session}", zone and f"tz={zone}")))
        headers = [(b"origin", origin.encode()), (b"cookie", cookies.encode())]
        scope = {"type": "websocket", "path": path, "query_string": b"", "headers": headers, "subprotocols": []}
        self.communicator = ApplicationCommunicator(application, scope)

    async def handshake(self) -> str:
        """Request a connection and return the type of the response event."""
        await self.communicator.send_input({"type": "websocket.connect"})
        return str((await self.communicator.receive_output(timeout=scale_timeout(20)))["type"])

    async def open(self) -> Socket:
        """Connect and assert that the server accepts."""
        assert await self.handshake() == "websocket.accept"
        return self

    async def send_json(self, **message: Any) -> None:
        await self.send_raw(text=json.dumps(message))

    async def send_raw(self, **content: str | bytes) -> None:
        """Send text or bytes without encoding them."""
        await self.communicator.send_input({"type": "websocket.receive", **content})

    async def subscribe(self, topic: str, params: dict[str, Any] | None = None, sub: str = "page") -> None:
        await self.send_json(op="subscribe", sub=sub, topic=topic, params=params or {})

    async def receive_frame(self, *, ack: bool = True) -> dict[str, Any]:
        """Return the next frame, and acknowledge it if `ack` is true."""
        event = await self.communicator.receive_output(timeout=scale_timeout(20))
        assert event["type"] == "websocket.send", event
        frame: dict[str, Any] = json.loads(event["text"])
        if ack and "seq" in frame:
            await self.send_json(op="ack", seq=frame["seq"])
        return frame

    async def receive_until(self, key: str, text: str) -> dict[str, Any]:
        """Receive and acknowledge frames until one sets the cell `key` to `text`, and return that frame."""
        while True:
            frame = await self.receive_frame()
            if frame.get("cells", {}).get(key, {}).get("text") == text:
                return frame

    async def is_silent(self, seconds: float = 0.8) -> bool:
        """Return whether no frame arrives within `seconds`. The default covers three database checks."""
        return bool(await self.communicator.receive_nothing(timeout=seconds))

    async def drain_frames(self) -> None:
        """Receive and acknowledge frames until no more arrive."""
        while not await self.is_silent():
            await self.receive_frame()

    async def wait_for_close_code(self) -> int:
        """Skip frames until the server closes the socket, and return the close code."""
        while True:
            event = await self.communicator.receive_output(timeout=scale_timeout(20))
            if event["type"] == "websocket.close":
                await self.communicator.wait(timeout=scale_timeout(10))
                return int(event["code"])

    async def leave(self) -> None:
        """Disconnect the socket."""
        await self.communicator.send_input({"type": "websocket.disconnect", "code": 1000})
        await self.communicator.wait(timeout=scale_timeout(10))


async def open_socket(user: User, **options: Any) -> Socket:
    """Sign the user in and open a socket."""
    browser = await sync_to_async(make_session_client)(user)
    return await Socket(browser.cookies["sessionid"].value, **options).open()


@dataclass
class ClientView:
    """A browser's state for one subscription. A browser test checks that it mirrors static/js/shell/live/frames.js."""

    cells: dict[str, Any] = field(default_factory=dict)
    order: list[str] | None = None
    charts: dict[str, dict[str, Any]] = field(default_factory=dict)
    shape: str = ""
    at_ms: int = 0

    def after(self, frame: dict[str, Any]) -> ClientView:
        """Return the state after applying a frame."""
        base = ClientView() if frame["op"] == "state" else self
        known = base.cells | frame.get("cells", {})
        cells = {key: cell for key, cell in known.items() if key not in frame.get("gone", [])}
        charts = dict(base.charts)
        for key, points in frame.get("charts", {}).items():
            charts[key] = _merge_points(charts.get(key), points)
        return ClientView(
            cells,
            frame.get("order", base.order),
            charts,
            frame.get("shape", base.shape),
            frame.get("at_ms", base.at_ms),
        )


def _merge_points(held: dict[str, Any] | None, points: dict[str, Any]) -> dict[str, Any]:
    if points.get("full") or held is None:
        return {"times": points["times"], "values": points["values"]}
    keep = [
        index
        for index, time in enumerate(held["times"])
        if time >= points.get("start", 0) and (not points["times"] or time < points["times"][0])
    ]
    return {
        "times": [held["times"][index] for index in keep] + points["times"],
        "values": {
            name: [held["values"][name][index] for index in keep] + values for name, values in points["values"].items()
        },
    }
