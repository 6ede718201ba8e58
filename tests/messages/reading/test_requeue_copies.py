"""A message that a requeue could destroy is stored first, and its copy stays until it is known to have survived."""

import time

import pytest

from brokers.core import clock
from brokers.messages.ledger.spec import MessageSelection, Target
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.consuming import requeue_copies
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.delivery_limit.requeue_verdicts import settle_requeue_copies
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.queues import facts
from brokers.messages.store import storage
from brokers.messages.store.safety_copies import get_safety_copies
from tests.messages.auto_scans.site import build_body, poll_now
from tests.messages.content.conftest import make_api_caller
from tests.messages.reading.conftest import COUNT, Incident
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import replay
from tests.support.rabbitmq.own_broker import run_production_broker
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
BODIES = [build_body(number) for number in range(COUNT)]


def peek(incident, **options):
    return peek_queue(incident.broker, incident.vhost, "dead", COUNT, **options)


def scan(incident):
    incident.run_due_scans(clock.DAY_MS)


def replay_nothing(incident):
    selection = MessageSelection(digests=("00" * 16,))
    replay(incident.broker, incident.vhost, "dead", target=Target(kind="queue", queue="work"), select=selection)


def list_stored(rows=None):
    rows = storage.get_messages_with_content() if rows is None else rows
    return sorted(read_body(row) for row in rows)


def lift_limit(incident):
    """The operator's own policy lifts the limit, and the messages go over the default."""
    incident.set_policy("defaults", {"delivery-limit": 10**9})
    incident.set_policy("below", {"delivery-limit": 20}, priority=-1)
    if incident.server.release < (4, 3):
        incident.crash_consumers("dead", 21)
    incident.wait_until_ready("dead")
    incident.poll()


def restore_limit_after_last_check(incident, monkeypatch, limit):
    fetch = facts.fetch_reported_queue_info

    def fetch_then_restore(*arguments):
        info = fetch(*arguments)
        if incident.count("dead")[0] < COUNT:
            incident.set_policy("top", {"delivery-limit": limit}, priority=500)
            # The queue applies a policy a moment after the response.
            time.sleep(0.5)
        return info

    monkeypatch.setattr(facts, "fetch_reported_queue_info", fetch_then_restore)


def settle(incident):
    poll_now(incident.broker.pk)
    settle_requeue_copies()


@pytest.mark.parametrize("read", [peek, scan, replay_nothing])
def test_limit_that_returns_after_the_last_check_destroys_nothing(incident, monkeypatch, read):
    lift_limit(incident)
    restore_limit_after_last_check(incident, monkeypatch, 20)
    read(incident)
    wait_until(lambda: settle(incident) or get_safety_copies().exists(), 90, "the copies are safety copies")
    assert incident.count("dead")[0] == 0
    assert list_stored(get_safety_copies()) == BODIES


def test_new_lower_limit_destroys_nothing(incident, monkeypatch):
    incident.channel.queue_purge("dead")
    incident.published["dead"] = 0
    incident.publish("dead", COUNT)
    incident.set_policy("defaults", {"delivery-limit": 10**9})
    incident.crash_consumers("dead", 3)
    incident.wait_until_ready("dead")
    peek(incident)
    assert not ArchivedMessage.objects.exists()

    restore_limit_after_last_check(incident, monkeypatch, 2)
    peek(incident)
    assert (incident.count("dead")[0], list_stored()) == (0, BODIES)


def test_identical_message_doesnt_release_the_copy_of_a_lost_one(incident, monkeypatch):
    def publish_and_requeue(times):
        incident.published["dead"] = 0
        incident.publish("dead", COUNT)
        incident.crash_consumers("dead", times)
        incident.wait_until_ready("dead")

    incident.channel.queue_purge("dead")
    incident.set_policy("defaults", {"delivery-limit": 10**9})
    publish_and_requeue(5)
    with monkeypatch.context() as patch:
        restore_limit_after_last_check(incident, patch, 4)
        peek(incident)
    assert (incident.count("dead")[0], list_stored()) == (0, BODIES)

    publish_and_requeue(1)
    assert peek(incident).count == COUNT
    assert list_stored() == BODIES


def test_messages_that_a_failed_read_never_showed_are_stored_too(incident, monkeypatch):
    def fail(_):
        raise ConnectionResetError

    lift_limit(incident)
    restore_limit_after_last_check(incident, monkeypatch, 20)
    with pytest.raises(ConnectionResetError):
        peek(incident, each=fail)
    wait_until(lambda: incident.count("dead")[0] + len(list_stored()) == COUNT, 30, "no message is missing")
    assert len(set(list_stored())) == len(list_stored()) > 0


def test_copies_without_proof_become_safety_copies_until_a_read_finds_the_messages(incident, clock):
    lift_limit(incident)
    for _ in range(3):
        peek(incident)
        settle_requeue_copies()
        assert (list_stored(), get_safety_copies().count()) == (BODIES, 0)
    clock.advance(requeue_copies.PROOF_WITHIN_MS / 1000 + 1)
    settle_requeue_copies()
    assert list_stored(get_safety_copies()) == BODIES

    job = replay(incident.broker, incident.vhost, "dead", target=Target(kind="queue", queue="work"))
    assert (job.state, list_stored()) == ("done", [])


def test_refused_gateway_get_keeps_messages_that_arrived_over_their_limit(incident):
    incident.channel.basic_publish("", "dead", b'{"password": "hunter2"}')
    incident.published["dead"] += 1
    incident.wait_until_ready("dead")
    body = {"count": COUNT + 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    url = f"/rabbitmq/{incident.broker.pk}/api/queues/{incident.vhost}/dead/get"
    for _ in range(2):
        assert "Nothing was consumed" in make_api_caller(incident.admin)("POST", url, body).text
        incident.wait_until_ready("dead")


def test_refused_gateway_get_reports_that_it_changed_the_order(incident):
    incident.channel.queue_purge("dead")
    for body in (b'{"password": "hunter2"}', b"2", b"3"):
        incident.channel.basic_publish("", "dead", body)
    incident.published["dead"] = 3
    incident.wait_until_ready("dead")
    body = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    url = f"/rabbitmq/{incident.broker.pk}/api/queues/{incident.vhost}/dead/get"
    assert REORDERED not in make_api_caller(incident.admin)("POST", url, body).text
    peek(incident)
    assert REORDERED in make_api_caller(incident.admin)("POST", url, body).text


def test_copies_dont_count_as_messages_that_left(incident):
    lift_limit(incident)
    scan(incident)
    peek(incident)
    groups = incident.client.get("/api/v1/failure-groups").json()
    assert [group["count"] for group in groups["items"]] == [COUNT]


def test_read_stops_when_the_disk_is_almost_full(incident, monkeypatch):
    lift_limit(incident)
    monkeypatch.setattr(requeue_copies, "_BATCH", 1)
    monkeypatch.setattr(requeue_copies, "is_disk_low", lambda: True)
    monkeypatch.setattr("brokers.messages.reading.peek.queue_read.WINDOW", 5)
    report = peek(incident)
    assert (report.count < COUNT, "Free up disk space" in report.fewer) == (True, True)
    incident.wait_until_ready("dead")


def test_unchanged_drop_counter_deletes_the_copies(transactional_db, tmp_path):
    # Other tests' messages would raise a shared broker's counter.
    with run_production_broker(tmp_path / "rabbitmq") as server:
        incident = Incident(server, server.make_vhost())
        with incident.connection:
            peek(incident)
            assert list_stored() == BODIES
            wait_until(lambda: settle(incident) or not list_stored(), 90, "the copies are deleted")
            incident.assert_intact("dead")
