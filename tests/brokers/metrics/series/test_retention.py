"""Tests for retention limits, expiry and storage forecasts."""

from collections.abc import Callable

import numpy as np
import pytest
from django.conf import LazySettings

from brokers.metrics.series import retention, upkeep
from brokers.metrics.series.compact import CompactableSnapshots
from brokers.metrics.series.index import SnapshotRow
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Span
from brokers.metrics.series.read import read_series
from brokers.metrics.series.retention import (
    Retention,
    RetentionError,
    estimate_disk_usage,
    find_expired_history_periods,
    get_broker_retention,
    get_reference_time_for_expiry_ms,
    measure_disk_usage,
    set_retention,
)
from brokers.metrics.series.spans import HistoryPeriodRow
from tests.brokers.metrics.series.histories import BEGIN, Written, walk
from tests.support.builders import make_broker
from tests.support.cases import all_cases

pytestmark = pytest.mark.gate

HOUR, DAY = 3_600_000, 86_400_000


def make_span(row_id: int, level: Level, start_h: float, end_h: float) -> HistoryPeriodRow:
    return HistoryPeriodRow(row_id, level, round(start_h * HOUR), round(end_h * HOUR))


@all_cases(
    ("asked", "says"),
    [
        (Retention(raw_h=2), "at least 3 hours"),
        (Retention(minute_d=0), "at least 1 day"),
        (Retention(ten_minutes_d=2), "at least 3 days"),
        (Retention(raw_h=24 * 15), "The 1-minute rollups must be kept at least as long as the raw samples."),
        (Retention(minute_d=91), "The 10-minute rollups must be kept at least as long as the 1-minute rollups."),
        (Retention(hour_d=89), "The hourly rollups must be kept at least as long as the 10-minute rollups."),
        (Retention(hour_d=3661), "at most 3,660 days"),
    ],
)
def test_invalid_retention_is_rejected(asked: Retention, says: str) -> None:
    with pytest.raises(RetentionError, match=says):
        retention.validate_retention(asked)


@pytest.mark.django_db
def test_broker_retention_overrides_the_default(settings: LazySettings) -> None:
    broker = make_broker()
    assert get_broker_retention(broker.id) == Retention(48, 14, 90, 400)
    settings.WARREN_HISTORY_HOURS = 24 * 30
    assert get_broker_retention(broker.id) == Retention(720, 30, 90, 400)
    set_retention(broker.id, Retention(6, 2, 30, 60))
    assert get_broker_retention(broker.id) == Retention(6, 2, 30, 60)
    with pytest.raises(RetentionError):
        set_retention(broker.id, Retention(6, 2, 1, 60))
    assert get_broker_retention(broker.id) == Retention(6, 2, 30, 60)


def test_old_history_expires_only_after_it_is_rolled_up() -> None:
    kept = Retention(raw_h=4, minute_d=1, ten_minutes_d=3, hour_d=4)
    polls = [make_span(1, Level.RAW, 0, 2), make_span(2, Level.RAW, 2, 4), make_span(3, Level.RAW, 4, 6)]
    minutes = [make_span(4, Level.MINUTE, 0, 1), make_span(5, Level.MINUTE, 1, 2), make_span(6, Level.MINUTE, 2, 3)]
    # The second span isn't fully rolled up yet, and the third is too recent.
    assert find_expired_history_periods([*polls, *minutes], kept, 9 * HOUR) == [1]
    assert find_expired_history_periods([*polls, *minutes, make_span(7, Level.MINUTE, 3, 4)], kept, 9 * HOUR) == [1, 2]
    # If the minute rollups would have expired too, raw spans don't wait for them.
    assert find_expired_history_periods(polls[:1], kept, 40 * HOUR) == [1]
    assert find_expired_history_periods([make_span(8, Level.HOUR, 0, 48)], kept, (48 + 96) * HOUR) == [8]
    assert find_expired_history_periods([make_span(8, Level.HOUR, 0, 48)], kept, (48 + 96) * HOUR - 1) == []


def make_snapshot_log(*at_ms: int) -> CompactableSnapshots:
    rows = [SnapshotRow(number, at, at, 5000, True) for number, at in enumerate(at_ms)]
    return CompactableSnapshots(sorted(rows[:-1], key=lambda row: row.at_ms), at_ms[-1])


