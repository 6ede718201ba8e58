"""Tests for message summaries, which show the body fields that distinguish each message in a list."""

from brokers.messages.content.reading import ContentReader
from brokers.rabbitmq.amqp.raw_message import RawMessage
from dashboard.messages.queries.distinguishing_fields import describe_distinguishing_fields


def summarize_bodies(bodies: list[bytes]) -> list[str]:
    return describe_distinguishing_fields([ContentReader().read(RawMessage(b"", b"", body=body)) for body in bodies])


def test_summary_shows_most_distinctive_fields_first() -> None:
    bodies = [b'{"currency": "EUR", "payout": 1, "kind": "x"}', b'{"currency": "XAU", "payout": 2, "kind": "x"}']
    bodies.append(b'{"currency": "EUR", "payout": 3, "kind": "x"}')
    assert summarize_bodies(bodies) == ["payout 1 · currency EUR", "payout 2 · currency XAU", "payout 3 · currency EUR"]


def test_summary_is_empty_without_distinguishing_fields() -> None:
    assert summarize_bodies([b"\x00", b"[1]", b'{"a": 1}', b'{"a": 1}', b'{"a": {"b": 1}}', b""]) == [""] * 6
