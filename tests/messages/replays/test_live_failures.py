"""While unrelated messages keep failing into a default quorum queue, a replay's outcome matches the handler's count."""

from contextlib import contextmanager

import pytest

from brokers.jobs.models import Job
from brokers.jobs.services import resume_job
from brokers.messages.follow.collecting import job as collecting_job
from brokers.messages.follow.collecting.schedule import start_collecting
from brokers.messages.follow.scheduler import start_next_scan
from brokers.messages.followed.models import AutoScanRule
from brokers.messages.index.store import get_usable_scans
from brokers.messages.ledger.spec import DeleteSpec, Target
from brokers.messages.models import ArchiveSettings, RepeatFailure
from brokers.messages.reading.peek import peeking
from brokers.messages.sending.watch import collecting, failures
from brokers.messages.sending.watch.repeat_failures import delete_old_failures
from brokers.messages.store.storage import get_stored_messages
from brokers.registry.selection import NameSelection
from dashboard.accounts.audit import get_startup_actor
from dashboard.messages.actions.auto_scans import load_rule, save_rule
from dashboard.messages.actions.put_back import start_undo_put_back
from tests.messages.auto_scans.site import poll_now
from tests.support.messages.collecting import collect_now, confirm_collecting
from tests.support.messages.dead_letters import Shop, register_test_broker, replay, run_job_inline
from tests.support.messages.outcomes import Application, check_result, expire_numbers, repeating, wait_for_headline
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(300)]
PAGE = {"target": Target("own_queue"), "pause_on_failures": True, "max_backlog": 100, "allow_policy": True}
LIVE_FAILURE = -1
LIVE_SUCCESS = -2


class Incident:
    def __init__(self, broker, vhost):
        self.shop = Shop(broker, vhost, "quorum")
        self.row = register_test_broker(broker)
        self.vhost = vhost
        self.fails = lambda _: False
        # What the handler has rejected.
        self.failed = []
        self.unrelated = 0
        # On these versions, each peek uses up a redelivery.
        self.is_countable = broker.version not in {"4.0", "4.1", "4.2"}
        self._is_collected = False

    def replay(self, **options):
        return replay(self.row, self.vhost, **PAGE | {"from_archive": self._is_collected} | options)

    def leave_in_queue(self):
        """Add the rule for automatic scans, with its policy."""
        rule = load_rule(self.row, self.vhost, NameSelection(("dead",)))
        rule.raise_delivery_counts = True
        save_rule(get_startup_actor(), rule, [(self.vhost, "dead")], allow_policy=True)

    def scan_if_due(self):
        poll_now(self.row.pk)
        if job := start_next_scan(self.row.pk):
            assert run_job_inline(job).state != "failed"

    def start_collecting(self):
        confirm_collecting(self.row, self.vhost, "dead")
        self._is_collected = True
        self.collect_all()

    def collect_if_due(self):
        if job := start_collecting(self.row.pk):
            assert run_job_inline(job).state == "done"

    def collect_all(self):
        collect_now(self.row)
        assert self.shop.count("dead") == 0

    @contextmanager
    def serve(self, live=(LIVE_FAILURE,)):
        """Run the consumer, and publish the `live` messages 20 times per second."""
        with self.shop.broker.connect(self.vhost) as connection:
            channel = connection.channel()

            def publish():
                for number in live:
                    channel.basic_publish("orders", "order.created", b"%d" % number)

            with Application(self.shop, self._handle, prefetch=10, work_s=0.005), repeating(publish, 0.05):
                yield

    def _handle(self, number):
        if number < 0:
            self.unrelated += number == LIVE_FAILURE
            return number == LIVE_FAILURE
        if has_failed := self.fails(number):
            self.failed.append(number)
        return has_failed


@pytest.fixture
def incident(broker, vhost, monkeypatch):
    monkeypatch.setattr(collecting_job, "LINGER_S", 0)
    incident = Incident(broker, vhost)
    yield incident
    incident.shop.close()


@pytest.fixture
def no_peeks(monkeypatch):
    monkeypatch.setattr(peeking, "peek_queue", lambda *_, **__: pytest.fail("Warren peeked."))


