"""Model-based tests that no sequence of peeks, archiving, replays, expiry and crashes loses a message."""

from collections import Counter

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.messages.identity import hash_message
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.replay import archive_pass, queue_pass, replay_pass, run
from brokers.messages.jobs.sources import queue_source
from brokers.messages.ledger import ledger, redeliveries
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchivedMessage, Place, QueueHold
from brokers.messages.reading import queue_lock
from brokers.messages.reading.consuming import reader
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.queues import counts, facts
from brokers.messages.reading.queues.planning import QueueProperties
from brokers.messages.sending.loop import mover
from brokers.messages.sending.preparing import preparation
from brokers.messages.sending.preparing.routes import Routes
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import structs
from brokers.registry.models import Broker
from brokers.topology.reading import Topology
from tests.support.examples import scale_examples
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import enqueue_replay, run_job_inline
from tests.support.simulated.model_broker import KilledError, ModelBroker, Queue, wait

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

# Exact copies without an ID.
COPY = b"copy"
KINDS = ["with an ID", "without", "copies"]
# The number of calls before a crash, which side crashes, how many acknowledgments the broker forgets, and whether it
# loses unconfirmed messages.
ACCIDENTS = st.tuples(
    st.integers(1, 150), st.sampled_from(["worker", "broker"]), st.sampled_from([0, 3, 1000]), st.booleans()
)
# The user's reaction whenever a replay is interrupted.
ASKED = st.sampled_from(["nothing", "pause", "cancel"])
LISTED = {MessageOutcome.DOUBT, MessageOutcome.HELD}


class DeadLetterQueueMachine(RuleBasedStateMachine):
    """User actions and crashes on a dead-letter queue. `arrived` counts its messages by body."""

    model: ModelBroker

    def __init__(self):
        super().__init__()
        model = type(self).model
        model.__init__()
        model.queues = {b"dead": Queue(), b"back": Queue()}
        self.arrived, self.expired = Counter(), Counter()
        self.row = Broker.objects.create(name="model", management_url="http://127.0.0.1:1")
        for kind in KINDS:
            self.arrive(20, kind)

    def teardown(self):
        self.model.dies_in = None
        self.replay(None, False, [], "nothing")
        self.replay(None, True, [], "nothing")
        Broker.objects.all().delete()
        Job.objects.all().delete()
        QueueHold.objects.all().delete()

    def assert_duplicates_are_listed(self):
        # An archived message with a duplicate note counts as listed.
        rows = ArchivedMessage.objects.filter(place=Place.HERE, note="")
        listed = {
            line.entry.digest for job in Job.objects.all() for line in ledger.iter_logged_messages(job.pk, LISTED)
        }
        messages = {one.body: hash_message(one) for one in self.model.queues[b"dead"].ready}
        messages |= {read_body(one): bytes(one.digest) for one in rows}
        at_target = self.at(b"back")
        unlisted = [body for body in messages if body in at_target and messages[body] not in listed and body != COPY]
        assert not unlisted, f"At the target and not listed: {unlisted}"

    def at(self, queue):
        return Counter(one.body for one in self.model.queues[queue].ready)

    def in_archive(self):
        return Counter(read_body(one) for one in ArchivedMessage.objects.filter(place=Place.HERE))

    @rule(count=st.integers(1, 30), kind=st.sampled_from(KINDS))
    def arrive(self, count, kind):
        for _ in range(count):
            body = COPY if kind == "copies" else b"%d" % self.arrived.total()
            ident = body if kind == "with an ID" else None
            properties = encode_properties(Properties(message_id=ident, delivery_mode=2))
            self.model.queues[b"dead"].ready.append(Delivery(0, False, b"", b"work", properties, body))
            self.arrived[body] += 1

    @rule(count=st.integers(1, 3))
    def expire(self, count):
        ready = self.model.queues[b"dead"].ready
        for _ in range(min(count, len(ready))):
            self.expired[ready.popleft().body] += 1

    @rule(count=st.integers(1, 60), accident=ACCIDENTS)
    def peek(self, count, accident):
        self.survive(lambda: peeking.peek_queue(self.row, "/", "dead", count, allow_policy=bool(count % 2)), accident)

    @rule(count=st.integers(1, 60), accident=ACCIDENTS)
    def archive(self, count, accident):
        self.survive(lambda: archiving.archive_messages(self.row, "/", "dead", count, "ada"), accident)

    @rule(
        first=st.none() | st.integers(1, 40),
        from_archive=st.booleans(),
        accidents=st.lists(ACCIDENTS, max_size=3),
        asked=ASKED,
    )
    def replay(self, first, from_archive, accidents, asked):
        job = enqueue_replay(
            self.row, "/", target=Target("queue", queue="back"), first=first, from_archive=from_archive
        )
        while job.is_live:
            self.survive(lambda: run_job_inline(job), accidents.pop() if accidents else None)
            job.refresh_from_db()
            if job.state == JobState.PAUSED:
                jobs.resume_job(job.pk)
                asked = "nothing"
            elif job.is_live and asked != "nothing":
                {"pause": jobs.pause_job, "cancel": jobs.cancel_job}[asked](job.pk)
            job.refresh_from_db()
        assert job.state == "done" or asked == "cancel", job.detail
        if first is None and not from_archive and job.state == JobState.DONE:
            self.assert_duplicates_are_listed()

    def survive(self, act, accident=None):
        """Run an action that may crash, and expire the leases of the crashed process."""
        model = self.model
        if accident is not None:
            model.dies_in, model.victim, model.forgets, model.loses_unconfirmed = accident
        try:
            act()
        except KilledError:
            QueueHold.objects.update(claimed_until_ms=0)
            Job.objects.update(claimed_until_ms=0)
        except BrokerError, queue_lock.QueueBusyError:
            # The next action reconnects.
            QueueHold.objects.update(claimed_until_ms=0)
        model.dies_in = None

    @invariant()
    def no_message_is_lost(self):
        there = self.at(b"back") + self.at(b"dead") + self.in_archive() + self.expired
        assert not self.arrived - there

    @invariant()
    def no_message_is_sent_twice(self):
        assert not self.at(b"back") - self.arrived


