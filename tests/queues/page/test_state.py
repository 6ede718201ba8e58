"""The status label and description derived from a queue's metrics."""

import math

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.read import Series
from brokers.registry.details import QueueDetail
from dashboard.common.queues.states import determine_queue_state
from dashboard.core.cell_markup import TONES
from dashboard.queues.queries.state import (
    EVIDENCE_METRICS,
    PollCounts,
    QueueContext,
    StateWithMetrics,
    count_recent_polls,
    summarize_queue_state,
)

NAN = math.nan
CLASSIC = QueueDetail(type="classic", durable=True, state="running")
HERE = QueueContext("shop")


NOW = PollCounts(60, 0, "03:04:00")


def make_evidence(named: float = ConsumerState.OK, detail: QueueDetail = CLASSIC, **figures: float) -> StateWithMetrics:
    known = {
        **dict.fromkeys(("ready", "unacked", "publish_rate", "ack_rate", "deliver_rate"), 0.0),
        "consumers": 1.0,
        **figures,
    }
    state = determine_queue_state(detail, {**known, "consumer_state": float(named)})
    return StateWithMetrics(state, float(named), ConsumerStateMetrics(**known))


@pytest.mark.parametrize(
    ("found", "word", "says"),
    [
        (make_evidence(ConsumerState.IDLE), "Idle", "The queue is empty and has no traffic."),
        (make_evidence(publish_rate=42.1, ack_rate=42.1), "Keeping up", "No backlog (42.1/s in, 42.1/s out)."),
        (make_evidence(ready=9, publish_rate=5, ack_rate=5), "Keeping up", "9 messages waiting (5.0/s in, 5.0/s out)."),
        (
            make_evidence(ready=900, publish_rate=42, ack_rate=118, growth=-800),
            "Keeping up",
            "900 messages waiting, shrinking by 800/min",
        ),
        (
            make_evidence(ConsumerState.FALLING_BEHIND, ready=900, publish_rate=42, ack_rate=4, growth=800),
            "Falling behind",
            "900 messages waiting, growing by 800/min over the last minute (42.0/s in, 4.0/s out).",
        ),
        (
            make_evidence(ConsumerState.STALLED, ready=12, unacked=8, consumers=2, prefetch=8),
            "Stalled",
            "2 consumers have 8 unacked messages and are not acking. 12 messages waiting.",
        ),
        (
            make_evidence(ConsumerState.STARVED, ready=412, unacked=30, consumers=3, prefetch=30, ack_rate=750),
            "Limited by prefetch",
            "412 messages waiting. Each ack takes 40 ms. A higher prefetch",
        ),
        (
            make_evidence(ConsumerState.STOPPED, ready=12, consumers=0),
            "No consumers",
            "12 messages waiting.",
        ),
        (
            make_evidence(NAN, ready=1, consumers=0, publish_rate=3),
            "No consumers",
            "1 message waiting, growing by 3.0/s.",
        ),
        (make_evidence(NAN, ready=NAN, unacked=NAN), "Unknown", "shop is not reporting metrics"),
        (
            make_evidence(ConsumerState.STALLED, QueueDetail(type="classic", state="paused"), ready=3),
            "Paused",
            "3 messages ready. The queue won’t deliver",
        ),
        (
            make_evidence(NAN, ready=3, publish_rate=NAN, ack_rate=NAN),
            "Waiting for data",
            "3 messages waiting. Consumer rates",
        ),
    ],
)
def test_status_describes_the_message_flow(found: StateWithMetrics, word: str, says: str) -> None:
    shown = summarize_queue_state(CLASSIC, HERE, found, NOW)
    assert shown.word == word
    assert says in shown.description
    assert shown.evidence == "Based on 60 polls since 03:04:00."


def test_status_describes_overflow_of_a_full_queue() -> None:
    full = "The queue is full at 100 messages and drops its oldest message for each new one."
    shown = summarize_queue_state(
        CLASSIC, QueueContext("shop", full=full), make_evidence(ConsumerState.STOPPED, ready=100, consumers=0), NOW
    )
    assert shown.description == f"{full} No consumers."


@pytest.mark.parametrize("state", ["down", "crashed", "stopped"])
def test_queue_is_down_if_the_broker_says_so(state: str) -> None:
    shown = summarize_queue_state(QueueDetail(type="classic", state=state), HERE, make_evidence(ready=5), NOW)
    assert (shown.icon, shown.word) == ("critical", "Down")
    assert state in shown.description


def test_queue_without_a_quorum_shows_its_online_replicas() -> None:
    detail = QueueDetail(type="quorum", state="minority", members=("a", "b", "c"), online=("a",))
    shown = summarize_queue_state(detail, HERE, make_evidence(NAN, ready=NAN), NOW)
    assert shown.word == "No majority"
    assert shown.description.startswith("1 of 3 replicas online.")