@pytest.mark.parametrize(
    ("has_rule", "bad", "headline"),
    [
        (False, 0, "600 sent, none failed again"),
        (False, 12, "12 of 600 failed again"),
        (True, 12, "12 of 600 failed again"),
    ],
)
def test_left_in_queue_healthy_replay(incident, has_rule, bad, headline):
    expire_numbers(incident.shop, 2600)
    incident.fails = lambda number: bad and number % 50 == 0
    if has_rule:
        incident.leave_in_queue()
    with incident.serve():
        job = incident.replay(first=600, rate=60, allow_policy=not has_rule)
        assert job.state == "done", job.detail
        wait_for_headline(job, headline if incident.is_countable or has_rule else "Up to")
    assert (len(incident.failed), incident.unrelated > 120) == (bad, True)
    assert len(incident.shop.broker.api("GET", f"policies/{incident.vhost}")) <= has_rule
    assert not get_stored_messages().exists()


def test_automatic_scans_keep_the_outcome_exact(incident):
    expire_numbers(incident.shop, 1000)
    incident.fails = lambda number: number % 50 == 0
    incident.leave_in_queue()
    with incident.serve(), repeating(incident.scan_if_due, 2):
        wait_until(get_usable_scans().exists, 60, "the queue was scanned")
        job = incident.replay(first=600, rate=60, allow_policy=False)
        assert job.state == "done", job.detail
        wait_until(get_usable_scans().filter(scanned_ms__gt=job.ended_ms).exists, 120, "the queue was scanned again")
        wait_for_headline(job, "12 of 600 failed again")
    assert len(incident.failed) == 12


def test_left_in_queue_replay_pauses_when_the_consumer_breaks(incident):
    expire_numbers(incident.shop, 1500)
    incident.fails = lambda number: number >= 200
    with incident.serve():
        job = incident.replay(first=1500, rate=60)
        assert (job.state, "are failing" in job.detail) == ("paused", True)
        sent = job.counts["sent"]
        wait_until(lambda: len(incident.failed) >= sent - 200, 30, "the consumer has handled all messages")
        wait_for_headline(job, f"{sent - 200} of {sent} failed again" if incident.is_countable else "Up to")
    assert 0 < len(incident.failed) == sent - 200 < 500


def test_script_needs_allow_policy_for_late_failures(incident):
    expire_numbers(incident.shop, 10)
    allowed = incident.replay(first=5)
    script = incident.replay(allow_policy=False)
    with Application(incident.shop, lambda _: True):
        wait_for_headline(allowed, "5 of 5" if incident.is_countable else "Up to 5 of 5")
        wait_for_headline(script, "5 of 5" if incident.shop.broker.version < "4" else "Up to 5 of 5")
        incident.leave_in_queue()
        wait_for_headline(script, "5 of 5")


@pytest.mark.parametrize(("good", "state"), [(700, "done"), (0, "paused"), (300, "paused")])
def test_queue_that_is_too_long_to_peek_is_compared_with_a_baseline(incident, monkeypatch, no_peeks, good, state):
    monkeypatch.setattr(failures, "MAX_DEPTH", 0)
    expire_numbers(incident.shop, 700)
    incident.fails = lambda number: number >= good
    # The live messages' acks hide the missing ones.
    with incident.serve((LIVE_FAILURE, LIVE_SUCCESS, LIVE_SUCCESS)):
        job = incident.replay(first=700, rate=60)
    assert (job.state, bool(incident.failed)) == (state, state == "paused"), job.detail


@pytest.mark.parametrize(
    ("interval_s", "bad", "headline"), [(0.5, 12, "12 of 600 failed again"), (6, 0, "600 sent, none failed again")]
)
def test_collected_healthy_replay(incident, no_peeks, interval_s, bad, headline):
    expire_numbers(incident.shop, 600)
    incident.start_collecting()
    incident.fails = lambda number: bad and number % 50 == 0
    with incident.serve(), repeating(incident.collect_if_due, interval_s):
        job = incident.replay(first=600, rate=60)
        assert job.state == "done", job.detail
        wait_for_headline(job, headline)
    assert (len(incident.failed), incident.unrelated > 120) == (bad, True)


