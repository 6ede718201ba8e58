"""Tests for a tap that ends between a binding's removal and its next check."""

from __future__ import annotations

from html import escape
from unittest.mock import Mock

import cbor2
import pytest
from django.db import OperationalError

from brokers.messages.archive.safety_copies import get_safety_copies, move_to_open_archive
from brokers.messages.content.models import DecodingRule, MaskingRule
from brokers.messages.errors import TapError
from brokers.messages.replay.spec import Target
from brokers.messages.tap import custody, source
from dashboard.accounts.models import AuditEntry, Grant
from dashboard.accounts.rights import Role
from dashboard.messages.actions import tap_copies
from dashboard.messages.actions.tap_feed import TapFeed
from tests.messages.tap.support import as_member, drain, publish, read_bodies, read_safety_copies, set_policy, watch
from tests.support.builders import make_user
from tests.support.messages.dead_letters import replay
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.fixture(autouse=True)
def rare_checks(monkeypatch):
    monkeypatch.setattr(source, "_SHORTEST_INTERVAL_S", 60)


def strand(channel, *bodies):
    channel.queue_unbind("work", "orders", "order.*")
    for body in bodies:
        assert publish(channel, "orders", "order.new", body) == "confirmed"


def test_filtered_and_missed_messages_are_kept_and_can_be_replayed(here, vhost, channel):
    channel.queue_bind("work", "amq.match", arguments={"kind": "refund"})
    with watch(here, vhost) as session:
        strand(channel, b"filtered")
        assert read_bodies(session, 1, "nothing") == []
        strand(channel, b"missed")
        publish(channel, "amq.match", "", b"routed", {"kind": "refund"})
        session.buffer.keep_newest(0)
    status = TapFeed(session).get_status()
    assert (status.safety_copies, status.not_kept, status.failed) == (2, 0, False)
    move_to_open_archive(get_safety_copies())
    job = replay(here, vhost, "work", from_archive=True, target=Target(kind="queue", queue="work"))
    assert drain(channel, "work") == [b"routed", b"filtered", b"missed"], job.detail


def test_nothing_is_stored_if_the_bindings_stay(here, vhost, channel):
    with watch(here, vhost) as session:
        publish(channel, "orders", "order.new")
    assert (read_safety_copies(), TapFeed(session).get_status().safety_notice) == ([], "")


def test_copies_outlive_their_queue_and_the_viewers_permission(here, vhost, channel):
    with watch(here, vhost, **as_member(make_user("ada", Role.ADMINISTRATOR))) as session:
        channel.queue_delete("work")
        publish(channel, "orders", "order.new", b"1")
        Grant.objects.update(role=Role.VIEWER)
        assert session.ended.wait(scale_timeout(20))
    assert read_safety_copies() == [b"1"]


def test_unchecked_messages_are_kept_if_the_last_check_fails(here, vhost, channel, monkeypatch):
    with watch(here, vhost) as session:
        publish(channel, "orders", "order.new", b"1")
        monkeypatch.setattr(session.tap.source, "refresh_selection", Mock(side_effect=TapError("No response.")))
    assert read_safety_copies() == [b"1"]


def test_timeline_links_to_copies_with_their_queues_masking_and_permissions(here, vhost, channel):
    DecodingRule.objects.create(match="queue", pattern="work", format="cbor")
    MaskingRule.objects.create(kind="field", pattern="name")
    with watch(here, vhost, "orders", "exchange", reveal="ticket 7"):
        strand(channel, cbor2.dumps({"order": 70707, "name": "Zebulon"}))
    admin = signed_in(make_user("root", Role.ADMINISTRATOR))
    outsider = signed_in(make_user("other", (Role.ADMINISTRATOR, here, "other")))
    (event,) = admin.get("/api/v1/timeline").json()["items"]
    assert "kept 1 message in the archive" in event["detail"]
    url = f"/brokers/{here.pk}/archive/copies?vhost={vhost}&name=work"
    assert escape(url) in admin.get("/timeline").text
    page = admin.get(url).text
    assert "70707" in page
    assert "Zebulon" not in page
    assert signed_in(make_user("viewer", Role.VIEWER)).get(url).status_code == 403
    assert outsider.get(url).status_code == 404
    assert outsider.get("/api/v1/timeline").json()["items"] == []


@pytest.mark.parametrize(
    ("module", "name", "value", "kept"),
    [
        (tap_copies, "MAX_KEPT", 2, 2),
        (tap_copies, "MAX_KEPT_BYTES", 2500, 2),
        (custody, "MAX_HELD_BYTES", 2500, 2),
        (tap_copies, "store_safety_copies", Mock(side_effect=OperationalError("disk is full")), 0),
    ],
)
def test_messages_that_are_not_kept_are_counted(here, vhost, channel, monkeypatch, module, name, value, kept):
    monkeypatch.setattr(module, name, value)
    with watch(here, vhost) as session:
        strand(channel, *[bytes(1000)] * 5)
    status = TapFeed(session).get_status()
    assert (len(read_safety_copies()), status.safety_copies, status.not_kept) == (kept, kept, 5 - kept)
    assert AuditEntry.objects.filter(detail__contains=f"{5 - kept} messages couldn’t be kept").exists()


def test_count_is_unknown_if_a_policy_can_drop_copies(broker, here, vhost, channel):
    set_policy(broker, vhost, {"max-length": 1})
    with watch(here, vhost) as session:
        strand(channel, b"1")
    status = TapFeed(session).get_status()
    assert status.not_kept is None
    assert "an unknown number" in status.safety_notice
