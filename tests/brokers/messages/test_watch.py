"""The pure logic that judges and paces a replay."""

from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from brokers.jobs.models import Job
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, MessageSelection, ReplaySpec, ScanSelectionReference
from brokers.messages.ledger.watch_state import FailureQueue, QueueSample, Watch, WatchedTarget, serialize_watch
from brokers.messages.sending.watch import check
from brokers.messages.sending.watch.protection import TRIAL, Evidence, FailureWindow, TargetFlow
from brokers.messages.sending.watch.replay_outcome import get_replay_result
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S
from brokers.topology.reading import Topology
from tests.support.cases import all_cases

GROUP = MessageSelection(from_scan=ScanSelectionReference(1, 1, 450))


def build_watch(acks=450, verified_ms=301_000, **fields):
    targets = {"work": WatchedTarget(sent=450, acks=acks, has_delivered=True)}
    return Watch(
        targets, {"dead": FailureQueue(0, 0, 0, verified_ms=verified_ms)}, sent_ms=1000, **{"drained_ms": 2000} | fields
    )


@all_cases(
    ("state", "counts", "watch", "outcome", "headline"),
    [
        ("done", {"sent": 450}, build_watch(), "succeeded", "450 sent, none failed again in 5 min"),
        ("done", {"sent": 460}, build_watch(), "unknown", "460 sent, result unknown"),
        ("done", {"sent": 450}, Watch(), "unknown", "450 sent, result unknown"),
        ("done", {"sent": 450}, build_watch(acks=449), "unknown", "450 sent, result unknown"),
        ("done", {"sent": 450}, build_watch(verified_ms=1500), "unknown", "450 sent, result unknown"),
        ("done", {"sent": 450}, build_watch(drained_ms=None), "unknown", "450 sent, result unknown"),
        ("done", {"sent": 450}, build_watch(blind_spot="A stream."), "unknown", "450 sent, result unknown"),
        ("done", {"sent": 450, "came_back": 3}, build_watch(), "failed_again", "3 of 450 failed again"),
        ("paused", {"sent": 90, "came_back": 30}, Watch(), "failed_again", "At least 30 of 90 failed again"),
        ("done", {"sent": 78}, build_watch(), "incomplete", "78 sent, 372 not found"),
        ("done", {"sent": 440, "in_doubt": 10}, build_watch(), "incomplete", "440 sent, 10 in doubt"),
        ("done", {"sent": 450, "possible_loss": 1}, build_watch(), "incomplete", "450 sent, possible message loss"),
        (
            "done",
            {"sent": 450, "safety_copies": 1},
            build_watch(),
            "incomplete",
            "450 sent, 1 without proof of delivery",
        ),
        (
            "done",
            {"sent": 448, "safety_copies": 9},
            build_watch(),
            "incomplete",
            "448 sent, 2 not found or among the archived copies",
        ),
        ("failed", {"sent": 78}, build_watch(), "interrupted", "Interrupted after 78 of 450"),
        ("cancelled", {"sent": 78}, build_watch(), "canceled", "Canceled after 78 of 450"),
    ],
)
def test_only_complete_evidence_is_a_success(state, counts, watch, outcome, headline):
    progress = serialize_watch(watch) | {"has_copied_redeliveries": "safety_copies" in counts}
    job = Job(state=state, counts=counts, progress=progress)
    result = get_replay_result(job, ReplaySpec("/", "dead", select=GROUP))
    assert (result.outcome, result.headline.replace("\xa0", " ")) == (outcome, headline)


@all_cases(
    ("kind", "name", "headline"), [(ArchiveSpec, "to_inbox", "450 archived"), (DeleteSpec, "deleted", "450 deleted")]
)
def test_archiving_and_deleting_need_no_consumer(kind, name, headline):
    job = Job(state="done", counts={"sent": 0, name: 450})
    result = get_replay_result(job, kind("/", "dead", select=GROUP))
    assert (result.outcome, result.headline) == ("succeeded", headline)


