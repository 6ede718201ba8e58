"""Tests for a tap on real brokers."""

from __future__ import annotations

import json
import secrets
from contextlib import ExitStack
from dataclasses import replace

import cbor2
import pytest

from brokers.core.clock import now_ms
from brokers.detection.clients.drop_counts import Traffic, attribute_drops
from brokers.messages.content.models import DecodingRule, MaskingRule
from brokers.messages.models import TapSlot
from brokers.messages.tap import consumer, running
from brokers.messages.tap.slots import MAX_TAPS, list_tapped_vhosts
from brokers.rabbitmq.definitions.document import read_definitions
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Grant
from dashboard.accounts.rights import Role
from dashboard.operations.actions.operations import preview_operation
from tests.messages.tap.support import (
    as_member,
    declare_orders,
    list_leftovers,
    list_tap_bindings,
    list_tap_queues,
    publish,
    read_bodies,
    watch,
)
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def test_tap_gets_copies_is_audited_and_leaves_nothing(broker, here, vhost, channel):
    with watch(here, vhost) as session:
        (queue,) = list_tap_queues(broker, vhost)
        assert (queue["type"], queue["exclusive"]) == ("classic", True)
        assert publish(channel, "orders", "other", b"0") == "returned"
        publish(channel, "orders", "order.new", b"1")
        assert read_bodies(session, 1) == [b"1"]
    method, _, body = channel.basic_get("work")
    assert (body, method.redelivered) == (b"1", False)
    assert not list_leftovers(broker, vhost)
    entry = AuditEntry.objects.get(action="letters.tap")
    assert (entry.subject, entry.outcome, entry.detail) == ("work", "done", "Received 1 message. Stopped.")


def test_two_taps_follow_bindings_without_keeping_each_others_alive(broker, here, vhost, channel):
    with watch(here, vhost), watch(here, vhost, "orders", "exchange") as session:
        channel.queue_bind("work", "orders", "refund.*")
        channel.queue_unbind("work", "orders", "order.*")
        wait_until(lambda: list_tap_bindings(broker, vhost) == [("orders", "refund.*")] * 2, 10, "both follow")
        assert publish(channel, "orders", "order.new") == "returned"
        wait_until(lambda: "refund.*" in session.tap.plan.summary, 10, "the summary follows")


def test_tap_binds_again_to_a_recreated_exchange_and_ends_with_its_queue(broker, here, vhost, channel, monkeypatch):
    monkeypatch.setattr(running, "_FULL_CHECK_INTERVAL_S", 0.5)
    with watch(here, vhost) as session:
        channel.exchange_delete("orders")
        declare_orders(channel.connection.channel())
        wait_until(lambda: list_tap_bindings(broker, vhost), 10, "the tap binds again", lambda: session.end_reason)
        channel.queue_delete("work")
        assert session.ended.wait(scale_timeout(10))
    assert "no queue “work”" in session.end_reason
    assert not list_leftovers(broker, vhost)


def test_deleting_its_exchange_ends_the_tap(broker, here, vhost, channel, monkeypatch):
    monkeypatch.setattr(running, "_FULL_CHECK_INTERVAL_S", 0.5)
    with watch(here, vhost) as session:
        channel.exchange_delete(session.tap.source.tap_name)
        assert session.ended.wait(scale_timeout(10))
    assert not list_leftovers(broker, vhost)


def test_warrens_import_skips_the_tap_in_rabbitmqs_own_export(broker, here, vhost, channel):
    with watch(here, vhost):
        exported = broker.api("GET", f"definitions/{vhost}")
    assert "warren.tap." in str(exported)
    assert "warren.tap." not in repr(read_definitions(exported, vhost))


def test_delete_preview_warns_while_a_tap_runs(here, vhost, channel):
    def read_notes():
        values = {"vhost": vhost, "name": "work"}
        return str(preview_operation(get_command_line_actor(), here, OPERATIONS["queue.delete"], values).notes)

    with watch(here, vhost):
        assert "watching messages live" in read_notes()
    assert "watching messages live" not in read_notes()
    assert list_tapped_vhosts(here.pk, now_ms() - 30_000) == {vhost}


def test_copies_do_not_shift_unroutable_messages_to_a_healthy_exchange():
    tapped = Traffic(published=1000, routed=2 * 500)
    assert attribute_drops(500, {1: tapped, 2: Traffic(2000, 2600)}, is_tapped=True) == {}
    assert attribute_drops(500, {1: tapped}, is_tapped=True) == {1: 500}


def test_auto_delete_exchange_disappears_with_its_last_binding(broker, here, vhost, channel):
    channel.exchange_declare("brief", "fanout", auto_delete=True)
    channel.queue_bind("work", "brief", "k")
    with watch(here, vhost) as session:
        assert "brief. A tap would keep an auto-delete exchange alive" in session.tap.plan.blind_spots[0]
        channel.queue_unbind("work", "brief", "k")
        assert broker.api("GET", f"exchanges/{vhost}/brief", expect=(404,)) is None


def test_queue_without_bindings_is_refused_with_the_reason(here, vhost, channel):
    channel.queue_declare("direct", durable=True)
    with watch(here, vhost, "direct") as session:
        assert "default exchange" in session.end_reason
    assert AuditEntry.objects.get(action="letters.tap").outcome == "refused"


def test_stream_is_read_from_its_next_offset(broker, here, vhost, channel):
    channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    publish(channel, "", "log", b"old")
    with watch(here, vhost, "log") as session:
        publish(channel, "", "log", b"new")
        assert read_bodies(session, 1) == [b"new"]
        assert not list_leftovers(broker, vhost)
    assert broker.api("GET", f"queues/{vhost}/log")["type"] == "stream"


