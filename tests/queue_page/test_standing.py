"""A queue's standing: the word and the sentence that follow from what was seen."""

from __future__ import annotations

import math

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.lag.consumer_evidence import QueueSigns
from brokers.lag.state import ConsumerState
from brokers.registry.details import QueueDetail
from brokers.series.read import Series
from dashboard.cell_markup import TONES
from dashboard.queries.queue_page.state import EVIDENCE_METRICS, Polls, QueueContext, StateEvidence, polls, standing
from dashboard.queries.queues.states import queue_state_of

NAN = math.nan
CLASSIC = QueueDetail(type="classic", durable=True, state="running")
HERE = QueueContext("shop")


NOW = Polls(60, 0, "03:04:00")


def of(named: float = ConsumerState.OK, detail: QueueDetail = CLASSIC, **figures: float) -> StateEvidence:
    known = {
        **dict.fromkeys(("ready", "unacked", "publish_rate", "ack_rate", "deliver_rate"), 0.0),
        "consumers": 1.0,
        **figures,
    }
    state = queue_state_of(detail, {**known, "consumer_state": float(named)})
    return StateEvidence(state, float(named), QueueSigns(**known))


@pytest.mark.parametrize(
    ("found", "word", "says"),
    [
        (of(ConsumerState.IDLE), "Idle", "The queue is empty and has no traffic."),
        (of(publish_rate=42.1, ack_rate=42.1), "Keeping up", "No backlog (42.1/s in, 42.1/s out)."),
        (of(ready=9, publish_rate=5, ack_rate=5), "Keeping up", "9 messages waiting (5.0/s in, 5.0/s out)."),
        (
            of(ready=900, publish_rate=42, ack_rate=118, growth=-800),
            "Keeping up",
            "900 messages waiting, shrinking by 800/min",
        ),
        (
            of(ConsumerState.FALLING_BEHIND, ready=900, publish_rate=42, ack_rate=4, growth=800),
            "Falling behind",
            "900 messages waiting, growing by 800/min (42.0/s in, 4.0/s out).",
        ),
        (
            of(ConsumerState.STALLED, ready=12, unacked=8, consumers=2, prefetch=8),
            "Stalled",
            "2 consumers have 8 unacked messages and are not acking. 12 messages waiting.",
        ),
        (
            of(ConsumerState.STARVED, ready=412, unacked=30, consumers=3, prefetch=30, ack_rate=750),
            "Limited by prefetch",
            "412 messages waiting. Each ack takes 40 ms. A higher prefetch",
        ),
        (
            of(ConsumerState.STOPPED, ready=12, consumers=0),
            "No consumers",
            "12 messages waiting.",
        ),
        (of(NAN, ready=1, consumers=0, publish_rate=3), "No consumers", "1 message waiting, growing by 3.0/s."),
        (of(NAN, ready=NAN, unacked=NAN), "Unknown", "shop is not reporting metrics"),
        (
            of(ConsumerState.STALLED, QueueDetail(type="classic", state="paused"), ready=3),
            "Paused",
            "3 messages ready. The queue won’t deliver",
        ),
        (of(NAN, ready=3, publish_rate=NAN, ack_rate=NAN), "Waiting for data", "3 messages waiting. Consumer rates"),
    ],
)
def test_it_says_how_a_queue_moves(found: StateEvidence, word: str, says: str) -> None:
    shown = standing(CLASSIC, HERE, found, NOW)
    assert shown.word == word
    assert says in shown.sentence
    assert shown.evidence == "Based on 60 polls since 03:04:00."


def test_it_says_what_becomes_of_messages_where_no_more_fit_in() -> None:
    full = "The queue is full at 100 messages and drops its oldest message for each new one."
    shown = standing(CLASSIC, QueueContext("shop", full=full), of(ConsumerState.STOPPED, ready=100, consumers=0), NOW)
    assert shown.sentence == f"{full} No consumers."


@pytest.mark.parametrize("state", ["down", "crashed", "stopped"])
def test_it_believes_the_broker_that_a_queue_is_down(state: str) -> None:
    shown = standing(QueueDetail(type="classic", state=state), HERE, of(ready=5), NOW)
    assert (shown.icon, shown.word) == ("critical", "Down")
    assert state in shown.sentence


