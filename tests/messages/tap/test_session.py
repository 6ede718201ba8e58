"""Tests for a tap on real brokers."""

import json
import secrets
from contextlib import ExitStack
from dataclasses import replace

import cbor2
import pytest

from brokers.messages.content.models import DecodingRule, MaskingRule
from brokers.messages.tap import consumer, running
from brokers.messages.tap.slots import MAX_TAPS
from brokers.rabbitmq.definitions.document import read_definitions
from dashboard.accounts.models import AuditEntry, Grant
from dashboard.accounts.rights import Role
from tests.messages.tap.support import (
    as_member,
    list_leftovers,
    list_tap_bindings,
    list_tap_queues,
    publish,
    read_bodies,
    set_tracing,
    watch,
)
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def test_tap_gets_copies_is_audited_and_leaves_nothing(broker, here, vhost, channel):
    with watch(here, vhost) as session:
        (queue,) = list_tap_queues(broker, vhost)
        assert (queue["type"], queue["exclusive"]) == ("classic", True)
        assert list_tap_bindings(broker, vhost) == [("amq.rabbitmq.trace", "publish.#")]
        assert publish(channel, "orders", "other", b"0") == "returned"
        publish(channel, "orders", "order.new", b"1")
        assert read_bodies(session, 1) == [b"1"]
    method, _, body = channel.basic_get("work")
    assert (body, method.redelivered) == (b"1", False)
    assert not list_leftovers(broker, vhost)
    entry = AuditEntry.objects.get(action="letters.tap")
    assert (entry.subject, entry.outcome, entry.detail) == ("work", "done", "Received 1 message. Stopped.")


@pytest.mark.parametrize("change", ["queue deleted", "tracing disabled"])
def test_tap_ends_once_it_can_receive_nothing_more(broker, here, vhost, channel, monkeypatch, change):
    monkeypatch.setattr(running, "_CHECK_INTERVAL_S", 0.2)
    with watch(here, vhost) as session:
        if change == "queue deleted":
            channel.queue_delete("work")
        else:
            set_tracing(broker, vhost, on=False)
        assert session.ended.wait(scale_timeout(10))
    assert ("no queue “work”" if change == "queue deleted" else "Tracing was disabled") in session.end_reason
    assert not list_leftovers(broker, vhost)


def test_warrens_import_skips_the_tap_in_rabbitmqs_own_export(broker, here, vhost, channel):
    with watch(here, vhost):
        exported = broker.api("GET", f"definitions/{vhost}")
    assert "warren.tap." not in repr(read_definitions(exported, vhost))


def test_administrator_can_disable_taps(broker, here, vhost, channel):
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    with watch(here, vhost) as session:
        client.patch(f"/api/v1/brokers/{here.pk}", {"taps_disabled": True}, content_type="application/json")
        assert session.ended.wait(scale_timeout(20))
    assert not list_leftovers(broker, vhost)
    with watch(here, vhost) as refused:
        assert not refused.has_started
    assert all("disabled live taps" in one.end_reason for one in (session, refused))


def test_stream_is_read_from_its_next_offset_without_tracing(broker, here, vhost, channel):
    set_tracing(broker, vhost, on=False)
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
    body = {"vhost": vhost, "kind": "queue", "name": "work", "reveal": "ticket 7"}
    assert signed_in(user).post(f"/api/v1/brokers/{here.pk}/tap", body, "application/json").status_code == 403
    with watch(here, vhost, reveal="ticket 7") as session:
        publish(channel, "orders", "order.new", b'{"name":"Zebulon"}')
        assert read_bodies(session, 1) == [b'{"name":"Zebulon"}']
    assert [one.outcome for one in AuditEntry.objects.filter(action="letters.reveal").order_by("pk")] == [
        "refused",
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


def test_missing_permission_on_the_firehose_is_reported(broker, vhost, channel):
    name = f"tap-{secrets.token_hex(4)}"
    broker.api("PUT", f"users/{name}", {"password": broker.password, "tags": "monitoring"})
    row = {"configure": r"^warren\.", "write": r"^warren\.", "read": r"^(warren\.|orders|work)"}
    broker.api("PUT", f"permissions/{vhost}/{name}", row)
    user = {"management_user": name} if hasattr(broker, "management_user") else {"username": name}
    try:
        with watch(register_test_broker(replace(broker, **user)), vhost) as session:
            assert not session.has_started
        assert "amq.rabbitmq.trace" in session.end_reason
        assert not list_leftovers(broker, vhost)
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
    assert post(admin, name="amq.rabbitmq.trace", kind="exchange").status_code == 422
    assert post(admin, duration_s="2h").status_code == 422
    lines = b"".join(post(admin, duration_s=1).streaming_content).splitlines()
    assert [json.loads(line)["status"]["state"] for line in lines] == ["running", "ended"]
