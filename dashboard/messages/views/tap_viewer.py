"""Renders a running tap for its page, at a rate that a browser can display."""

import datetime as dt
import math
from collections import deque
from typing import Any, Final

import msgspec
from django.template.loader import render_to_string

from brokers.core import clock
from brokers.core.text.formats import escape_bidi_controls
from brokers.messages.content.reading import Content
from brokers.messages.tap.buffer import TappedMessage, TokenBucket
from dashboard.messages.actions.tap import TapSession
from dashboard.messages.actions.tap_feed import TapFeed, serialize_message
from dashboard.messages.queries.message_view import MessageEvent, build_message_view
from dashboard.messages.queries.tap_rate import describe_reported_rate

MAX_LISTED: Final = 500
_MAX_LISTED_BYTES: Final = 16 << 20
_ROWS_PER_SECOND: Final = 20
# A large message counts as several rows.
_BYTES_PER_ROW: Final = 50_000
_MAX_EXPORTED_BYTES: Final = 1 << 20
_SEARCH_S: Final = 0.1
_RATE_INTERVAL_S: Final = 2.0


class TapViewer:
    def __init__(self, session: TapSession) -> None:
        self._session = session
        self._feed = TapFeed(session)
        self._rows = TokenBucket(_ROWS_PER_SECOND, MAX_LISTED)
        # The page's messages with their sizes, so that a new search also applies to them.
        self._listed: deque[tuple[TappedMessage, int]] = deque()
        self._search = ""
        self._unsearched: list[TappedMessage] = []
        self._rate = ""
        self._rate_due_at = 0.0

    def build_update(self, search: str, *, is_paused: bool) -> dict[str, Any]:
        """Return the fields of a `tap` frame. See docs/reference/integrate/live-protocol.md."""
        session = self._session
        update: dict[str, Any] = {}
        if search != self._search:
            self._search = search
            self._unsearched = [message for message, _ in self._listed]
        update["matches"] = self._search_listed_messages()
        update["searching"] = bool(self._unsearched)
        update["messages"] = [] if is_paused else self._render_new_messages()
        if session.has_started and not session.ended.is_set() and clock.monotonic() >= self._rate_due_at:
            self._rate_due_at = clock.monotonic() + _RATE_INTERVAL_S
            self._rate = describe_reported_rate(session.request.broker.pk, session.request.target)
        return update | {
            "status": self._feed.get_status(),
            "oldest": self._listed[0][0].number if self._listed else 0,
            "seconds_left": max(0, math.ceil(session.ends_at - clock.monotonic())),
            "rate": self._rate,
        }

    def _search_listed_messages(self) -> dict[int, bool]:
        """Search for a short time, newest first."""
        if not self._unsearched or not self._session.has_access():
            self._unsearched = []
            return {}
        reader = self._session.load_reader()
        deadline = clock.monotonic() + _SEARCH_S
        matches = {}
        while self._unsearched and clock.monotonic() < deadline:
            message = self._unsearched.pop()
            matches[message.number] = self._feed.matches(reader, message, self._search)
        return matches

    def _render_new_messages(self) -> list[dict[str, Any]]:
        allowed = max(0, int(self._rows.spend()))
        rendered = []
        if not self._search.strip():
            self._session.buffer.keep_newest(max(1, allowed))
        for message, content in self._feed.read(self._search, allowed):
            parts = _render_message(message, content)
            size = max(message.delivery.size, len(content.body.data), sum(map(len, parts.values())))
            self._rows.spend(max(1, size / _BYTES_PER_ROW))
            self._listed.append((message, size))
            rendered.append({"number": message.number, **parts})
        if len(rendered) == allowed:
            # Too many messages match. A sample of new ones is more useful than a list that falls behind.
            self._session.buffer.keep_newest(_ROWS_PER_SECOND)
        size = sum(size for _, size in self._listed)
        while len(self._listed) > MAX_LISTED or (size > _MAX_LISTED_BYTES and len(self._listed) > 1):
            size -= self._listed.popleft()[1]
        return rendered


def _render_message(message: TappedMessage, content: Content) -> dict[str, str]:
    masked = content.masked_message
    received = dt.datetime.fromtimestamp(message.received_ms / 1000, dt.UTC)
    exchange = masked.exchange.decode(errors="replace") or "the default exchange"
    key = escape_bidi_controls(masked.routing_key.decode(errors="replace"))
    event = MessageEvent(received, "ok", "ok", "Routed by", exchange, "Warren received a copy", key)
    can_export = max(message.delivery.size, len(content.body.data)) <= _MAX_EXPORTED_BYTES
    context = {
        "message": build_message_view(message.number, content, "", event),
        "event": event,
        "is_live": True,
        "can_export": can_export,
    }
    return {
        "row": render_to_string("messages/tap/row.html", context).strip(),
        "card": render_to_string("messages/message.html", context).strip(),
        "json": msgspec.json.encode(serialize_message(message, content)).decode() if can_export else "",
    }
