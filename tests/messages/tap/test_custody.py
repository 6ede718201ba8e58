"""Tests for the choice of messages to keep, without a broker."""

from __future__ import annotations

import pytest

from brokers.core import clock
from brokers.messages.tap.bindings import select_bindings
from brokers.messages.tap.custody import Custody, RouteCheck, Stranded
from brokers.messages.tap.queue import MAX_LENGTH
from brokers.rabbitmq.amqp.channel import Delivery
from tests.messages.tap.test_bindings import Vhost

WORK = ("x", "a.*", "work")
OTHER = ("x", "b.*", "other")
INDIRECT = [("x", "a.*", "y"), ("y", "#", "far")]


def check(custody, bindings, started_at=None):
    vhost = Vhost(dict.fromkeys("xyz", "topic"), *bindings)
    watched = vhost.list_bindings_from("x") + vhost.list_bindings_from("z")
    routes = select_bindings(watched, vhost, previous=custody.last_check.routes).routes
    custody.settle(RouteCheck(started_at or clock.monotonic(), routes), has_uncounted=False)


@pytest.mark.parametrize(
    ("before", "after", "exchange", "key", "kept_for"),
    [
        pytest.param([WORK, OTHER], [OTHER], b"x", b"a.1", "work", id="removed"),
        pytest.param([WORK, OTHER], [OTHER], b"x", b"b.1", None, id="remaining"),
        pytest.param([WORK, OTHER], [OTHER], b"upstream", b"b.1", None, id="remaining, from upstream"),
        pytest.param([WORK, OTHER], [OTHER], b"x", b"c", "work", id="routed by BCC"),
        pytest.param([WORK], [("x", "#", "work")], b"x", b"a.1", "work", id="replaced key"),
        pytest.param([WORK], [("x", "a.*", "new")], b"x", b"a.1", "work", id="replaced queue"),
        pytest.param([WORK, ("x", "a.*", "twin")], [WORK], b"x", b"a.1", None, id="one of two queues"),
        pytest.param([WORK, ("z", "#", "work")], [("z", "#", "work")], b"x", b"a.1", "work", id="other exchange"),
        pytest.param(INDIRECT, INDIRECT[:1], b"x", b"a.1", "far", id="removed downstream"),
        pytest.param(INDIRECT, [*INDIRECT, WORK], b"x", b"a.1", None, id="added queue"),
    ],
)
def test_message_is_kept_unless_a_route_lasted(before, after, exchange, key, kept_for):
    custody = Custody("4.3.0")
    message = Delivery(1, False, exchange, key, b"\0\0", b"")
    check(custody, before)
    custody.add(message)
    check(custody, after)
    assert list(custody.stranded) == ([Stranded({kept_for}, [message])] if kept_for else [])


def test_check_clears_only_messages_that_arrived_before_it_began():
    custody = Custody("4.3.0")
    early, late = (Delivery(tag, False, b"x", b"a.1", b"\0\0", b"") for tag in (1, 2))
    custody.add(early)
    started_at = clock.monotonic()
    custody.add(late)
    check(custody, [WORK], started_at)
    check(custody, [])
    assert list(custody.stranded) == [Stranded({"work"}, [late])]


def test_count_is_incomplete_if_the_queue_may_have_been_full(monkeypatch):
    monkeypatch.setattr("brokers.messages.tap.custody.MAX_HELD", 0)
    custody = Custody("4.3.0")
    check(custody, [WORK])
    for tag in range(MAX_LENGTH):
        custody.add(Delivery(tag, False, b"x", b"a.1"))
    check(custody, [])
    assert list(custody.stranded) == [Stranded({"work"}, [], MAX_LENGTH, has_uncounted=True)]
