"""The replay dialog shows what the consumer will get, and reads a quorum queue only on request."""

# ruff: noqa: F811 - the imported fixture is a parameter

import json

import pika
import pytest

from brokers.jobs.models import Job
from brokers.messages.content.models import SavedHeaderEdit
from dashboard.accounts.models import AuditEntry, Grant, Role
from tests.messages.pages.conftest import register_queue
from tests.messages.replays.dialogs import Dialog, open_replay_dialog
from tests.messages.replays.test_api import start_by_api
from tests.messages.replays.test_selections import reads, run_job, url  # noqa: F401 - a fixture
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop
from tests.support.messages.scans import read_messages, scan_queue
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def admin():
    return signed_in(make_user("root", Role.ADMINISTRATOR))


@pytest.fixture
def quorum_shop(any_broker, vhost):
    shop = Shop(any_broker, vhost, "quorum")
    yield shop
    shop.close()


def build_properties(number):
    return pika.BasicProperties(delivery_mode=2, headers={"x-retries": 5, "tenant": f"acme-{number % 2}"})


def run_and_receive(shop):
    """Return each delivered message's routing key, retry counter and tenant."""
    run_job()
    return [
        (one.routing_key, sent.headers["x-retries"], sent.headers.get("tenant")) for one, sent, _ in shop.take("work")
    ]


