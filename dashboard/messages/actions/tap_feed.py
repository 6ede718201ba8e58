"""Reads a running tap's messages: decoded, masked and searched."""

import json
import math
import time
from collections.abc import Generator, Iterator
from dataclasses import dataclass, replace
from typing import Any, Final, Literal

import msgspec

from brokers.core import clock
from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.decoding.selection import BodyHints
from brokers.messages.content.reading import Content, ContentReader
from brokers.messages.index.extract import extract_index_entry
from brokers.messages.index.query import match_entries
from brokers.messages.tap.buffer import TappedMessage
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import NONE
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_to_json
from dashboard.core.api.schemas import format_timestamp
from dashboard.messages.actions.tap import TapSession

# One read uses this much CPU time, so that heavy traffic can't occupy a web process.
_READ_S: Final = 0.08
_IDLE_S: Final = 0.05
_STATUS_INTERVAL_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class TapStatus:
    """Each received message is shown, not matching, missed or still waiting.

    For `unbound_s` seconds, the tap received nothing, to spare the broker.
    """

    state: Literal["starting", "running", "ended"]
    received: int
    shown: int
    not_matching: int
    missed: int
    waiting: int
    unbound_s: int
    summary: str
    blind_spots: tuple[str, ...]
    end_reason: str
    failed: bool


class TapFeed:
    def __init__(self, session: TapSession) -> None:
        self.session = session
        self._shown = 0
        self._not_matching = 0

    def read(self, query: str, limit: int | None = None) -> Iterator[tuple[TappedMessage, Content]]:
        """Yield waiting messages that match a search, for a short time that includes the caller's own work."""
        buffer = self.session.buffer
        if not len(buffer):
            return
        if not self.session.has_access():
            buffer.keep_newest(0)
            return
        reader = self.session.load_reader()
        deadline = time.thread_time() + _READ_S
        last = None if limit is None else self._shown + limit
        while self._shown != last and time.thread_time() < deadline and (message := buffer.pop()):
            if self.matches(reader, message, query):
                self._shown += 1
                yield message, self._choose_reader(reader, message).read(message.delivery)
            else:
                self._not_matching += 1

    def matches(self, reader: ContentReader, message: TappedMessage, query: str) -> bool:
        if not query.strip():
            return True
        delivery = message.delivery
        raw = RawMessage(delivery.exchange, delivery.routing_key, delivery.properties, delivery.body)
        return bool(match_entries([extract_index_entry(self._choose_reader(reader, message), raw)], query)[0])

    def get_status(self) -> TapStatus:
        session = self.session
        # Read this first, so that the counts of an ended tap are final.
        has_ended = session.ended.is_set()
        running: Literal["starting", "running"] = "running" if session.has_started else "starting"
        plan = session.describe()
        return TapStatus(
            state="ended" if has_ended else running,
            received=session.buffer.received,
            shown=self._shown,
            not_matching=self._not_matching,
            missed=session.buffer.missed,
            waiting=len(session.buffer),
            unbound_s=math.ceil(session.tap.sampler.unbound_s) if session.tap else 0,
            summary=plan.summary if plan else "",
            blind_spots=plan.blind_spots if plan else (),
            end_reason=session.end_reason if has_ended else "",
            failed=session.error is not None,
        )

    def _choose_reader(self, reader: ContentReader, message: TappedMessage) -> ContentReader:
        """Decoding rules can name a queue, so an exchange's message is read as it would be in its queue."""
        if self.session.request.target.kind == "queue":
            return reader
        decoders = reader.settings.decoders
        decoded = (name for name in sorted(message.queues) if decoders.select_decoder(BodyHints(queues=(name,))))
        return replace(reader, queue=next(decoded, ""))


def serialize_message(message: TappedMessage, content: Content) -> dict[str, Any]:
    """Return the masked message in the format that `messages publish` reads."""
    details: dict[str, Any] = {"position": message.number, "received_at": format_timestamp(message.received_ms)}
    if content.body.form is BodyForm.DECODED:
        details["decoded"] = json.loads(content.json)
    try:
        return details | message_to_json(content.export())
    except CodecError as error:
        without_properties = replace(content.masked_message, properties=NONE)
        return details | message_to_json(without_properties) | {"error": f"Unreadable properties: {error}"}


def iter_event_batches(
    session: TapSession, query: str, count: int | None, *, pause_s: float = 0
) -> Generator[list[dict[str, Any]]]:
    """Run a tap, and yield lists of `{"message": …}` and `{"status": …}`. The last event is the final status.

    The tap ends after `count` matching messages, or when the generator is closed. `pause_s` is the time between reads.
    """
    feed = TapFeed(session)
    status_at = 0.0
    position = 0
    session.start()
    try:
        while True:
            status = feed.get_status()
            remaining = None if count is None else count - status.shown
            if remaining == 0:
                session.stop("Reached the message count.")
                session.ended.wait()
                # Nobody asked for the later messages.
                missed = position - status.shown - status.not_matching
                status = replace(feed.get_status(), received=position, missed=missed, waiting=0)
            if status.state == "ended" and not status.waiting:
                yield [{"status": msgspec.to_builtins(status)}]
                return
            events = []
            if status.state == "running" and clock.monotonic() >= status_at:
                status_at = clock.monotonic() + _STATUS_INTERVAL_S
                events.append({"status": msgspec.to_builtins(status)})
            for message, content in feed.read(query, remaining):
                position = message.number
                events.append({"message": serialize_message(message, content)})
            yield events
            clock.sleep(pause_s if len(session.buffer) else _IDLE_S)
    finally:
        session.stop()
        session.ended.wait()
