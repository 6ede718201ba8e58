"""Retention settings for each resolution, disk usage estimates, and expiry of old history."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

import numpy as np
from django.conf import settings
from django.db.models import Avg, Sum
from django.db.models.functions import Length

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.metrics.series import codec
from brokers.metrics.series.codec import CorruptSnapshotError
from brokers.metrics.series.compact import KEEP_MS, CompactableSnapshots
from brokers.metrics.series.levels import Level
from brokers.metrics.series.models import Snapshot, Span, Upkeep
from brokers.metrics.series.spans import HistoryPeriodRow

LEAST_RAW_H = 3
MOST_DAYS = 3660

# The default bytes per known value, used until the broker has its own blocks. Rollups store five fields per value.
# Measured by `python -m benchmarks scaling --traffic mixed`, with 10,000 queues.
_USUAL_BYTES = {Level.RAW: 0.2, Level.MINUTE: 1.5, Level.TEN_MINUTES: 2.5, Level.HOUR: 4.0}
# After a gap this long, the clock may have jumped, so the new time is trusted only after this much data.
_HOLE_MS = DAY_MS
_BELIEVED_MS = HOUR_MS


class RetentionError(ValueError):
    """The retention settings are invalid. The error message can be shown to users."""


@dataclass(frozen=True, slots=True)
class Retention:
    """How long a broker's history is kept: raw polls in hours, and rollups in days."""

    raw_h: int = 48
    minute_d: int = 14
    ten_minutes_d: int = 90
    hour_d: int = 400

    def get_duration_ms(self, level: Level) -> int:
        return {
            Level.RAW: self.raw_h * HOUR_MS,
            Level.MINUTE: self.minute_d * DAY_MS,
            Level.TEN_MINUTES: self.ten_minutes_d * DAY_MS,
            Level.HOUR: self.hour_d * DAY_MS,
        }[level]


@dataclass(frozen=True, slots=True)
class DiskUsageEstimate:
    """The predicted disk usage in bytes once the history has reached its full retention."""

    total: int
    by_level: Mapping[Level, int]