def test_a_purge_proves_nothing():
    queue = FailureQueue(0, 100, 100)
    queue.record_level(100, 1000)
    queue.record_level(60, 2000)
    assert queue.verified_ms == 1000


@all_cases(("redeliveries", "is_drained"), [(0, True), (90, False)])
def test_busy_queue_is_drained_when_its_backlog_is_acked_unless_a_message_loops(redeliveries, is_drained):
    target, drained = WatchedTarget(sent=10), []
    for now_ms, acks in ((20_000, 50), (30_000, 900), (40_000, 1050)):
        sample = QueueSample(1000, 1, total=1000, acks=acks, redeliveries=redeliveries * now_ms)
        target.record_sample(sample, now_ms)
        target.update_drained(sample, 0, 0, now_ms)
        drained.append(target.is_drained)
    assert drained == [False, False, is_drained]


@given(st.lists(st.integers(0, 400), min_size=20, max_size=40), st.none() | st.integers(1, 300), st.integers(0, 10))
def test_flow_never_overestimates_a_consumer_with_late_statistics(speeds, prefetch, lag_s):
    flow, done, stats = TargetFlow(sent=20), 0, [(0, 0)] * lag_s
    for now, speed in enumerate(speeds, 100):
        done = min(flow.sent, done + speed)
        unacked = min(flow.sent - done, prefetch or flow.sent)
        stats.append((unacked, done))
        reported, acks = stats.pop(0)
        flow.record_sample(QueueSample(flow.sent - done - unacked, 1, reported, prefetch=prefetch), acks, now)
        assert flow.processed <= done
        assert {flow.sent + flow.count_allowed_by_successes(done, now, one) for one in Evidence} == {TRIAL}
        flow.sent += max(0, flow.count_allowed_by_backlog(100, now))
        assert prefetch is None or flow.sent - done <= 100 + prefetch


def test_missing_acks_stop_a_replay_that_is_paced_by_live_counts():
    flow = TargetFlow(sent=3000)
    flow.record_sample(QueueSample(0, 1, prefetch=10), 0, 100)
    assert flow.count_allowed_by_successes(0, 101, Evidence.ACKS) < 0
    assert flow.count_allowed_by_successes(0, 101, Evidence.LIVE) > 0
    assert flow.count_allowed_by_successes(0, 100 + STATS_LAG_S, Evidence.LIVE) < 0


def test_standing_backlog_does_not_starve_a_replay():
    flow, allowed = TargetFlow(sent=500), []
    for now, acks in ((100, 0), (105, 1500), (110, 3000)):
        flow.record_sample(QueueSample(2500, 1, prefetch=10), acks, now)
        allowed.append(flow.count_allowed_by_backlog(500, now))
    assert allowed == [0, 0, 500]


def test_good_start_does_not_hide_later_failures():
    window = FailureWindow()
    assert [window.is_exceeded(20, failures) for failures in (9, 10)] == [False, True]
    window.advance(15_000, 10)
    assert [window.is_exceeded(15_500, failures) for failures in (109, 110)] == [False, True]


def test_prefetched_messages_and_a_busy_retry_queue_delay_the_result(clock, monkeypatch):
    monkeypatch.setattr(check, "fetch_topology", lambda *_: Topology({}, {}, ()))
    watch = Watch({"work": WatchedTarget(sent=35)}, retry_queues={"retry": 100}, retry_ttls_ms={"retry": 600_000})

    def is_drained(work, retry_depth):
        samples = {"work": work, "retry": QueueSample(retry_depth)}
        meter = SimpleNamespace(broker=None, vhost="/", fetch_sample=lambda name, **_: samples[name])
        check.check_targets(watch, meter, lambda _: False)
        return watch.drained_ms is not None

    assert not is_drained(QueueSample(0, 1, total=35), 0)
    acked = QueueSample(0, 1, total=0, acks=35)
    assert not is_drained(acked, 90)
    clock.advance(601)
    assert not is_drained(acked, 135)
    # The messages may be on their way to the next retry queue.
    assert not is_drained(acked, 90)
    clock.advance(11)
    assert is_drained(acked, 90)