@pytest.fixture
def model(monkeypatch):
    """An in-memory broker that replaces all of Warren's calls to a real one."""
    made = ModelBroker()
    # The management API of a broker that has just started reports no metrics.
    made.has_figures = True

    def read_queue(_broker, _vhost, queue, wanted):
        ready = len(made.queues[queue.encode()].ready)
        record = structs.Queue(messages=ready if made.has_figures else None)
        return facts.QueueInfo(QueueProperties("4.0.5", "classic", wanted, ready), record=record)

    monkeypatch.setattr(facts, "fetch_queue_info", read_queue)
    monkeypatch.setattr(facts, "get_queue_amqp_address", lambda *_: None)
    for module in (peeking, counts, archiving, archive_pass, queue_pass, run):
        monkeypatch.setattr(module, "connect", made.connect)
    for module in (archive_pass, queue_pass, run):
        monkeypatch.setattr(module, "get_amqp_address", lambda *_: None)
    for module in (queue_pass, redeliveries):
        monkeypatch.setattr(module, "fetch_last_restart_ms", lambda _: made.restarted_ms)
    for module in (mover, queue_source):
        monkeypatch.setattr(module, "wait_for_io", wait)
    for module in (archive_pass, queue_pass):
        monkeypatch.setattr(module, "require_no_resource_alarm", lambda _: None)
    monkeypatch.setattr(replay_pass, "fetch_routes", lambda *_, **__: Routes(Topology({}, {}, ())))
    monkeypatch.setattr(preparation, "_has_impersonator_tag", lambda _: False)
    monkeypatch.setattr(run, "_sleep_interruptibly", lambda running, _: running.raise_if_stop_requested())
    monkeypatch.setattr(reader, "_SILENCE_S", 0.0)
    monkeypatch.setattr(counts, "_BACK_WITHIN_S", 0.0)
    monkeypatch.setattr(counts, "_COUNTING_S", 0.0)
    return made


def test_canceling_a_replay_does_not_cause_duplicates(model):
    class Machine(DeadLetterQueueMachine):
        pass

    Machine.model = model
    people = Machine()
    people.replay(None, False, [(25, "worker", 0, False)], "cancel")
    assert 0 < people.at(b"back").total() <= 20
    people.replay(None, False, [], "nothing")
    people.no_message_is_sent_twice()


def test_pausing_after_a_lost_connection_causes_no_duplicates(model, monkeypatch):
    class Machine(DeadLetterQueueMachine):
        pass

    Machine.model = model
    people, moved, passes_begun = Machine(), mover.MessageMover.run, []

    def pause_the_second(moving):
        passes_begun.append(moving)
        if len(passes_begun) == 2:
            jobs.pause_job(moving.running.job.pk)
            moving.running._sync_at = 0
        moved(moving)

    monkeypatch.setattr(mover.MessageMover, "run", pause_the_second)
    # Drop the connection without a restart, which would signal that messages may be redelivered.
    monkeypatch.setattr(model, "kill", model.hang_up)
    # By then all messages are confirmed, but no acknowledgment has been sent.
    people.replay(None, False, [(32, "broker", 0, False)], "nothing")
    assert len(passes_begun) == 3
    people.replay(None, False, [], "nothing")
    people.no_message_is_sent_twice()


@pytest.mark.hypothesis
def test_no_sequence_of_actions_loses_a_message(model):
    class Machine(DeadLetterQueueMachine):
        pass

    Machine.model = model
    run_state_machine_as_test(
        Machine,
        settings=settings(
            max_examples=scale_examples(40),
            stateful_step_count=12,
            deadline=None,
            derandomize=True,
            phases=(Phase.explicit, Phase.generate),
            suppress_health_check=list(HealthCheck),
        ),
    )