def get_default_retention() -> Retention:
    """Return the default retention. WARREN_HISTORY_HOURS sets the retention of raw polls."""
    raw_h = max(LEAST_RAW_H, int(settings.WARREN_HISTORY_HOURS))
    days = -(-raw_h // 24)
    usual = Retention()
    return Retention(raw_h, max(usual.minute_d, days), max(usual.ten_minutes_d, days), max(usual.hour_d, days))


def get_broker_retention(broker_id: int) -> Retention:
    """Return a broker's retention settings, or the defaults if it has none."""
    usual = get_default_retention()
    row = Upkeep.objects.filter(broker_id=broker_id).first()
    if row is None or None in {row.raw_h, row.minute_d, row.ten_minutes_d, row.hour_d}:
        return usual
    return Retention(row.raw_h or 0, row.minute_d or 0, row.ten_minutes_d or 0, row.hour_d or 0)


def set_retention(broker_id: int, retention: Retention) -> None:
    """Validate and store a broker's retention settings. Raises RetentionError if they are invalid."""
    validate_retention(retention)
    Upkeep.objects.update_or_create(broker_id=broker_id, defaults=asdict(retention))


def validate_retention(retention: Retention) -> None:
    """Raise RetentionError if the retention settings are invalid."""
    if retention.raw_h < LEAST_RAW_H:
        raise RetentionError(
            f"Raw samples must be kept for at least {LEAST_RAW_H} hours, because 1-minute rollups are built from them."
        )
    if retention.minute_d < 1:
        raise RetentionError(
            "1-minute rollups must be kept for at least 1 day, because 10-minute rollups are built from them."
        )
    if retention.ten_minutes_d < 3:
        raise RetentionError(
            "10-minute rollups must be kept for at least 3 days, because hourly rollups are built from them."
        )
    names = {
        Level.RAW: "raw samples",
        Level.MINUTE: "1-minute rollups",
        Level.TEN_MINUTES: "10-minute rollups",
        Level.HOUR: "hourly rollups",
    }
    for level in (Level.MINUTE, Level.TEN_MINUTES, Level.HOUR):
        if retention.get_duration_ms(level) < retention.get_duration_ms(level.next_finer_level):
            raise RetentionError(
                f"The {names[level]} must be kept at least as long as the {names[level.next_finer_level]}."
            )
    if retention.hour_d > MOST_DAYS:
        raise RetentionError(f"History can be kept for at most {MOST_DAYS:,} days.")


def estimate_disk_usage(broker_id: int, retention: Retention) -> DiskUsageEstimate:
    """Predict how much disk space a broker's history will use once it covers the full retention period.

    The estimate extrapolates from recently compacted history. If there is none yet, it combines the number of values in
    the latest snapshot with a typical size per value.
    """
    values, cadence_ms = _get_value_count_and_poll_interval(broker_id)
    by_level: dict[Level, int] = {}
    for level in Level:
        rows = Span.objects.filter(broker_id=broker_id, level=level, known__gt=0).order_by("-end_ms")
        latest = list(rows.values_list("stored_bytes", "known", "samples", named=True)[:40])
        if latest and level in {Level.RAW, Level.MINUTE}:
            # Polls vary in the metrics that they read. One-minute and coarser samples include the infrequent metrics.
            values = latest[0].known / latest[0].samples
        known_values = sum(span.known for span in latest)
        per_value = sum(span.stored_bytes for span in latest) / known_values if latest else _USUAL_BYTES[level]
        samples = retention.get_duration_ms(level) / (level.resolution_ms or cadence_ms)
        by_level[level] = round(samples * values * per_value)
    # Recent polls are still stored as snapshots.
    usual = Snapshot.objects.filter(broker_id=broker_id).aggregate(bytes=Avg(Length("payload")))["bytes"] or 0
    by_level[Level.RAW] += round(usual * (KEEP_MS + Level.RAW.window_ms) / cadence_ms)
    return DiskUsageEstimate(sum(by_level.values()), by_level)


def measure_disk_usage(broker_id: int) -> int:
    """Return the current size of a broker's history in bytes, including row and index overhead."""
    spans = Span.objects.filter(broker_id=broker_id)
    stored = spans.aggregate(blocks=Sum("stored_bytes"), ticks=Sum(Length("ticks")))
    rows = Snapshot.objects.filter(broker_id=broker_id).aggregate(size=Sum(Length("payload")))
    return int(stored["blocks"] or 0) + int(stored["ticks"] or 0) + int(rows["size"] or 0)


def _get_value_count_and_poll_interval(broker_id: int) -> tuple[float, int]:
    row = Snapshot.objects.filter(broker_id=broker_id).order_by("-id").values_list("payload", "cadence_ms").first()
    if row is None:
        return 0, 5_000
    try:
        snapshot = codec.decode_snapshot(row[0])
    except CorruptSnapshotError:
        return 0, max(1, row[1])
    values = sum(
        int((~np.isnan(column)).sum()) for table in snapshot.tables.values() for column in table.columns.values()
    )
    return values, max(1, row[1])


def get_reference_time_for_expiry_ms(log: CompactableSnapshots, spans: Sequence[HistoryPeriodRow]) -> int:
    """Return the time to use as "now" when deciding which history has expired.

    This is normally the time of the last poll, so history doesn't expire while a broker is unreachable.

    If two polls are more than a day apart, the clock may have jumped forward by mistake. To avoid deleting history too
    soon, the time of the earlier poll is returned for the first hour after such a jump.
    """
    ends = sorted(
        [log.newest_ms]
        + [row.at_ms for row in log.rows if row.at_ms <= log.newest_ms]
        + [min(span.end_ms, log.newest_ms) for span in spans if span.level is Level.RAW]
    )
    for later, earlier in zip(reversed(ends), reversed(ends[:-1]), strict=False):
        if log.newest_ms - later > _BELIEVED_MS:
            break
        if later - earlier > _HOLE_MS:
            return earlier
    return log.newest_ms


def find_expired_history_periods(spans: Sequence[HistoryPeriodRow], retention: Retention, now_ms: int) -> list[int]:
    """Return the IDs of the stored periods of history that can be deleted.

    A period can be deleted once it is past its retention and has been rolled up to the next coarser resolution. The
    rollup isn't required if the period is past the retention of that resolution as well.
    """
    due: list[int] = []
    for span in spans:
        if span.end_ms > now_ms - retention.get_duration_ms(span.level):
            continue
        if span.level is not Level.HOUR:
            coarser = Level(span.level + 1)
            is_needed = span.end_ms > now_ms - retention.get_duration_ms(coarser)
            if is_needed and not _is_rolled_up(span, coarser, spans):
                continue
        due.append(span.id)
    return due


def _is_rolled_up(span: HistoryPeriodRow, coarser: Level, spans: Sequence[HistoryPeriodRow]) -> bool:
    over = [
        rollup
        for rollup in spans
        if rollup.level is coarser and rollup.end_ms > span.start_ms and rollup.start_ms < span.end_ms
    ]
    covered = sum(min(rollup.end_ms, span.end_ms) - max(rollup.start_ms, span.start_ms) for rollup in over)
    return covered == span.end_ms - span.start_ms