def test_stream_messages_are_not_a_backlog() -> None:
    stream = QueueDetail(type="stream")
    shown = summarize_queue_state(
        stream, HERE, make_evidence(detail=stream, ready=5_000_000, consumers=0, publish_rate=10), NOW
    )
    assert shown.icon == "ok"
    assert "Streams keep messages" in shown.description


@pytest.mark.parametrize(
    ("detail", "whose"),
    [
        (
            QueueDetail(type="classic", dead_letters_of=("a", "b"), dead_letter_sources=24),
            "receives dead letters from 24 queues.",
        ),
        (QueueDetail(type="classic", named_like_dlq=True), "but no queue dead-letters to it."),
    ],
)
def test_dead_letter_queue_needs_no_consumers(detail: QueueDetail, whose: str) -> None:
    shown = summarize_queue_state(detail, HERE, make_evidence(detail=detail, ready=40, consumers=0), NOW)
    assert (shown.icon, shown.word) == ("dead", "Has dead letters")
    assert shown.description.startswith("40 messages waiting.")
    assert whose in shown.description


def test_delay_queue_needs_no_consumers() -> None:
    waits = QueueDetail(type="classic", waits=True)
    shown = summarize_queue_state(waits, HERE, make_evidence(detail=waits, ready=40, consumers=0, publish_rate=3), NOW)
    assert (shown.icon, shown.word) == ("queued", "Delayed")
    assert shown.description.startswith("40 messages are waiting to expire")
    single = summarize_queue_state(waits, HERE, make_evidence(detail=waits, ready=1, consumers=0), NOW)
    assert single.description.startswith("1 message is waiting ")
    assert summarize_queue_state(waits, HERE, make_evidence(ConsumerState.IDLE, waits), NOW).word == "Idle"


def test_outdated_metrics_are_ignored() -> None:
    stale = QueueContext("shop", stale=True, stale_since="03:04:00", figures_of="03:03:55")
    assert summarize_queue_state(CLASSIC, stale, make_evidence(ready=5, consumers=0), NOW).word == "Stale"
    assert "since 03:03:55." in summarize_queue_state(CLASSIC, stale, make_evidence(), NOW).description
    assert (
        summarize_queue_state(CLASSIC, QueueContext("shop", stale=True, gone_at="02:00:00"), make_evidence(), NOW).word
        == "Deleted"
    )
    assert (
        summarize_queue_state(CLASSIC, QueueContext("shop", closed=True), make_evidence(NAN, ready=NAN), NOW).word
        == "No access"
    )


def test_successful_and_missed_polls_are_counted_separately() -> None:
    ready = np.array([10, NAN, 30, NAN])
    times = np.array([0, 5_000, 10_000, 15_000])
    series = Series(times, dict.fromkeys(EVIDENCE_METRICS, ready), 1000)
    assert count_recent_polls(series, "03:04:00") == PollCounts(2, 2, "03:04:00")
    assert count_recent_polls(Series(np.empty(0, dtype=np.int64), {"ready": np.empty(0)}, 1000)) == PollCounts(0, 0)


def test_polls_before_queue_creation_do_not_count_as_missed() -> None:
    ready = np.array([NAN, NAN, 1, 1])
    times = np.array([0, 5_000, 10_000, 15_000])
    assert count_recent_polls(Series(times, dict.fromkeys(EVIDENCE_METRICS, ready), 1000)) == PollCounts(2, 0)
    assert count_recent_polls(Series(times, dict.fromkeys(EVIDENCE_METRICS, np.full(4, NAN)), 1000)) == PollCounts(0, 0)


figure = st.one_of(st.just(NAN), st.floats(0, 1e12))


@given(
    st.sampled_from([NAN, *map(float, ConsumerState)]),
    st.builds(ConsumerStateMetrics, *[figure] * 8, st.one_of(st.just(NAN), st.floats(-1e12, 1e12)), figure),
    st.sampled_from(
        [
            CLASSIC,
            QueueDetail(),
            QueueDetail(type="stream"),
            QueueDetail(named_like_dlq=True),
            QueueDetail(waits=True),
            QueueDetail(state="flow"),
        ]
    ),
)
def test_status_never_contains_nan(named: float, found: ConsumerStateMetrics, detail: QueueDetail) -> None:
    figures = {name: getattr(found, name) for name in ConsumerStateMetrics.__dataclass_fields__}
    state = determine_queue_state(detail, {**figures, "consumer_state": named})
    shown = summarize_queue_state(detail, HERE, StateWithMetrics(state, named, found), NOW)
    assert shown.icon in TONES
    assert shown.word
    assert "nan" not in shown.description.lower()
    assert shown.description.endswith(".")
