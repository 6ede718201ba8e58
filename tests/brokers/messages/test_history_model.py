"""After any sequence of actions and crashes, a search has one result for each message, and an erasure is complete."""

import json
from collections import Counter
from types import SimpleNamespace

import pytest
from django.test import Client
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from brokers.jobs.models import Job
from brokers.messages.identity import hash_message
from brokers.messages.index import arrivals, draft
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.erase.job_copies import erase_copies
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.ledger import ledger
from brokers.messages.ledger.attachment import Attachment
from brokers.messages.ledger.replay_job import start_replay
from brokers.messages.ledger.spec import (
    ArchiveSpec,
    DeleteSpec,
    Edit,
    MessageSelection,
    PutBackInArchiveSpec,
    PutBackSpec,
    ReplaySpec,
    Target,
)
from brokers.messages.models import ArchivedMessage, Place, QueueHold, Reason, Scan, ScanKind
from brokers.messages.reading import queue_lock
from brokers.messages.sending.preparing import put_back
from brokers.messages.sending.publishing.property_checks import PublishRules
from brokers.messages.store import segments
from brokers.messages.store.undo_copies import get_ids_of_jobs_with_copies, iter_undo_copies
from brokers.messages.store.upkeep import maintain_archive
from brokers.messages.tasks import tidy_scans
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.brokers.messages.test_model import ACCIDENTS, model
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_broker, make_user
from tests.support.examples import scale_examples
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import run_job_inline
from tests.support.messages.scans import update_indexes
from tests.support.messages.stored_text import read_all_tables
from tests.support.simulated.model_broker import KilledError, ModelBroker, Queue

__all__ = ["model"]
pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

# Several messages with this name are identical.
TWIN = "twinx"
BACK = Target("queue", queue="back")
SOMETIMES = st.none() | st.none() | ACCIDENTS
FEW = st.integers(1, 4)
CHOICE = st.integers(0, 50)


def build_body(name):
    return json.dumps({"order": name}).encode()


def count_names(bodies):
    return Counter(json.loads(body)["order"] for body in bodies)