def test_it_counts_the_members_of_a_queue_without_majority() -> None:
    detail = QueueDetail(type="quorum", state="minority", members=("a", "b", "c"), online=("a",))
    shown = standing(detail, HERE, of(NAN, ready=NAN), NOW)
    assert shown.word == "No majority"
    assert shown.sentence.startswith("1 of 3 replicas online.")


def test_it_takes_what_a_stream_holds_for_no_backlog() -> None:
    stream = QueueDetail(type="stream")
    shown = standing(stream, HERE, of(detail=stream, ready=5_000_000, consumers=0, publish_rate=10), NOW)
    assert shown.icon == "ok"
    assert "Streams keep messages" in shown.sentence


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
def test_it_expects_no_consumer_of_a_dead_letter_queue(detail: QueueDetail, whose: str) -> None:
    shown = standing(detail, HERE, of(detail=detail, ready=40, consumers=0), NOW)
    assert (shown.icon, shown.word) == ("dead", "Has dead letters")
    assert shown.sentence.startswith("40 messages waiting.")
    assert whose in shown.sentence


def test_it_expects_no_consumer_of_a_queue_in_which_messages_wait_for_their_time() -> None:
    waits = QueueDetail(type="classic", waits=True)
    shown = standing(waits, HERE, of(detail=waits, ready=40, consumers=0, publish_rate=3), NOW)
    assert (shown.icon, shown.word) == ("queued", "Delayed")
    assert shown.sentence.startswith("40 messages are waiting to expire")
    single = standing(waits, HERE, of(detail=waits, ready=1, consumers=0), NOW)
    assert single.sentence.startswith("1 message is waiting ")
    assert standing(waits, HERE, of(ConsumerState.IDLE, waits), NOW).word == "Idle"


def test_it_puts_what_is_not_of_now_before_every_figure() -> None:
    stale = QueueContext("shop", stale=True, stale_since="03:04:00", figures_of="03:03:55")
    assert standing(CLASSIC, stale, of(ready=5, consumers=0), NOW).word == "Stale"
    assert "since 03:03:55." in standing(CLASSIC, stale, of(), NOW).sentence
    assert standing(CLASSIC, QueueContext("shop", stale=True, gone_at="02:00:00"), of(), NOW).word == "Deleted"
    assert standing(CLASSIC, QueueContext("shop", closed=True), of(NAN, ready=NAN), NOW).word == "No access"


def test_it_counts_gaps_in_what_it_saw() -> None:
    ready = np.array([10, NAN, 30, NAN])
    times = np.array([0, 5_000, 10_000, 15_000])
    series = Series(times, dict.fromkeys(EVIDENCE_METRICS, ready), 1000)
    assert polls(series, "03:04:00") == Polls(2, 2, "03:04:00")
    assert polls(Series(np.empty(0, dtype=np.int64), {"ready": np.empty(0)}, 1000)) == Polls(0, 0)


def test_polls_before_a_queue_was_there_are_no_gaps() -> None:
    ready = np.array([NAN, NAN, 1, 1])
    times = np.array([0, 5_000, 10_000, 15_000])
    assert polls(Series(times, dict.fromkeys(EVIDENCE_METRICS, ready), 1000)) == Polls(2, 0)
    assert polls(Series(times, dict.fromkeys(EVIDENCE_METRICS, np.full(4, NAN)), 1000)) == Polls(0, 0)


figure = st.one_of(st.just(NAN), st.floats(0, 1e12))


@given(
    st.sampled_from([NAN, *map(float, ConsumerState)]),
    st.builds(QueueSigns, *[figure] * 8, st.one_of(st.just(NAN), st.floats(-1e12, 1e12)), figure),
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
def test_it_finds_a_word_for_anything_and_says_no_nan(named: float, found: QueueSigns, detail: QueueDetail) -> None:
    figures = {name: getattr(found, name) for name in QueueSigns.__dataclass_fields__}
    state = queue_state_of(detail, {**figures, "consumer_state": named})
    shown = standing(detail, HERE, StateEvidence(state, named, found), NOW)
    assert shown.icon in TONES
    assert shown.word
    assert "nan" not in shown.sentence.lower()
    assert shown.sentence.endswith(".")