def test_collected_replay_pauses_until_the_consumer_is_fixed(incident, no_peeks):
    expire_numbers(incident.shop, 1200)
    incident.start_collecting()
    incident.fails = lambda _: True
    with incident.serve(), repeating(incident.collect_if_due, 0.5):
        job = incident.replay(first=1200)
        sent = job.counts["sent"]
        assert (job.state, sent <= 500) == ("paused", True)
        wait_for_headline(job, f"{sent} of {sent} failed again")
        incident.fails = lambda _: False
        assert run_job_inline(resume_job(job.pk)).state == "done"
        wait_for_headline(job, f"{sent} of 1,200 failed again")
    assert len(incident.failed) == sent


@pytest.mark.parametrize("cause", ["size limit", "no worker", "rule deleted"])
def test_replay_peeks_if_collecting_stops(incident, monkeypatch, cause):
    monkeypatch.setattr(collecting, "STALLED_MS", 5000)
    expire_numbers(incident.shop, 400)
    incident.start_collecting()
    incident.fails = lambda number: number % 50 == 0
    if cause == "size limit":
        ArchiveSettings.objects.update_or_create(pk=1, defaults={"archive_limit_bytes": 0})
    if cause == "rule deleted":
        AutoScanRule.objects.all().delete()
    with incident.serve(), repeating(incident.collect_if_due, 300 if cause == "no worker" else 0.5):
        job = incident.replay(rate=60)
        assert job.state == "done", job.detail
        wait_for_headline(job, "8 of 400 failed again")
    # Collecting sees the same messages again.
    ArchiveSettings.objects.all().delete()
    AutoScanRule.objects.all().delete()
    incident.start_collecting()
    wait_for_headline(job, "8 of 400 failed again")
    assert RepeatFailure.objects.count() == len(incident.failed) == 8


def test_collected_failures_count_after_a_second_replay_and_after_the_watch(incident, no_peeks, clock):
    shop = incident.shop
    expire_numbers(shop, 10)
    incident.start_collecting()

    def process(bad):
        with Application(shop, lambda number: number < bad):
            shop.wait("dead", bad)
            shop.connection.sleep(0.5)
        incident.collect_all()

    first = incident.replay()
    process(6)
    second = incident.replay()
    wait_for_headline(first, ("6 of 10 failed again", "At least 6 of 10 failed again"))
    Job.objects.filter(pk=second.pk).update(follow_up_ms=None)
    process(2)
    assert check_result(second).headline.endswith("2 of 6 failed again")
    wait_for_headline(first, "6 of 10 failed again")
    # Put back needs the rows for as long as there are undo copies.
    clock.advance(6 * 86_400)
    delete_old_failures()
    assert RepeatFailure.objects.count() == 8
    clock.advance(3 * 86_400)
    delete_old_failures()
    assert not RepeatFailure.objects.exists()


def test_collected_failures_without_headers_give_a_bound(incident, no_peeks):
    expire_numbers(incident.shop, 4)
    incident.start_collecting()
    incident.shop.channel.basic_publish("", "dead", b"queued before the replay")
    job = incident.replay()
    for body in incident.shop.bodies("work")[:2]:
        incident.shop.channel.basic_publish("", "dead", body)
    incident.collect_all()
    wait_for_headline(job, "Up to 2 of 4 failed again")


def test_messages_put_back_in_the_archive_are_not_failures(incident, no_peeks):
    incident.shop.channel.basic_publish("", "dead", b"no headers")
    expire_numbers(incident.shop, 4)
    incident.start_collecting()
    deletion = replay(incident.row, incident.vhost, kind=DeleteSpec, from_archive=True, first=1, keeps_undo=True)
    AutoScanRule.objects.all().delete()
    job = incident.replay()
    assert run_job_inline(start_undo_put_back(get_startup_actor(), deletion)).counts["put_back"] == 1
    with Application(incident.shop):
        wait_for_headline(job, "4 sent, none failed again")
