"""Tracks when each source of usage data, such as polling or the event listener, was working."""

from dataclasses import dataclass
from typing import Final

from brokers.access.usage.models import CoveredPeriod
from brokers.access.usage.operations import UsageSource

NOT_RUNNING: Final = "Warren was not collecting."
# A source is relied on if it covers this share of the time since it was first enabled.
MIN_COVERAGE: Final = 0.95
# A source counts as working for this long after it last reported. Large brokers are polled every few minutes.
GRACE_MS: Final = {
    UsageSource.POLLING: 15 * 60_000,
    UsageSource.EVENTS: 60_000,
    UsageSource.CHANNELS: 5 * 60_000,
    UsageSource.LOG: 60_000,
}


@dataclass(frozen=True, slots=True)
class Gap:
    """A period in which no usage data was recorded."""

    from_ms: int
    to_ms: int
    reason: str


@dataclass(frozen=True, slots=True)
class SourceCoverage:
    """How much of a time period was covered by one source of usage data, such as the event listener.

    - `first_ms`: when the source began recording, or None if it recorded nothing.
    - `gaps`: the interruptions after `first_ms`.
    - `share`: the fraction of the period that was covered, from 0 to 1.
    - `active`: whether the source was working at the end of the period.
    """

    source: UsageSource
    first_ms: int | None
    covered_ms: int
    share: float
    gaps: tuple[Gap, ...]
    active: bool

    @property
    def reliable_coverage_duration_ms(self) -> int:
        """How long the source recorded data, in milliseconds, or 0 if it was interrupted too much to be reliable."""
        total_ms = self.covered_ms + sum(gap.to_ms - gap.from_ms for gap in self.gaps)
        is_reliable = self.first_ms is not None and self.covered_ms >= MIN_COVERAGE * total_ms
        return max(1, self.covered_ms) if is_reliable else 0


def mark_data_source_running(broker_id: int, source: UsageSource, at_ms: int, *, continuous: bool = False) -> None:
    """Set `continuous` if no data was lost since the previous call."""
    last = _get_last_period(broker_id, source)
    if last is not None and not last.end_reason and (continuous or at_ms - last.to_ms <= GRACE_MS[source]):
        CoveredPeriod.objects.filter(pk=last.pk, to_ms__lt=at_ms).update(to_ms=at_ms)
    else:
        start_ms = max(at_ms, last.to_ms if last else 0)
        CoveredPeriod.objects.create(broker_id=broker_id, source=source, from_ms=start_ms, to_ms=start_ms)


def mark_data_source_stopped(broker_id: int, source: UsageSource, reason: str) -> None:
    """Record that a source of usage data has stopped working. Repeated calls keep the first reason."""
    if (last := _get_last_period(broker_id, source)) is not None and not last.end_reason:
        CoveredPeriod.objects.filter(pk=last.pk).update(end_reason=reason)


def mark_data_source_stopped_if_stale(broker_id: int, source: UsageSource, cutoff_ms: int) -> None:
    """Record that a source of usage data has stopped, if it last reported before `cutoff_ms`."""
    if (last := _get_last_period(broker_id, source)) is not None and last.to_ms < cutoff_ms:
        mark_data_source_stopped(broker_id, source, NOT_RUNNING)


def get_data_source_start_ms(broker_id: int, source: UsageSource, now_ms: int) -> int | None:
    """Return when a source of usage data last started working, or None if it is stopped."""
    last = _get_last_period(broker_id, source)
    return last.from_ms if last and not last.end_reason and now_ms - last.to_ms <= GRACE_MS[source] else None


def delete_coverage_before(broker_id: int, cutoff_ms: int) -> None:
    """Record that there is no usage data before `cutoff_ms`. Call this after deleting older usage data."""
    periods = CoveredPeriod.objects.filter(broker_id=broker_id)
    periods.filter(to_ms__lt=cutoff_ms).delete()
    periods.filter(from_ms__lt=cutoff_ms).update(from_ms=cutoff_ms)


def read_coverage(broker_id: int, since_ms: int, until_ms: int) -> dict[UsageSource, SourceCoverage]:
    rows = CoveredPeriod.objects.filter(broker_id=broker_id, from_ms__lte=until_ms)
    periods = list(rows.filter(to_ms__gte=since_ms - max(GRACE_MS.values())).order_by("from_ms", "pk"))
    return {
        source: _compute_coverage(source, [period for period in periods if period.source == source], since_ms, until_ms)
        for source in UsageSource
    }


def _compute_coverage(
    source: UsageSource, periods: list[CoveredPeriod], since_ms: int, until_ms: int
) -> SourceCoverage:
    active = bool(periods) and not periods[-1].end_reason and until_ms - periods[-1].to_ms <= GRACE_MS[source]
    if active:
        periods[-1].to_ms = until_ms
    periods = [period for period in periods if period.to_ms >= since_ms]
    if not periods:
        return SourceCoverage(source, None, 0, 0.0, (), active=False)
    starts = [*(period.from_ms for period in periods[1:]), until_ms]
    gaps = tuple(
        Gap(period.to_ms, next_ms, period.end_reason or NOT_RUNNING)
        for period, next_ms in zip(periods, starts, strict=True)
        if next_ms > period.to_ms
    )
    first_ms = max(since_ms, periods[0].from_ms)
    covered_ms = until_ms - first_ms - sum(gap.to_ms - gap.from_ms for gap in gaps)
    return SourceCoverage(source, first_ms, covered_ms, covered_ms / max(until_ms - since_ms, 1), gaps, active)


def _get_last_period(broker_id: int, source: UsageSource) -> CoveredPeriod | None:
    return CoveredPeriod.objects.filter(broker_id=broker_id, source=source).order_by("-to_ms", "-pk").first()