def test_clock_jumping_forward_does_not_immediately_expire_history() -> None:
    spans = [make_span(1, Level.RAW, 0, 2), make_span(2, Level.RAW, 2, 4)]
    end = 4 * HOUR
    assert get_reference_time_for_expiry_ms(make_snapshot_log(end, end + 5000), spans) == end + 5000
    ahead = end + 365 * DAY
    assert get_reference_time_for_expiry_ms(make_snapshot_log(end, end + 5000, ahead), spans) == end + 5000
    assert (
        get_reference_time_for_expiry_ms(make_snapshot_log(end, *range(ahead, ahead + HOUR // 2, 60_000)), spans) == end
    )
    # After an hour the new time is trusted.
    assert (
        get_reference_time_for_expiry_ms(make_snapshot_log(end, *range(ahead, ahead + 2 * HOUR, 60_000)), spans) > ahead
    )
    # A poll was stored after the clock was set back.
    assert get_reference_time_for_expiry_ms(make_snapshot_log(end, ahead, end + 10_000), spans) == end + 10_000


@pytest.mark.slow
@pytest.mark.django_db
def test_rollups_are_used_after_raw_data_expires() -> None:
    written = Written(make_broker())
    walk(written, 2, BEGIN, BEGIN + 30 * HOUR, cadence_ms=120_000, slots=[0, 1])
    set_retention(written.broker.id, Retention(raw_h=3, minute_d=2, ten_minutes_d=3, hour_d=3))
    upkeep.maintain_history(written.broker.id, seconds=600)
    ends = dict(Span.objects.order_by("-start_ms").values_list("level", "start_ms"))
    assert ends[int(Level.RAW)] == BEGIN + 27 * HOUR - 600_000
    assert ends[int(Level.MINUTE)] == BEGIN
    found = read_series(written.broker.id, Kind.QUEUE, [0], ["ready"], BEGIN, BEGIN + 30 * HOUR, step_ms=1000)
    assert found.resolution_ms == 60_000
    # The whole range is covered: minute rollups replace the expired raw polls.
    times = [at for at in written.polls if at < BEGIN + 30 * HOUR]
    assert (found.times_ms[0], found.times_ms[-1]) == (min(times), max(times))
    polls = written.values(0, "ready", BEGIN, BEGIN + 30 * HOUR)[1]
    assert np.nanmax(found.high["ready"]) == np.nanmax(polls)


@pytest.mark.django_db
def test_storage_forecast_is_based_on_past_usage() -> None:
    written = Written(make_broker())
    walk(written, 4, BEGIN, BEGIN + 5 * HOUR, cadence_ms=60_000, slots=range(30))
    usual = estimate_disk_usage(written.broker.id, Retention())
    assert usual.total == sum(usual.by_level.values()) > 0
    upkeep.maintain_history(written.broker.id, seconds=600)
    found = estimate_disk_usage(written.broker.id, Retention())
    spans = Span.objects.filter(broker=written.broker, level=int(Level.RAW), end_ms=BEGIN + 4 * HOUR).get()
    per_hour = spans.stored_bytes / 2
    # 48 hours of the same, and the polls that are in no block yet.
    assert found.by_level[Level.RAW] == pytest.approx(48 * per_hour, rel=0.4)
    twice = estimate_disk_usage(written.broker.id, Retention(raw_h=96))
    assert twice.by_level[Level.RAW] == pytest.approx(2 * found.by_level[Level.RAW], rel=0.2)
    assert measure_disk_usage(written.broker.id) > spans.stored_bytes
    nothing: Callable[[int], object] = lambda broker_id: estimate_disk_usage(broker_id, Retention())  # noqa: E731
    assert nothing(make_broker().id).total == 0
    assert measure_disk_usage(make_broker().id) == 0


@pytest.mark.django_db
def test_rarely_read_metrics_do_not_distort_the_forecast() -> None:
    written = Written(make_broker())
    found = []
    for poll in range(600):
        rows = {slot: {"ready": float(poll * slot % 7)} for slot in range(30)}
        if poll % 6 == 0:
            for slot, row in rows.items():
                row |= {"memory": 15_000.0 + poll % (slot + 1), "capacity": 1.0, "prefetch": 20.0}
        written.poll(BEGIN + poll * 10_000, rows, cadence_ms=10_000)
        if poll in {597, 598, 599}:
            upkeep.maintain_history(written.broker.id, seconds=600)
            found.append(estimate_disk_usage(written.broker.id, Retention()))
    rows = {slot: {"ready": 1.0, "memory": 15_000.0, "capacity": 1.0, "prefetch": 20.0} for slot in range(30)}
    written.poll(BEGIN + 600 * 10_000, rows, cadence_ms=10_000)
    found.append(estimate_disk_usage(written.broker.id, Retention()))
    assert {one.by_level[Level.MINUTE] for one in found} == {found[0].by_level[Level.MINUTE]}
    assert [one.total for one in found] == pytest.approx([found[0].total] * 4, rel=0.02)
    # Five polls in six have one metric and the sixth has four. A minute rollup has all four.
    spans = Span.objects.filter(broker=written.broker, level=int(Level.RAW)).order_by("-end_ms").first()
    assert spans is not None
    assert spans.known / spans.samples == pytest.approx(30 * 1.5, rel=0.01)
