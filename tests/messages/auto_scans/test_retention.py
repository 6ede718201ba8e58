"""The retention of collected messages follows the operator's policy on a real broker."""

import pytest

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.detection.detectors.stopped_collecting import DETECTOR
from brokers.messages.follow.collecting.monitor import check_collected_queues
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.models import ArchivedMessage, Place
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_startup_actor
from dashboard.accounts.models import Role
from dashboard.messages.actions.auto_scans import delete_rule
from dashboard.messages.actions.messages import archive_messages
from dashboard.messages.actions.storage import delete_expired_messages
from tests.messages.auto_scans.test_collecting import QUEUE, QUORUM, read_archive
from tests.messages.auto_scans.test_other_readers import offer, publish
from tests.support.builders import make_user
from tests.support.messages.collecting import confirm_collecting
from tests.support.warren.detectors import run_detector
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.slow


def set_ttl(site, ttl_ms, kind="policies"):
    definition = {"max-length": 1000} | ({"message-ttl": ttl_ms} if ttl_ms else {})
    if kind == "operator-policies":
        # It overrides Warren's operator policy.
        definition["delivery-limit"] = 10**9
    body = {"pattern": "dlq", "apply-to": "queues", "definition": definition}
    site.server.api("PUT", f"{kind}/{site.vhost}/dead-letters", body)


def collect(site, ttl_ms, count=50):
    set_ttl(site, ttl_ms)
    site.channel.queue_declare(QUEUE, durable=True, arguments=QUORUM)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    assert offer(site, count) == 0


def read_ttls():
    rows = ArchivedMessage.objects.filter(place=Place.HERE)
    return {row.expires_ms and row.expires_ms - row.archived_ms for row in rows}


@pytest.mark.parametrize("ttl_ms", [14 * DAY_MS, None])
def test_a_longer_ttl_reaches_the_messages_of_a_stopped_queue(broker, site, ttl_ms):
    collect(site, HOUR_MS)
    CollectedQueue.objects.update(other_reader="A consumer subscribed to the queue.")
    set_ttl(site, ttl_ms)
    check_collected_queues(site.broker.pk)
    assert read_ttls() == {ttl_ms}
    confirm_collecting(site.broker, site.vhost, QUEUE, accepts=True)
    assert (offer(site, 1), read_ttls()) == (0, {ttl_ms})


@pytest.mark.parametrize("has_rule", [True, False])
def test_expiry_never_uses_a_ttl_that_was_raised(site, clock, has_rule):
    collect(site, HOUR_MS)
    if not has_rule:
        site.published[QUEUE] = 0
        site.poll()
        delete_rule(get_startup_actor(), site.rule)
    set_ttl(site, DAY_MS)
    for hours, left in (2, 50), (23, 0):
        clock.advance(hours * 3600)
        delete_expired_messages()
        assert len(read_archive()) == left


def test_expiry_waits_for_an_unreachable_broker_but_not_for_a_deleted_queue(site, clock, refusing_url):
    collect(site, HOUR_MS)
    site.channel.queue_delete(QUEUE)
    clock.advance(7200)
    for revision, url, left in (100, refusing_url, 50), (101, site.broker.management_url, 0):
        Broker.objects.update(management_url=url, revision=revision)
        check_collected_queues(site.broker.pk)
        delete_expired_messages()
        assert len(read_archive()) == left


@pytest.mark.parametrize("before_ms", [DAY_MS, None])
def test_a_shorter_ttl_waits_for_an_administrator(site, clock, before_ms):
    collect(site, before_ms)
    publish(site, 1)
    archive_messages(get_startup_actor(), site.broker, site.vhost, QUEUE, 1)
    set_ttl(site, HOUR_MS)
    clock.advance(7200)
    check_collected_queues(site.broker.pk)
    delete_expired_messages()
    assert len(read_archive()) == 51

    [problem] = run_detector(DETECTOR, site.broker).findings
    [(_, url)] = problem.links
    assert signed_in(make_user("omar", Role.OPERATOR)).post(url).status_code == 403
    preview = Page.open(signed_in(make_user("maya", Role.ADMINISTRATOR)), url)
    assert "50 already older than 1 h" in preview.text
    set_ttl(site, HOUR_MS // 2)
    check_collected_queues(site.broker.pk)
    again = preview.press("Shorten retention", typed=QUEUE)
    assert "changed since the preview" in again.text
    again.press("Shorten retention", typed=QUEUE)
    delete_expired_messages()
    assert len(read_archive()) == 1
    assert not run_detector(DETECTOR, site.broker).findings


def test_a_shorter_ttl_needs_no_confirmation_without_messages_or_once_reverted(site):
    collect(site, DAY_MS, 0)
    for ttl_ms, problems in (HOUR_MS, 0), (60_000, 1), (HOUR_MS, 0):
        set_ttl(site, ttl_ms, "operator-policies")
        check_collected_queues(site.broker.pk)
        assert (offer(site, 1), read_ttls()) == (0, {HOUR_MS})
        assert len(run_detector(DETECTOR, site.broker).findings) == problems
