"""Compaction, roll-up and reads while another process is at the same: claims, and what was moved or came meanwhile."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest
from django.db import close_old_connections, connection

from brokers import leases
from brokers.series import rollup, snapshots, spans, upkeep
from brokers.series.levels import Level
from brokers.series.metrics import Kind
from brokers.series.models import Span, Upkeep
from brokers.series.snapshots import MovedError
from brokers.series.top import top
from tests.series.histories import (
    BEGIN,
    HOUR,
    MINUTE,
    SLOTS,
    Written,
    assert_same,
    everything,
    samples_stored,
    walk,
)
from tests.support.builders import make_broker

pytestmark = [pytest.mark.slow, pytest.mark.django_db]


def test_its_claim_outlasts_steps_that_take_long_and_it_ends_where_another_took_it(
    written: Written, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = leases.now_ms()
    done = []

    def slow() -> None:
        nonlocal clock
        done.append(upkeep.keep(written.broker.id))
        clock += upkeep.CLAIM_MS * 9 // 10

    def robbed() -> None:
        slow()
        Upkeep.objects.update(claim="other")

    monkeypatch.setattr(leases, "now_ms", lambda: clock)
    monkeypatch.setattr(upkeep, "steps", lambda _broker_id: iter([slow, slow, robbed, slow]))
    assert upkeep.keep(written.broker.id) == 3
    # Nobody else came to it meanwhile, and what was not ours any more was left alone.
    assert done == [0, 0, 0]
    assert Upkeep.objects.get(broker=written.broker).claim == "other"


def test_it_waits_for_a_claim_that_ends_by_itself(written: Written) -> None:
    Upkeep.objects.create(broker=written.broker, claim="other", claimed_until_ms=2**62 // 10**6)
    claim = Upkeep.objects.filter(broker=written.broker)
    soon = upkeep.time.time_ns() // 1_000_000 + upkeep.CLAIM_MS // 2
    claim.update(claimed_until_ms=soon)
    assert upkeep.keep(written.broker.id) == 0
    claim.update(claimed_until_ms=soon - upkeep.CLAIM_MS)
    assert upkeep.keep(written.broker.id, seconds=0) == 1
    assert claim.get().claim == ""
    # Our clock was set back: no claim lasts for years.
    claim.update(claimed_until_ms=soon + 10 * upkeep.CLAIM_MS)
    assert upkeep.keep(written.broker.id, seconds=0) == 1


@pytest.mark.django_db(transaction=True)
def test_two_at_once_do_no_harm(monkeypatch: pytest.MonkeyPatch) -> None:
    written = Written(make_broker())
    walk(written, 3, BEGIN, BEGIN + 90 * MINUTE, cadence_ms=15_000, slots=SLOTS)
    before = everything(written)
    # As if leases did not hold: both are at it.
    monkeypatch.setattr(leases, "take", lambda row, span_ms: leases.Lease(row, "both", span_ms))
    monkeypatch.setattr(leases.Lease, "renew", lambda _lease: True)
    failures: list[BaseException] = []
    together = threading.Barrier(2)

    def work() -> None:
        try:
            together.wait(timeout=30)
            for _ in range(3):
                upkeep.keep(written.broker.id, seconds=600)
        except BaseException as error:  # noqa: BLE001 # told by the test's own thread
            failures.append(error)
        finally:
            close_old_connections()
            connection.close()

    workers = [threading.Thread(target=work) for _ in range(2)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join(timeout=120)
    assert failures == []
    upkeep.keep(written.broker.id, seconds=600)
    assert samples_stored(written.broker.id) == sorted(written.polls)
    assert_same(before, everything(written))


def test_it_looks_again_where_a_snapshot_was_moved_while_it_read(
    written: Written, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = everything(written)
    _compact_amid_the_next_read(written, monkeypatch)
    assert_same(before[:1], everything(written)[:1])
    assert Span.objects.exists()


def test_it_looks_again_where_snapshots_were_moved_while_it_ranked(
    written: Written, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = (written.broker.id, Kind.QUEUE, "ready", 9, BEGIN, BEGIN + 50 * MINUTE)
    before = top(*asked, by="max")
    assert before
    _compact_amid_the_next_read(written, monkeypatch)
    assert top(*asked, by="max") == before
    assert Span.objects.exists()


def _compact_amid_the_next_read(written: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    # What the process remembers is not read again.
    snapshots.forget()
    plain = spans.spans_between
    moved: Iterator[int] = iter([1])

    def spans_between(*arguments: object, **more: object) -> list[spans.SpanRow]:
        found = plain(*arguments, **more)  # type: ignore[arg-type]
        for _ in moved:
            upkeep.keep(written.broker.id, seconds=600)
        return found

    monkeypatch.setattr("brokers.series.history.spans_between", spans_between)


def test_no_roll_up_is_made_while_a_finer_one_of_its_time_is_still_to_be_made(monkeypatch: pytest.MonkeyPatch) -> None:
    written = Written(make_broker())
    for at in range(BEGIN, BEGIN + 13 * HOUR, 5 * MINUTE):
        written.poll(at, {0: {"ready": 1.0}}, cadence_ms=5 * MINUTE)
    plain = rollup.roll_up
    replaced = iter([BEGIN + 5 * HOUR])

    def roll_up(broker_id: int, level: Level, start_ms: int, end_ms: int) -> None:
        # As if another process had moved snapshots of the fifth hour while they were read.
        if level is Level.MINUTE and start_ms == BEGIN + 5 * HOUR and next(replaced, None):
            raise MovedError
        plain(broker_id, level, start_ms, end_ms)

    monkeypatch.setattr(rollup, "roll_up", roll_up)
    for _ in range(2):
        upkeep.keep(written.broker.id, seconds=600)
    for level in (Level.MINUTE, Level.TEN_MINUTES):
        rolled = spans.spans_between(written.broker.id, BEGIN, BEGIN + 12 * HOUR, (level,))
        assert sum(int(span.ticks.polls.sum()) for span in rolled) == 12 * 12, level