def test_new_masking_rule_applies_and_masked_values_never_match(here, vhost, channel):
    with watch(here, vhost) as session:
        MaskingRule.objects.create(kind="field", pattern="name")
        for number in (306, 3061):
            publish(channel, "orders", "order.new", json.dumps({"order": number, "name": "Zebulon"}))
        (body,) = read_bodies(session, 2, "order:306")
        assert json.loads(body)["order"] == 306
        assert b"Zebulon" not in body
        publish(channel, "orders", "order.new", b'{"name": "Zebulon"}')
        assert read_bodies(session, 3, "zebulon") == []


def test_reveal_requires_its_permission_and_is_audited(here, vhost, channel):
    MaskingRule.objects.create(kind="field", pattern="name")
    user = make_user("olga", Role.OPERATOR)
    Grant.objects.update(may_peek=True)
    with watch(here, vhost, reveal="ticket 7", **as_member(user)) as session:
        assert session.end_reason.startswith("Revealing masked data")
    with watch(here, vhost, reveal="ticket 7") as session:
        publish(channel, "orders", "order.new", b'{"name":"Zebulon"}')
        assert read_bodies(session, 1) == [b'{"name":"Zebulon"}']
    assert [one.outcome for one in AuditEntry.objects.filter(action="letters.reveal").order_by("pk")] == [
        "refused",
        "done",
    ]


def test_exchange_tap_uses_the_decoding_rule_of_the_destination_queue(here, vhost, channel):
    DecodingRule.objects.create(match="queue", pattern="work", format="cbor")
    with watch(here, vhost, "orders", "exchange") as session:
        publish(channel, "orders", "order.new", cbor2.dumps({"order": 7}))
        assert json.loads(read_bodies(session, 1)[0]) == {"order": 7}


def test_revocation_ends_the_tap_and_withholds_waiting_messages(broker, here, vhost, channel):
    user = make_user("ada", Role.ADMINISTRATOR)
    with watch(here, vhost, **as_member(user)) as session:
        publish(channel, "orders", "order.new", b"1")
        Grant.objects.update(role=Role.VIEWER)
        assert session.ended.wait(scale_timeout(10))
        assert read_bodies(session, 1) == []
    assert not list_leftovers(broker, vhost)
    with watch(here, vhost, **as_member(user)) as session:
        assert session.end_reason.startswith("Peeking at messages")


def test_number_of_taps_per_broker_is_limited(here, vhost, channel):
    with ExitStack() as stack:
        *allowed, refused = (stack.enter_context(watch(here, vhost)) for _ in range(MAX_TAPS + 1))
        assert all(session.has_started for session in allowed)
        assert "which is the limit" in refused.end_reason
    with watch(here, vhost, duration_s=0.2) as session:
        assert session.ended.wait(scale_timeout(10))
        assert session.end_reason.startswith("Reached the time limit")


def test_heavy_traffic_stops_the_tap(broker, here, vhost, channel, monkeypatch):
    monkeypatch.setattr(consumer, "MAX_BYTE_RATE", 1000)
    with watch(here, vhost) as session:
        publish(channel, "orders", "order.new", bytes(100_000))
        assert session.ended.wait(scale_timeout(10))
    assert session.end_reason.startswith("Traffic exceeded")
    assert not list_leftovers(broker, vhost)


def test_large_messages_are_all_counted_but_not_all_kept(here, vhost, channel):
    with watch(here, vhost) as session:
        for _ in range(50):
            publish(channel, "orders", "order.new", bytes(500_000))
    assert (session.buffer.received, len(session.buffer), session.buffer.missed) == (50, 33, 17)


def test_binding_that_the_broker_refuses_is_reported(broker, vhost, channel):
    name = f"tap-{secrets.token_hex(4)}"
    broker.api("PUT", f"users/{name}", {"password": broker.password, "tags": "monitoring"})
    row = {"configure": r"^warren\.", "write": r"^warren\.", "read": r"^(warren\.|orders)"}
    broker.api("PUT", f"permissions/{vhost}/{name}", row)
    channel.queue_bind("work", "amq.topic", "secret")
    user = {"management_user": name} if hasattr(broker, "management_user") else {"username": name}
    try:
        with watch(register_test_broker(replace(broker, **user)), vhost) as session:
            assert list_tap_bindings(broker, vhost) == [("orders", "order.*")]
            assert (
                "amq.topic (key secret). Warren’s management user has no permission" in session.tap.plan.blind_spots[0]
            )
            broker.api("DELETE", f"permissions/{vhost}/{name}")
        assert TapSlot.objects.get().exchange == ""
    finally:
        broker.delete_user(name)


def test_api_refuses_before_it_streams(here, vhost, channel):
    def post(user, **body):
        body = {"vhost": vhost, "name": "work", **body}
        return signed_in(user).post(f"/api/v1/brokers/{here.pk}/tap", body, content_type="application/json")

    admin = make_user("root", Role.ADMINISTRATOR)
    assert post(make_user("viewer", Role.VIEWER)).status_code == 403
    assert post(make_user("other", (Role.ADMINISTRATOR, here, "other"))).status_code == 404
    assert post(admin, name="missing").status_code == 404
    assert post(admin, name="amq.default", kind="exchange").status_code == 422
    assert post(admin, duration_s="2h").status_code == 422
    lines = b"".join(post(admin, duration_s=1).streaming_content).splitlines()
    assert [json.loads(line)["status"]["state"] for line in lines] == ["running", "ended"]
