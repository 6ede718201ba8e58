"""Tests for the sampling and limits of a tap's page, without a broker."""

import msgspec
import pytest

from brokers.core.clock import now_s
from brokers.messages.content.models import MaskingRule
from brokers.messages.store.safety_copies import store_safety_copies
from brokers.messages.tap.firehose import TapTarget
from brokers.rabbitmq.amqp.channel import Delivery
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.rights import Role
from dashboard.messages.actions.tap import TapRequest, TapSession
from dashboard.messages.views import tap_viewer
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db


@pytest.fixture
def session(clock, monkeypatch):
    clock.freeze(1_800_000_000_000)
    monkeypatch.setattr("brokers.core.clock.monotonic", now_s)
    monkeypatch.setattr("dashboard.messages.actions.tap_feed._READ_S", 60)
    monkeypatch.setattr(tap_viewer, "MAX_LISTED", 30)
    actor = get_command_line_actor()
    return TapSession(actor, TapRequest(make_broker("shop"), TapTarget("/", "queue", "work")), lambda: actor.rights)


def deliver(session, bodies, key=b"order.new"):
    for body in bodies:
        session.buffer.add(Delivery(0, False, b"orders", key, b"\0\0", body))


def test_heavy_traffic_shows_the_newest_and_counts_the_rest(session, clock):
    viewer = tap_viewer.TapViewer(session)
    for _ in range(3):
        deliver(session, [b"{}"] * 5000)
        update = viewer.build_update("", is_paused=False)
        clock.advance(1)
    status = update["status"]
    assert [message["number"] for message in update["messages"]] == list(range(14_981, 15_001))
    assert (status.received, status.shown, status.missed, update["oldest"]) == (15_000, 70, 14_930, 9991)


def test_search_applies_before_sampling_and_to_listed_messages(session):
    viewer = tap_viewer.TapViewer(session)
    deliver(session, [b'{"order": 7}', b'{"order": 8}'])
    viewer.build_update("", is_paused=False)
    deliver(session, [b'{"order": %d}' % number for number in range(200)])
    assert viewer.build_update("order:7", is_paused=True)["matches"] == {1: True, 2: False}
    update = viewer.build_update("order:7", is_paused=False)
    assert [message["number"] for message in update["messages"]] == [10]
    assert (update["status"].not_matching, update["status"].missed) == (199, 0)


def test_odd_messages_can_be_searched_and_sent(session):
    MaskingRule.objects.create(kind="field", pattern="a")
    bodies = [b"", b"\xff\0", rb'{"a": 1, "\ud800": "\ud800"}', b"[" * 5000, b'{"b": NaN}', b"x" * (2 << 20)]
    deliver(session, [*bodies, msgspec.msgpack.encode({"b": float("nan"), "c": b"\xff", "d": 2**64 - 1})])
    session.buffer.add(Delivery(0, False, b"\xff", b"order", b"\x20\0\0\0\0\x03\x01a?", b"{}"))
    update = tap_viewer.TapViewer(session).build_update("order", is_paused=False)
    assert len(msgspec.json.decode(msgspec.json.encode(update))["messages"]) == 8


def test_message_text_stays_text(session):
    deliver(session, [b"<img src=x>"], key=b"<img src=y>\xff")
    (message,) = tap_viewer.TapViewer(session).build_update("", is_paused=False)["messages"]
    assert "<img" not in message["row"] + message["card"]
    assert "&lt;img src=y&gt;" in message["row"]


@pytest.mark.django_db(transaction=True)
def test_safety_copy_with_a_tap_note_opens():
    broker = make_broker("shop")
    note = "Kept by a live tap, and possibly a duplicate. To deliver it, replay it from the archive."
    store_safety_copies(broker, "/", "work", [(Delivery(0, False, b"orders", b"k", b"\0\0", b"kept"), note)], "ada")
    query = {"vhost": "/", "queue": "work", "safety_copies": True}
    listed = signed_in(make_user("root", Role.ADMINISTRATOR)).get(f"/api/v1/brokers/{broker.pk}/inbox", query).json()
    assert [(one["body"], one["note"]) for one in listed["items"]] == [("kept", note)]
