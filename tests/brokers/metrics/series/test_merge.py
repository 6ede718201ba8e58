"""Merging raw spans keeps every poll, also while other processes read, merge or shorten them."""

import numpy as np
import pytest

from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.series import compact, history, merge, snapshots, spans, upkeep
from brokers.metrics.series.index import SpanRow
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Block
from brokers.metrics.series.read import read_series
from brokers.metrics.series.spans import HistoryPeriodRow, WindowConflictError
from tests.brokers.metrics.series.histories import BEGIN, MINUTE, Written, list_spans_by_level, samples_stored
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
END = BEGIN + 30 * MINUTE


@pytest.fixture
def unmerged() -> Written:
    """Three raw spans. Queue 0's depth is the minute, and queue 70 exists only in the second span."""
    written = Written(make_broker())
    for minute in (*range(30), 200):
        others = {70: {"ready": 99.0}} if 10 <= minute < 20 else {}
        written.poll(BEGIN + minute * MINUTE, {0: {"ready": float(minute)}, **others}, cadence_ms=MINUTE)
    log = compact.load_compactable_snapshots(written.broker.id)
    assert log is not None
    for start_ms in range(BEGIN, END, 10 * MINUTE):
        compact.compact_snapshots_in_time_window(written.broker.id, log, start_ms, start_ms + 10 * MINUTE)
    return written


def read_depths(written: Written) -> list[float]:
    return read_series(written.broker.id, Kind.QUEUE, [0], ["ready"], BEGIN, END, step_ms=1000).values["ready"].tolist()


def merge_after_next_listing(written: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    def list_then_merge(rows: list[tuple[Level, SpanRow]]) -> list[HistoryPeriodRow]:
        monkeypatch.undo()
        listed = spans.load_sample_times(rows)
        merge.merge_raw_history_windows(written.broker.id, BEGIN, END)
        snapshots.clear_table_cache()
        return listed

    monkeypatch.setattr(history, "load_sample_times", list_then_merge)
    monkeypatch.setattr(spans, "load_sample_times", list_then_merge)


def test_reading_history_is_correct_during_a_concurrent_merge(
    unmerged: Written, monkeypatch: pytest.MonkeyPatch
) -> None:
    merge_after_next_listing(unmerged, monkeypatch)
    assert read_depths(unmerged) == list(range(30))
    assert list_spans_by_level(unmerged.broker.id) == {Level.RAW: [(0, 30)]}


def test_top_queues_are_correct_during_a_concurrent_merge(unmerged: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    merge_after_next_listing(unmerged, monkeypatch)
    ranked = rank_objects_by_metric(unmerged.broker.id, Kind.QUEUE, "ready", 2, BEGIN, END, by="max")
    assert [(row.slot, row.value) for row in ranked] == [(70, 99), (0, 29)]


def test_concurrent_merges_do_not_duplicate_samples(unmerged: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    write = spans.save_history_period

    def merge_then_write(broker_id: int, span: spans.NewHistoryPeriod, replaces: list[int]) -> None:
        monkeypatch.undo()
        merge.merge_raw_history_windows(broker_id, BEGIN, END)
        write(broker_id, span, replaces=replaces)

    monkeypatch.setattr(spans, "save_history_period", merge_then_write)
    with pytest.raises(WindowConflictError):
        merge.merge_raw_history_windows(unmerged.broker.id, BEGIN, END)
    assert samples_stored(unmerged.broker.id) == sorted(unmerged.polls)


def test_merging_does_not_restore_deleted_samples(unmerged: Written) -> None:
    assert upkeep.delete_history_after(unmerged.broker.id, BEGIN + 24 * MINUTE)
    merge.merge_raw_history_windows(unmerged.broker.id, BEGIN, END)
    assert read_depths(unmerged) == list(range(25))


def test_corrupt_data_becomes_a_gap_after_merging(unmerged: Written) -> None:
    Block.objects.filter(span__start_ms=BEGIN).update(payload=b"damaged")
    merge.merge_raw_history_windows(unmerged.broker.id, BEGIN, END)
    np.testing.assert_array_equal(read_depths(unmerged), [np.nan] * 10 + list(range(10, 30)))