@pytest.mark.slow
def test_consumer_gets_the_previewed_routing_key(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b"], build_properties)
    # With another subscriber, the original route is no option.
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")
    kept = open_replay_dialog(admin, watched_broker, vhost, first="1")
    assert "Consumers get the routing key order.created" in kept.text
    assert "The routing key changes" not in kept.text
    kept.submit(do="start")
    assert run_and_receive(shop) == [("order.created", 5, "acme-0")]
    replaced = kept.submit(keep_routing_key=None)
    assert "The routing key changes for 1 message order.created → work" in replaced.text
    replaced.submit(do="start")
    assert run_and_receive(shop) == [("work", 5, "acme-1")]


@pytest.mark.slow
def test_saved_header_edit_applies_until_it_is_deleted(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b", b"c", b"d"], build_properties)
    dialog = open_replay_dialog(admin, watched_broker, vhost, first="1")
    assert "x-retries 5 Likely a retry counter" in dialog.text
    edited = dialog.submit(**{"header:x-retries": "save_reset", "header:tenant": "remove"})
    assert "x-retries changed 5 → 0" in edited.text
    assert not SavedHeaderEdit.objects.exists()
    edited.submit(do="start")
    assert run_and_receive(shop) == [("order.created", 0, None)]

    api = make_api_client(make_user("api", Role.ADMINISTRATOR))
    start_by_api(api, watched_broker, vhost, first=1)
    assert run_and_receive(shop) == [("order.created", 0, "acme-1")]
    start_by_api(api, watched_broker, vhost, first=1, header_edits={"x-retries": "keep"})
    assert run_and_receive(shop) == [("order.created", 5, "acme-0")]

    saved = open_replay_dialog(admin, watched_broker, vhost)
    assert "Reset to 0 (saved)" in saved.text
    forgotten = saved.submit(forget="header:x-retries")
    assert "The request has changed" in saved.submit(do="start").text
    forgotten.submit(do="start")
    assert run_and_receive(shop) == [("order.created", 5, "acme-1")]
    entries = AuditEntry.objects.filter(action__endswith="_header_edit", outcome="done")
    assert [entry.intent for entry in entries] == [{"header": "x-retries", "edit": "reset"}] * 2
    assert "acme" not in json.dumps([*Job.objects.values(), *AuditEntry.objects.values()], default=str)


def test_example_values_require_the_peek_permission(watched_broker, vhost, shop):
    shop.dead_letter([b"a"], build_properties)
    user = make_user("operator", (Role.OPERATOR, watched_broker, vhost))
    api = make_api_client(user)
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "dry_run": True}
    for may_peek in (True, False):
        Grant.objects.filter(user=user).update(may_replay=True, may_peek=may_peek)
        dialog = open_replay_dialog(signed_in(user), watched_broker, vhost)
        report = api.call("POST", "/replays", body | {"header_edits": {"tenant": "remove"}})
        for text in (dialog.html, report.text):
            assert "tenant" in text
            assert ("acme-0" in text) == may_peek
    for edits in ({"x-warren-publish": "remove"}, {"": "remove"}, {"tenant": "double"}):
        assert api.call("POST", "/replays", body | {"header_edits": edits}).status_code == 422


@pytest.mark.slow
def test_quorum_queue_is_previewed_from_a_scan(watched_broker, vhost, quorum_shop, admin, reads):
    quorum_shop.dead_letter([b"%d" % number for number in range(6)], build_properties)
    register_queue(watched_broker, vhost, "dead", "quorum")
    unread = open_replay_dialog(admin, watched_broker, vhost).submit(rate="500")
    assert "Peek and preview" in unread.text
    assert unread.button == "Replay up to 6 messages"
    assert (reads, AuditEntry.objects.count()) == ([], 0)

    assert "Starting the peek" in unread.submit(do="scan").text
    run_job()
    reads.clear()
    quorum_shop.channel.basic_publish("", "dead", b"later", build_properties(1))
    quorum_shop.wait("dead", 7)
    scanned = unread.submit()
    assert "6 messages will be sent to queue work" in scanned.text
    assert "Likely a retry counter" in scanned.text
    assert "The queue has 7 messages, but the last peek has 6" in scanned.text
    assert scanned.submit(include_unscanned="on").button == "Replay up to 7 messages"
    assert "No messages match" in scanned.submit(reason="expired").text
    filtered = scanned.submit(header="tenant", header_value="acme-1", first="2")
    assert filtered.button == "Replay 2 messages"
    assert (reads, [entry.action for entry in AuditEntry.objects.all()]) == ([], ["letters.scan"])
    filtered.submit(do="start")
    run_job()
    assert quorum_shop.bodies("work") == [b"1", b"3"]


@pytest.mark.slow
def test_moving_into_a_full_queue_warns_without_reading(watched_broker, vhost, quorum_shop, admin, reads):
    register_queue(watched_broker, vhost, "work", "quorum", dead=False)
    quorum_shop.channel.queue_declare("small", durable=True, arguments={"x-max-length": 1})
    for body in (b"a", b"b"):
        quorum_shop.channel.basic_publish("orders", "order.created", body)
    dialog = open_replay_dialog(admin, watched_broker, vhost, name="work").submit(to_queue="small")
    assert "can’t hold all the messages" in dialog.text
    assert (dialog.button, reads) == ("Move up to 2 messages", [])
    dialog.submit(do="start")
    assert run_job().state == "paused"
    assert quorum_shop.bodies("small") == [b"a"]
    quorum_shop.wait("work", 1)


@pytest.mark.slow
def test_filters_carry_over_to_archiving(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b", b"c"], build_properties)
    replay = open_replay_dialog(admin, watched_broker, vhost, text="acme-0")
    archive = Dialog(admin, f"/brokers/{watched_broker.pk}/dead-letters/archive", replay.fields)
    assert archive.button == "Archive 2 messages"
    archive.submit(do="start")
    run_job()
    assert shop.bodies("dead") == [b"b"]


@pytest.mark.slow
def test_edited_message_keeps_its_routing_key(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a"], build_properties)
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")
    SavedHeaderEdit.objects.create(broker=watched_broker, vhost=vhost, queue="dead", path="x-retries", action="reset")
    scan = scan_queue(watched_broker, vhost)
    dialog = Dialog(admin, url(scan, "edit", digest=read_messages(scan, [1])[0].digest))
    assert "reset x-retries" in dialog.text
    assert dialog.submit(body="copy", remove_original=None).status == 302
    assert AuditEntry.objects.get(action="letters.edit").intent["declared_exchanges"] == ["warren.replay.work"]
    assert dialog.submit(headers=dialog.fields["headers"].replace("5", "4")).status == 302
    assert run_and_receive(shop) == [("order.created", 0, "acme-0"), ("order.created", 4, "acme-0")]
    assert shop.count("audit") == 0


@pytest.mark.slow
def test_edited_copy_needs_a_confirmation_if_its_queue_is_full(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a"])
    shop.channel.queue_declare("full", durable=True, arguments={"x-max-length": 1})
    shop.channel.basic_publish("", "full", b"old")
    scan = scan_queue(watched_broker, vhost)
    dialog = Dialog(admin, url(scan, "edit", digest=read_messages(scan, [1])[0].digest))
    asked = dialog.submit(body="copy", queue="full", remove_original=None)
    assert "Up to 1 message will be deleted" in asked.text
    assert shop.bodies("full") == [b"old"]
    assert asked.submit().status == 302
    assert shop.bodies("full") == [b"copy"]
