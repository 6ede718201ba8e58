"""Warren reads under a protective policy only if RabbitMQ reports it."""

import pytest
from django.urls import reverse

from brokers.core import clock
from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.ledger.spec import ReplaySpec
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.delivery_limit import safety_net
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.queues import requeue_rules
from brokers.messages.store.storage import get_stored_messages
from brokers.rabbitmq.policies import policy as policy_table
from tests.messages.auto_scans.site import build_body
from tests.messages.reading.conftest import COUNT
from tests.support.messages.archive import read_body

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


@pytest.fixture(params=["known key", "unknown key"])
def ignored_policy(request, incident, monkeypatch):
    """A policy that RabbitMQ ignores for quorum queues. A later version can do that for a key that Warren lacks."""
    incident.set_policy("streams", {"initial-cluster-size": 1, "max-length-bytes": 1000}, priority=5)
    if request.param == "unknown key":
        monkeypatch.setitem(policy_table._UNSUPPORTED, "quorum", frozenset())


def peek(incident):
    return incident.client.get(f"{incident.api_url}/messages?count={COUNT}&allow_policy=true")


def test_peek_beside_an_ignored_policy_keeps_the_messages(incident, ignored_policy):
    assert len(peek(incident).json()["messages"]) == COUNT
    incident.assert_intact("dead")


def test_automatic_scan_beside_an_ignored_policy_keeps_the_messages(incident, ignored_policy):
    incident.remove_limit()
    incident.run_due_scans(clock.DAY_MS)
    assert incident.count_scanned("dead") == COUNT
    incident.assert_intact("dead")


def test_ignored_policy_copy_stops_scans(incident, ignored_policy):
    body = {"pattern": "^dead$", "priority": 90, "definition": {"initial-cluster-size": 1, "delivery-limit": 10**9}}
    incident.server.api("PUT", f"policies/{incident.vhost}/no-delivery-limit-dead", body)
    incident.run_due_scans(clock.DAY_MS)
    assert incident.count_scanned("dead") is None
    incident.assert_intact("dead")


@pytest.mark.parametrize("kind", ["policies", "operator-policies"])
def test_nothing_is_read_if_the_policy_is_overridden_after_planning(incident, monkeypatch, kind):
    if incident.server.release < (4, 3):
        pytest.skip("Only 4.3 and later need a raised limit.")
    create = safety_net.TemporaryPolicy.create

    def override_first(*arguments):
        incident.set_policy("top", {"delivery-limit": 20}, priority=500, kind=kind)
        return create(*arguments)

    monkeypatch.setattr(safety_net.TemporaryPolicy, "create", override_first)
    response = peek(incident)
    assert response.status_code == 422
    assert "RabbitMQ did not apply" in response.json()["detail"]
    assert not [name for name in incident.fetch_policies() if name.startswith("warren")]
    incident.assert_intact("dead")


def test_peek_on_an_untested_version_archives_only_after_saying_so(incident, monkeypatch):
    if incident.server.release < (4, 3):
        pytest.skip("Only the newest version can stand in for a newer one.")
    monkeypatch.delitem(requeue_rules._MEASURED, incident.server.release[:2])
    incident.publish("dead", 5)
    incident.wait_until_ready("dead")
    warning = "to the archive"
    assert warning in incident.client.get(f"{incident.api_url}/messages").json()["detail"]
    assert warning in incident.post(f"{incident.api_url}/scan").json()["detail"]
    assert warning in incident.client.get(f"{incident.api_url}/scan/plan").text
    spec = ReplaySpec(vhost=incident.vhost, queue="dead", token="t", allow_policy=True)
    assert dry_run_replay(incident.broker, spec).examined == 0
    download = reverse(
        "pages:download_message", args=[incident.broker.pk], query={"vhost": incident.vhost, "name": "dead"}
    )
    assert "Nothing was read" in incident.client.post(download, {"letter": "5-00"}, follow=True).text
    assert not ArchivedMessage.objects.exists()

    response = incident.client.get(f"{incident.api_url}/messages?count=100&allow_policy=true")
    assert len(response.json()["messages"]) == COUNT + 5
    assert [read_body(row) for row in ArchivedMessage.objects.order_by("pk")] == list(map(build_body, range(COUNT)))
    incident.published["dead"] = 5
    incident.wait_until_ready("dead")
    assert set(incident.fetch_policies()) == {"defaults"}


@pytest.mark.parametrize(
    ("kind", "is_permanent"), [("policies", False), ("operator-policies", False), ("policies", True)]
)
def test_limit_that_returns_during_a_read_destroys_nothing(incident, kind, is_permanent):
    if incident.server.release < (4, 3):
        pytest.skip("Messages arrive over the limit only on 4.3 and later.")
    if is_permanent:
        incident.remove_limit()

    def restore_limit(message):
        if message.position == COUNT:
            incident.set_policy("top", {"delivery-limit": 20}, priority=500, kind=kind)

    report = peek_queue(incident.broker, incident.vhost, "dead", COUNT, each=restore_limit)
    assert report.archived == get_stored_messages().count() == COUNT - incident.count("dead")[0]
    assert not [name for name in incident.fetch_policies() if name.startswith("warren")]


def test_limit_that_returns_with_a_dead_letter_route_destroys_nothing(incident):
    incident.remove_limit()

    def restore_limit(message):
        if message.position == COUNT:
            route = {"dead-letter-exchange": "amq.direct", "message-ttl": 9_000_000}
            incident.set_policy("top", {"delivery-limit": 0, **route}, priority=500)

    peek_queue(incident.broker, incident.vhost, "dead", COUNT, each=restore_limit)
    incident.assert_intact("dead")
