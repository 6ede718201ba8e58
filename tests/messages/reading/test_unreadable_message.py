"""RabbitMQ closes an AMQP 0-9-1 connection that is sent an AMQP 1.0 message with a UUID property."""

import uuid

import pytest
from pika.exceptions import ConnectionClosedByBroker

from brokers.core import clock
from brokers.detection.detectors import disappearances
from brokers.messages.follow.status import get_auto_scan_status
from brokers.messages.jobs.replay import run
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading import lock_cleanup
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.rabbitmq.amqp10 import codec, session
from brokers.rabbitmq.errors import BrokerError
from dashboard.accounts.models import AuditEntry
from tests.messages.auto_scans.site import poll_now
from tests.messages.reading.conftest import Incident
from tests.messages.reading.test_policy_sync import sync
from tests.support.messages.collecting import collect_now, confirm_collecting
from tests.support.messages.dead_letters import replay
from tests.support.messages.peeks import build_amqp_address
from tests.support.rabbitmq.own_broker import run_production_broker
from tests.support.waiting import wait_until
from tests.support.warren.detectors import run_detector

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
QUEUE = "parcels.dlq"


@pytest.fixture
def fill(monkeypatch):
    """Return a function that declares a queue with the unreadable message, followed by nine others."""
    monkeypatch.setattr(run, "GIVE_UP_AFTER_S", 90)
    encode = codec.encode
    monkeypatch.setattr(codec, "encode", lambda one: b"\x98" + one.bytes if isinstance(one, uuid.UUID) else encode(one))

    def fill_queue(incident, arguments):
        if incident.server.release < (4, 0):
            pytest.skip("AMQP 1.0 is built in from 4.0 on.")
        incident.channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum", **arguments})
        sender = session.Session(build_amqp_address(incident.server, incident.vhost), 30)
        sender.open("parcels")
        sender.begin()
        sender._attach_link(session._SENDER, f"/queues/{QUEUE}")
        properties = codec.Described(0x74, {"tenant": uuid.uuid4()})
        sender._send_transfer(session._SENDER, properties, codec.Described(session._DATA, b"parcel"))
        assert sender.is_publish_accepted()
        sender.close()
        incident.published[QUEUE] = 1
        incident.publish(QUEUE, 9)
        incident.poll()

    return fill_queue


def replay_to_work(incident):
    return replay(incident.broker, incident.vhost, QUEUE, target=Target(kind="queue", queue="work"))


def test_replay_stops_after_two_attempts_and_keeps_the_messages(incident, fill):
    incident.set_policy("defaults", {"delivery-limit": 1})
    fill(incident, {})
    job = replay_to_work(incident)
    assert (job.state, job.progress["passes"]) == ("failed", 2)
    assert "two attempts" in job.detail
    if incident.server.release < (4, 3):
        assert incident.count(QUEUE)[0] == 9
        assert incident.list_problems()[0].messages == 1
        return
    # The queue's own policy sets the limit, so an operator policy can't lift it.
    assert "remove it before another client requeues" in job.detail
    incident.wait_until_ready(QUEUE)
    lock_cleanup.release_abandoned_locks()
    assert not [name for name in incident.fetch_policies() if name.startswith("no-delivery-limit")]


def test_operator_policy_protects_the_messages_of_interrupted_reads(incident, fill):
    incident.require_operator_policy()
    if incident.server.release < (4, 3):
        pytest.skip("Only 4.3 and later need a raised limit.")
    fill(incident, {})
    assert f"no-delivery-limit-{QUEUE}" in replay_to_work(incident).detail
    assert AuditEntry.objects.filter(action="policy_copy.keep").exists()
    lock_cleanup.release_abandoned_locks()
    sync(incident)
    for _ in range(21):
        consumer = incident.server.connect(incident.vhost).channel()
        with pytest.raises(ConnectionClosedByBroker):
            list(consumer.consume(QUEUE, inactivity_timeout=10))
        incident.wait_until_ready(QUEUE)


def test_messages_left_in_a_safety_queue_are_a_problem(incident, fill):
    # The safety queue must not inherit this limit.
    incident.set_policy("defaults", {"max-length": 0, "queue-mode": "lazy"})
    fill(incident, {"x-delivery-limit": 1})
    job = replay_to_work(incident)
    assert job.state == "failed"
    wait_until(lambda: lock_cleanup.release_abandoned_locks() and incident.list_problems(), 60, "there is a problem")
    queues = incident.server.api("GET", f"queues/{incident.vhost}")
    [safety] = [queue["name"] for queue in queues if queue["name"].startswith("warren.safety.")]
    [problem] = incident.list_problems()
    assert safety in problem.detail
    assert safety in job.detail
    assert problem.messages == incident.count(safety)[0] == 10 - incident.count(QUEUE)[0]
    assert peek_queue(incident.broker, incident.vhost, QUEUE, 1).count <= 1

    body = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    incident.server.api("POST", f"queues/{incident.vhost}/{safety}/get", body, expect=(500,))
    wait_until(lambda: not lock_cleanup.release_abandoned_locks(), 60, "the safety queue is gone")
    assert ArchivedMessage.objects.count() + incident.count(QUEUE)[0] == 9
    assert (incident.list_problems(), set(incident.fetch_policies())) == ([], {"defaults"})


@pytest.mark.parametrize("mode", ["scan", "collect"])
def test_following_stops_and_a_peek_explains_why(incident, fill, mode):
    fill(incident, {"x-delivery-limit": -1})
    if mode == "collect":
        confirm_collecting(incident.broker, incident.vhost, QUEUE)
    for _ in range(3):
        collect_now(incident.broker)
        incident.run_due_scans(clock.DAY_MS)
        incident.wait_until_ready(QUEUE)
    assert "Two reads" in get_auto_scan_status(incident.broker, incident.vhost, QUEUE).reason
    with pytest.raises(BrokerError) as failure:
        peek_queue(incident.broker, incident.vhost, QUEUE, 10)
    assert "AMQP 1.0" in failure.value.remedy


@pytest.fixture
def quiet_incident(transactional_db, tmp_path):
    """Other tests' deliveries would explain a purge."""
    with run_production_broker(tmp_path / "rabbitmq") as server:
        incident = Incident(server, server.make_vhost())
        with incident.connection:
            yield incident


def test_messages_in_a_safety_queue_are_not_reported_as_purged(quiet_incident, fill):
    incident = quiet_incident

    def list_purged_queues():
        incident.connection.sleep(2)
        poll_now(incident.broker.pk)
        findings = run_detector(disappearances.DETECTOR, incident.broker).findings
        return [one.name for one in findings if one.vhost == incident.vhost]

    fill(incident, {"x-delivery-limit": 0})
    for _ in range(8):
        assert not list_purged_queues()
    job = replay_to_work(incident)
    assert (job.state, "missing" in job.detail, incident.count(QUEUE)[0]) == ("failed", False, 0)
    # This later purge shows when the detector has judged both queues.
    incident.channel.queue_purge("dead")
    wait_until(list_purged_queues, 120, "the purge is reported")
    assert list_purged_queues() == ["dead"]
