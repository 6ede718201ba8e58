"""Forecasts when the database's disk will be too full for polling."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import pairwise

from brokers.alerts.models import Channel, Notification, Recipient
from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.findings.codes import Code
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.findings.system import SystemKind, select_system_problems
from brokers.jobs.periodic.models import DiskSample
from brokers.polling.disk import ON_SERVER, REMEDY, get_disk_space
from brokers.polling.models import PollState
from brokers.registry.models import Broker

SAMPLE_MS = 10 * MINUTE_MS
# Space must shrink in this many periods in a row, so that one large file isn't a trend.
_PERIODS = 3
# The length of a period, and how far ahead its trend is trusted.
_HORIZONS_MS = {SAMPLE_MS: 2 * HOUR_MS, HOUR_MS: 12 * HOUR_MS, DAY_MS: 7 * DAY_MS}
_KEEP_MS = (_PERIODS + 1) * DAY_MS
# With less than this above the reserve, no trend is needed.
_LEAST_SPARE_BYTES = 128 * 2**20
_FILLING = "low"
_FULL = "full"
# A broker reports the full disk once its poll is overdue and its problem has lasted 30 seconds.
_BROKER_REPORT_MS = 2 * MINUTE_MS


@dataclass(frozen=True, slots=True)
class DiskHealth:
    # None on a database server.
    free_bytes: int | None
    is_full: bool
    is_filling: bool = False
    full_in_ms: float | None = None

    @property
    def summary(self) -> str:
        if self.free_bytes is None:
            return f"{ON_SERVER}." if self.is_full else "Warren can’t measure the free space on the database’s disk."
        free = f"{formats.format_size(self.free_bytes)} free."
        if self.is_full:
            return f"{free} Polling has stopped."
        if self.full_in_ms is not None:
            return f"{free} At this rate, polling stops in {formats.format_duration(self.full_in_ms / 1000)}."
        return f"{free} Polling stops before the disk is full." if self.is_filling else free


def record_disk_sample(now_ms: int) -> None:
    free = get_disk_space().free
    if free is None:
        return
    _, created = DiskSample.objects.get_or_create(at_ms=now_ms - now_ms % SAMPLE_MS, defaults={"free_bytes": free})
    if created:
        DiskSample.objects.exclude(at_ms__range=(now_ms - _KEEP_MS, now_ms)).delete()


def read_disk_health(now_ms: int) -> DiskHealth:
    space = get_disk_space()
    if space.free is None:
        return DiskHealth(None, PollState.objects.filter(broker__paused=False, error_kind="storage").exists())
    is_open = select_system_problems().filter(kind=SystemKind.DISK, code=_FILLING, ended_ms=None).exists()
    if space.is_low:
        return DiskHealth(space.free, is_full=True, is_filling=is_open)
    # An open problem needs twice the margin to resolve, so that it doesn't flap.
    margin = 2 if is_open else 1
    spare = space.free + space.reusable - space.least
    samples = dict(DiskSample.objects.values_list("at_ms", "free_bytes"))
    forecasts = []
    for period_ms, horizon_ms in _HORIZONS_MS.items():
        if losses := _list_losses(samples, period_ms, now_ms):
            loss = sum(losses) / _PERIODS if is_open else min(losses)
            if loss > 0 and (left_ms := spare / loss * period_ms) < horizon_ms * margin:
                forecasts.append(left_ms)
    is_filling = bool(forecasts) or spare < _LEAST_SPARE_BYTES * margin
    return DiskHealth(space.free, is_full=False, is_filling=is_filling, full_in_ms=min(forecasts, default=None))


def iter_disk_faults(now_ms: int) -> Iterator[Finding]:
    disk = read_disk_health(now_ms)
    if disk.is_filling:
        yield Finding(
            kind=SystemKind.DISK,
            code=_FILLING,
            label="Data disk",
            title="Data disk is filling",
            detail=disk.summary,
            advice="Free up disk space or shorten the retention.",
            severity=Severity.WARNING,
        )
    if disk.is_full:
        yield Finding(
            kind=SystemKind.DISK,
            code=_FULL,
            label="Data disk",
            title="Data disk is full",
            detail=disk.summary,
            advice=REMEDY,
            severity=Severity.CRITICAL,
        )


def is_left_to_brokers(problem: Occurrence, channel: Channel, now_ms: int) -> bool:
    """Return whether this is a full disk that a broker's own problem has reported to the channel, or soon may."""
    if (problem.kind, problem.code) != (SystemKind.DISK, _FULL):
        return False
    broker_ids = Broker.objects.filter(paused=False).values_list("pk", flat=True)
    keys = [ProblemIdentity(pk, "broker", "", "", Code.NOT_STORED.value).key for pk in broker_ids]
    if keys and channel.problems and now_ms - problem.started_ms < _BROKER_REPORT_MS:
        return True
    notified = Recipient.objects.filter(problem_key__in=keys, channel=channel, ended_ms=None, sent_ms__isnull=False)
    return notified.filter(closed_ms=None).exclude(notification__outcome=Notification.Outcome.GIVEN_UP).exists()


def _list_losses(samples: Mapping[int, int], period_ms: int, now_ms: int) -> list[int]:
    """Return the bytes lost in each of the latest periods, or nothing if the samples don't cover them."""
    free = []
    for number in range(_PERIODS + 1):
        wanted_ms = now_ms - now_ms % SAMPLE_MS - number * period_ms
        nearest_ms = min(((abs(at_ms - wanted_ms), at_ms) for at_ms in samples), default=(0, 0))[1]
        if abs(nearest_ms - wanted_ms) > period_ms / 2:
            return []
        free.append(samples[nearest_ms])
    return [earlier - later for later, earlier in pairwise(free)]
