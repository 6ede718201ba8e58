"""Each item's state follows the evidence, and Overview links to the checklist while an item is open."""

from ipaddress import ip_network

import pytest

from brokers.core.clock import now_ms
from brokers.jobs.periodic.backup_results import WARREN_DATA, record_backup_failure, record_backup_success
from brokers.jobs.periodic.models import HeartbeatPing, TaskStatus
from brokers.messages.followed.models import AutoScanQueue, AutoScanRule
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels.services import update_channel
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from dashboard.setup.queries.checklist import ITEMS, list_item_rows
from tests.alerts.receivers import http_receiver, status
from tests.alerts.rows import make_webhook
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db
SETUP = "/settings/setup"


def is_done(key):
    return next(row.state == "done" for row in list_item_rows() if row.item.key == key)


def test_overview_links_to_setup_until_every_item_is_done_or_skipped(admin):
    make_broker()
    page = Page.open(admin, "/").follow("Finish setup")
    assert "6 of 6 left" in page.text
    record_backup_success(WARREN_DATA)
    for item in ITEMS[:-1]:
        page = page.press(f"Skip {item.title}")
    assert "Setup is complete" in page.text
    assert "Finish setup" not in Page.open(admin, "/").links
    assert "WARREN_HEARTBEAT_URL=" in page.press("Reopen Heartbeat").text
    assert "Finish setup" in Page.open(admin, "/").links
    assert AuditEntry.objects.filter(subject="Heartbeat", outcome="done").count() == 2
    assert admin.post(f"{SETUP}/nothing/skip").status_code == 404


def test_only_administrators_of_all_brokers_have_access():
    broker = make_broker()
    client = signed_in(make_user("bo", Role.OPERATOR, (Role.ADMINISTRATOR, broker)))
    assert "Finish setup" not in Page.open(client, "/").links
    assert client.get(SETUP).status_code == 403
    for path in ("public-url", "backups/skip", "backups/reopen", f"brokers/{broker.pk}/test"):
        assert client.post(f"{SETUP}/{path}", {"url": "https://example.org"}).status_code == 403


def test_other_jobs_show_no_setup_advice(admin):
    make_broker()
    for path in ("/problems", "/alerts/rules", "/settings/notifications", "/settings/notifications/new"):
        page = Page.open(admin, path)
        assert page.status == 200
        assert "WARREN_TRUSTED_ORIGINS" not in page.text
        assert "Nobody is notified" not in page.text


def test_channel_must_deliver_with_its_current_settings(admin, settings, clock):
    settings.WARREN_NOTIFY_NETWORKS = [ip_network("127.0.0.1/32")]
    with http_receiver() as receiver:
        channel = make_webhook("chat", receiver.url)
        receiver.answer = status(500)
        page = Page.open(admin, SETUP).press("Send test")
        assert "Edit channel" in page.links
        clock.advance(1)
        channel.refresh_from_db()
        update_channel(channel, {"url": receiver.url})
        assert not is_done("channel")
        receiver.answer = status(204)
        page.press("Send test")
    assert is_done("channel")
    update_channel(channel, problems=False)
    assert "No channel receives the problems" in Page.open(admin, SETUP).text


def test_heartbeat_requires_a_recent_ping(settings, clock, refusing_url):
    settings.WARREN_HEARTBEAT_URL = refusing_url
    # The task also succeeded before the URL was set.
    TaskStatus.objects.create(name="Heartbeat", succeeded_ms=now_ms())
    assert not is_done("heartbeat")
    HeartbeatPing.objects.create(sent_ms=now_ms())
    assert is_done("heartbeat")
    clock.advance(600)
    assert not is_done("heartbeat")


def test_backup_must_be_recent_and_successful(clock):
    record_backup_success(WARREN_DATA)
    assert is_done("backups")
    clock.advance(8 * 86_400)
    assert not is_done("backups")
    record_backup_success(WARREN_DATA)
    record_backup_failure(WARREN_DATA, "The disk is full.")
    assert not is_done("backups")


def test_dead_letter_queues_need_a_rule_that_works(admin):
    broker = make_broker()
    assert not is_done("dead-letters")
    queues = [snapshot_queue("/", "pay"), snapshot_queue("/", "pay.dlq", detail=QueueDetail(named_like_dlq=True))]
    append_snapshot(broker, {Kind.QUEUE: queues})
    AutoScanRule.objects.create(broker=broker, vhost="other")
    page = Page.open(admin, SETUP)
    assert "stores encrypted copies" in page.text
    page.press("Follow queues")
    assert AutoScanRule.objects.filter(
        vhost="*", stored_selection={}, mode="scan", raise_delivery_counts=False
    ).exists()
    assert is_done("dead-letters")
    AutoScanQueue.objects.create(broker=broker, vhost="/", queue="pay.dlq", attempted_ms=1, reason="Too long.")
    assert "can’t follow 1 of 1 queue" in Page.open(admin, SETUP).text


def test_unreachable_broker_fails_the_test_until_its_settings_change(admin, refusing_url):
    make_broker(management_url=refusing_url)
    assert "refused" in Page.open(admin, SETUP).press("Test users").text
    assert not is_done("broker-users")
    Broker.objects.update(revision=2)
    assert "Not tested since the settings changed" in Page.open(admin, SETUP).text