class HistoryMachine(RuleBasedStateMachine):
    """The queue and the archive are the model. `doubled` has the messages of which a crash may have made two."""

    model: ModelBroker
    client: Client

    def __init__(self):
        super().__init__()
        self.model.__init__()
        self.model.queues = {b"dead": Queue(), b"back": Queue()}
        self.row = make_broker("model")
        self.arrived = Counter()
        self.doubled = set()
        # The messages that have left the queue without Warren since the last peek.
        self.expired = Counter()
        self.arrive(6, is_twin=False)
        self.arrive(2, is_twin=True)

    @initialize(peeks=st.booleans(), archives=st.booleans(), deletes=st.booleans())
    def start_with_undo_copies(self, peeks, archives, deletes):
        """Otherwise, few sequences would get as far as putting a copy back."""
        if peeks:
            self.peek(100, None)
        if archives:
            self.archive(4, is_job=False, accident=None)
            update_indexes()
        self.replay_or_delete(3, from_archive=archives, deletes=deletes, keeps_undo=True, accident=None)

    def teardown(self):
        for table in (Broker, Job, QueueHold):
            table.objects.all().delete()

    def at(self, queue):
        return count_names(one.body for one in self.model.queues[queue].ready)

    def in_archive(self, place=Place.HERE):
        return count_names(map(read_body, ArchivedMessage.objects.filter(place=place)))

    def search(self):
        response = self.client.get("/api/v1/messages/search", {"q": "order", "page_size": 200})
        assert response.status_code == 200, response.content
        return [(result["preview"].split()[-1], result) for result in response.json()["items"]]

    @rule(count=FEW, is_twin=st.booleans())
    def arrive(self, count, is_twin):
        for _ in range(count):
            number = self.arrived.total()
            name = TWIN if is_twin else f"name{number}x"
            properties = Properties(message_id=b"%d" % number if number % 2 and not is_twin else None, delivery_mode=2)
            self.model.queues[b"dead"].ready.append(
                Delivery(0, False, b"", b"dead", encode_properties(properties), build_body(name))
            )
            self.arrived[name] += 1

    @rule(count=FEW)
    def expire_in_queue(self, count):
        ready = self.model.queues[b"dead"].ready
        self.expired += count_names(ready.popleft().body for _ in range(min(count, len(ready))))

    @rule(reason=st.sampled_from([Reason.PEEKED, Reason.UNDO]))
    def expire_in_store(self, reason):
        if reason is Reason.PEEKED:
            Scan.objects.filter(kind=ScanKind.PEEK).update(expires_ms=1)
        else:
            segments.get_segments(reason).update(expires_ms=1)
        maintain_archive()
        tidy_scans()
        update_indexes()
        assert not segments.get_segments(reason).exists()

    @rule(limit=st.sampled_from([3, 100, 100]), accident=SOMETIMES)
    def peek(self, limit, accident):
        job = self.finish(start_scan(self.row, "/", "dead", limit, "ada"), accident)
        if job.state == "done" and limit == 100 and accident is None:
            self.expired.clear()
            assert Counter(name for name, result in self.search() if result["state"] == "queued") == self.at(b"dead")

    @rule(count=FEW, is_job=st.booleans(), accident=SOMETIMES)
    def archive(self, count, is_job, accident):
        if is_job:
            self.run(ArchiveSpec("/", "dead", first=count), accident)
        else:
            self.survive(lambda: archiving.archive_messages(self.row, "/", "dead", count, "ada"), accident)

    @rule(count=FEW, from_archive=st.booleans(), deletes=st.booleans(), keeps_undo=st.booleans(), accident=SOMETIMES)
    def replay_or_delete(self, count, from_archive, deletes, keeps_undo, accident):
        options = {"first": count, "from_archive": from_archive, "keeps_undo": keeps_undo}
        spec = DeleteSpec("/", "dead", **options) if deletes else ReplaySpec("/", "dead", target=BACK, **options)
        self.run(spec, accident)

    @precondition(lambda self: self.model.queues[b"dead"].ready)
    @rule(choice=CHOICE, accident=SOMETIMES)
    def edit(self, choice, accident):
        ready = self.model.queues[b"dead"].ready
        original = ready[choice % len(ready)]
        select = MessageSelection(digests=(hash_message(original).hex(),))
        spec = ReplaySpec("/", "dead", target=BACK, select=select, first=1, is_edited=True, keeps_undo=True)
        name = f"edit{self.arrived.total()}x"
        self.arrived[name] += 1
        self.run(spec, accident, Attachment(edit=Edit(original.properties, build_body(name))))

    @rule(count=FEW, accident=SOMETIMES)
    def put_back_from_archive(self, count, accident):
        self.run(PutBackSpec("/", "dead", first=count), accident)

    @precondition(lambda _: get_ids_of_jobs_with_copies().exists())
    @rule(choice=CHOICE, in_archive=st.booleans(), accident=SOMETIMES)
    def undo(self, choice, in_archive, accident):
        ids = sorted({row["job_id"] for row in get_ids_of_jobs_with_copies()})
        kind = PutBackInArchiveSpec if in_archive else PutBackSpec
        self.run(kind("/", "dead", undo_of=ids[choice % len(ids)]), accident)

    @rule(choice=CHOICE, erases_last_copies=st.booleans())
    def erase(self, choice, erases_last_copies):
        found = [(name, result) for name, result in self.search() if result["state"] != "queued"]
        if not found:
            return
        name, result = found[choice % len(found)]
        path = f"/api/v1/brokers/{self.row.pk}/messages/erase"
        body = {"vhost": "/", "queue": "dead", "digest": result["digest"], "expected_messages": 1000}
        rows = ArchivedMessage.objects.exclude(segment=None)
        waiting = [row.pk for row in rows if read_body(row) == build_body(name)]
        before = self.in_archive()
        if waiting:
            assert self.client.post(path, body, "application/json").status_code != 200
            assert self.in_archive() == before
        body["last_copies"] = waiting if erases_last_copies else []
        response = self.client.post(path, body, "application/json")
        if response.status_code != 200:
            assert "still in dead" in response.text
            assert self.at(b"dead")[name] or self.expired[name] or name in self.doubled or name.startswith("edit")
        elif waiting and not erases_last_copies:
            assert self.in_archive() == before
        else:
            del before[name]
            assert self.in_archive() == before
            assert name.encode() not in read_all_tables()

    @precondition(lambda _: get_ids_of_jobs_with_copies().exists())
    @rule(choice=CHOICE)
    def erase_job(self, choice):
        ids = sorted({row["job_id"] for row in get_ids_of_jobs_with_copies()})
        job = Job.objects.get(pk=ids[choice % len(ids)])
        names = count_names(message.body for _, message in iter_undo_copies(job.pk))
        erase_copies(job)
        tables = read_all_tables()
        for name in names.keys() - self.doubled - {TWIN}:
            assert name.encode() not in tables

    def run(self, spec, accident, attachment=None):
        job = self.finish(start_replay(self.row, spec, "ada", attachment=attachment), accident)
        assert job.state == "done", job.detail

    def finish(self, job, accident):
        while job.is_live:
            self.survive(lambda: run_job_inline(job), accident)
            accident = None
            job.refresh_from_db()
        return job

    def survive(self, act, accident):
        """Run an action that may crash, and expire the leases of the crashed process."""
        broker = self.model
        if accident is not None:
            broker.dies_in, broker.victim, broker.forgets, broker.loses_unconfirmed = accident
        try:
            act()
        except KilledError, BrokerError, queue_lock.QueueBusyError:
            QueueHold.objects.update(claimed_until_ms=0)
            Job.objects.update(claimed_until_ms=0)
        broker.dies_in = None
        if accident is not None:
            self.note_doubles()

    def note_doubles(self):
        """A message is doubled if it is in the queue although Warren has archived, deleted or sent it."""
        handled = set(map(bytes, ArchivedMessage.objects.values_list("digest", flat=True)))
        for job in Job.objects.all():
            handled.update(line.entry.digest for line in ledger.iter_logged_messages(job.pk))
        ready = self.model.queues[b"dead"].ready
        self.doubled.update(count_names(one.body for one in ready if one.redelivered and hash_message(one) in handled))
        self.doubled.update(self.in_archive(Place.COPY))
        self.doubled.update(self.at(b"dead") & self.in_archive())
        self.doubled.update(name for name, count in self.in_archive().items() if count > self.arrived[name])

    @invariant()
    def search_agrees_with_the_model(self):
        results = self.search()
        found = Counter(name for name, _ in results)
        for name, count in found.items():
            assert count <= self.arrived[name] or name in self.doubled, [one for one in results if one[0] == name]
        queued = Counter(name for name, result in results if result["state"] == "queued")
        assert set(queued - self.at(b"dead") - self.expired) <= self.doubled
        left = Counter(name for name, result in results if result["state"] in {"deleted", "replayed"})
        for name in left.keys() - self.doubled:
            assert left[name] + self.at(b"dead")[name] + self.in_archive()[name] <= self.arrived[name], results
        archived = Counter(name for name, result in results if result["state"] == "archived")
        assert not self.in_archive() - archived
        assert set(archived - self.in_archive()) <= self.doubled
        for job_id in {row["job_id"] for row in get_ids_of_jobs_with_copies()}:
            kept = Counter(name for name, result in results if "undo" in result["copies"])
            assert not count_names(message.body for _, message in iter_undo_copies(job_id)) - kept
        edits = segments.get_segments(Reason.EDIT).values_list("pk", flat=True)
        assert set(count_names(segments.read_segment(pk)[0].body for pk in edits)) <= set(found)
        assert set(self.in_archive(Place.COPY)) <= set(found)


@pytest.mark.hypothesis
def test_search_and_erasure_agree_with_the_model(model, monkeypatch):
    monkeypatch.setattr(arrivals, "SEGMENT_MESSAGES", 3)
    monkeypatch.setattr(arrivals, "BLOCK_SEGMENTS", 2)
    monkeypatch.setattr(draft, "SMALL_READ", 4)
    monkeypatch.setattr(put_back, "get_amqp_address", lambda *_: SimpleNamespace(username="guest"))
    monkeypatch.setattr(put_back, "fetch_publish_rules", lambda *_: PublishRules("4.0.5", "guest"))
    monkeypatch.setattr(put_back, "fetch_queue_capacity", lambda *_: None)

    class Machine(HistoryMachine):
        client = client_of(make_user("ada", Role.ADMINISTRATOR))

    Machine.model = model
    run_state_machine_as_test(
        Machine,
        settings=settings(
            max_examples=scale_examples(100, quick=5),
            stateful_step_count=14,
            deadline=None,
            derandomize=True,
            phases=(Phase.explicit, Phase.generate),
            suppress_health_check=list(HealthCheck),
        ),
    )
