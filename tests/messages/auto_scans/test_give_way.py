"""Users' actions see every message, even if they start while an automatic scan holds them all."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from brokers.jobs import worker
from brokers.jobs.models import Job
from brokers.messages.follow import read
from brokers.messages.followed import give_way
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.ledger.spec import Target
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.read_decision import plan_peek
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import get_api_as_management_user
from dashboard.accounts.audit import get_startup_actor
from dashboard.accounts.models import Role
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.operations.actions import operations
from dashboard.operations.queries.losses import count_messages_at_risk
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.messages.auto_scans.site import Site
from tests.support.builders import make_user
from tests.support.messages.dead_letters import replay, run_job_inline
from tests.support.waiting import scale_timeout, wait_until

pytestmark = pytest.mark.slow
QUEUE = "a.dlq"


@contextmanager
def hold_messages(site: Site) -> Iterator[Job]:
    """Run a scan that lingers with all messages unacked, and wait until RabbitMQ's statistics show that."""
    receive, done, runner = read._Read._receive, threading.Event(), worker.Worker(jobs_at_once=0)

    def linger(self, connection, channel, hold, max_size):
        receive(self, connection, channel, hold, max_size)
        while not done.wait(0.1):
            self._check_in(hold)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(read._Read, "_receive", linger)
        (job,) = site.schedule()
        # It needs none of the users' job slots.
        assert runner.start_waiting_jobs() == 1
        try:
            path = f"queues/{site.vhost}/{QUEUE}"
            wait_until(lambda: site.count(QUEUE) == (0, 1), 30, "the scan holds the messages")
            wait_until(lambda: site.server.api("GET", path).get("messages_unacknowledged") == 30, 30, "statistics")
            yield job
        finally:
            done.set()
            assert runner.join(scale_timeout(30))


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_actions_during_a_scan_see_every_message(broker, site: Site, kind):
    site.declare(QUEUE, 30, kind)
    site.declare("target")
    site.poll()
    place, values = (site.broker, site.vhost, QUEUE), {"vhost": site.vhost, "name": QUEUE}
    with hold_messages(site):
        facts, plan = plan_peek(*place, 100)
        assert (facts.ready, facts.consumers, plan.messages) == (30, 0, 30)
    with hold_messages(site):
        # This list feeds the timeline and the check for stuck consumers.
        consumers = get_api_as_management_user(site.broker).list_consumers_with_prefetch()
        assert site.vhost not in {consumer.queue.vhost for consumer in consumers}
        assert peek_queue(*place, 100).count == 30
    for operation in "queue.purge", "queue.delete":
        with hold_messages(site):
            (loss,) = count_messages_at_risk(site.broker, [Step(operation, values)])
            assert (loss.messages, loss.consumers) == (30, 0)
    with hold_messages(site):
        assert replay(*place, target=Target("queue", "target")).state == "done"
    site.published["target"] = 30
    site.assert_intact("target")

    site.published[QUEUE] = 0
    site.declare(QUEUE, 30, kind)
    with hold_messages(site):
        operations.run(get_startup_actor(), site.broker, OPERATIONS["queue.purge"], values, NO_CONSENT)
    assert site.count(QUEUE) == (0, 0)


def test_a_manual_scan_replaces_a_queued_automatic_scan_and_follows_a_running_one(any_broker, site: Site):
    site.declare(QUEUE, 30)
    site.poll()
    (queued,) = site.schedule()
    assert run_job_inline(start_scan(site.broker, site.vhost, QUEUE, 10, "maya")).state == "done"
    assert Job.objects.get(pk=queued.pk).state == "cancelled"
    runner = worker.Worker()
    with hold_messages(site):
        manual = start_scan(site.broker, site.vhost, QUEUE, 100, "maya")
        assert runner.start_waiting_jobs() == 0
    assert runner.start_waiting_jobs() == 1
    assert runner.join(scale_timeout(30))
    assert (Job.objects.get(pk=manual.pk).state, site.count_scanned(QUEUE)) == ("done", 30)


def test_no_scan_starts_right_after_an_action(any_broker, site: Site):
    site.declare(QUEUE, 30)
    site.poll()
    (job,) = site.schedule()
    give_way.suspend_auto_scans(site.broker.pk, site.vhost, QUEUE)
    assert run_job_inline(job).state == "cancelled"
    assert site.run_due_scans() == [QUEUE]
    assert site.count_scanned(QUEUE) == 30


def test_a_gateway_get_of_one_message_interrupts_a_scan(any_broker, site: Site):
    site.declare(QUEUE, 30)
    site.poll()
    client = GatewayClient(make_user("maya", Role.ADMINISTRATOR), site.broker)
    body = '{"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}'
    with hold_messages(site):
        messages = client.call("POST", f"queues/{site.vhost}/{QUEUE}/get", body).json()
    assert [message["properties"]["message_id"] for message in messages] == ["0"]
