"""Computes how much disk space a broker's metrics use, and how new retention settings would change that."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from itertools import pairwise

from django.db.models import Min, Sum
from django.db.models.functions import Length

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.metrics.series.levels import Level
from brokers.metrics.series.models import Snapshot, Span
from brokers.metrics.series.retention import (
    LEAST_RAW_H,
    MOST_DAYS,
    Retention,
    RetentionError,
    estimate_disk_usage,
    get_broker_retention,
    measure_disk_usage,
    validate_retention,
)
from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True)
class RetentionField:
    """A form field for how long one resolution is kept. `unit_ms` is the length of its unit, such as a day."""

    level: Level
    name: str
    label: str
    unit: str
    unit_ms: int

    @property
    def max_value(self) -> int:
        """The maximum allowed value, in the field's unit."""
        return MOST_DAYS * DAY_MS // self.unit_ms

    @property
    def problem(self) -> str:
        return f"Enter a whole number of {self.unit} from 1 to {self.max_value:,}."


FIELDS = (
    RetentionField(Level.RAW, "raw_h", "Every poll", "hours", HOUR_MS),
    RetentionField(Level.MINUTE, "minute_d", "1 minute", "days", DAY_MS),
    RetentionField(Level.TEN_MINUTES, "ten_minutes_d", "10 minutes", "days", DAY_MS),
    RetentionField(Level.HOUR, "hour_d", "1 hour", "days", DAY_MS),
)


@dataclass(frozen=True, slots=True)
class ResolutionDiskUsage:
    """The disk usage of one resolution. `deleted_bytes` is what the new retention settings would delete."""

    field: RetentionField
    value: int
    used_bytes: int
    predicted_bytes: int
    oldest_ms: int | None
    deleted_bytes: int = 0
    deleted_from_ms: int | None = None
    deleted_to_ms: int | None = None


@dataclass(frozen=True, slots=True)
class RetentionPlan:
    """How the proposed settings (`retention`) would affect a broker's history. `stored` holds the current ones."""

    broker: Broker
    retention: Retention
    stored: Retention
    levels: tuple[ResolutionDiskUsage, ...]
    used_bytes: int
    predicted_bytes: int

    @property
    def resolutions_losing_history(self) -> tuple[ResolutionDiskUsage, ...]:
        return tuple(level for level in self.levels if level.deleted_bytes)

    @property
    def deleted_bytes(self) -> int:
        return sum(level.deleted_bytes for level in self.levels)

    @property
    def deletes_history(self) -> bool:
        return bool(self.resolutions_losing_history)


def build_retention_plan(broker: Broker, retention: Retention) -> RetentionPlan:
    """Preview retention settings. This runs only a few database queries and reads one snapshot."""
    stored = get_broker_retention(broker.pk)
    predicted = estimate_disk_usage(broker.pk, retention)
    polls = Snapshot.objects.filter(broker=broker)
    newest = polls.order_by("-id").values_list("at_ms", flat=True).first()
    levels = tuple(
        _compute_disk_usage_for_resolution(broker, field, retention, stored, newest, predicted.by_level)
        for field in FIELDS
    )
    # The latest polls are not packed into blocks yet. Count them as raw history.
    lately = polls.aggregate(size=Sum(Length("payload")), oldest=Min("at_ms"))
    oldest = min((at for at in (levels[0].oldest_ms, lately["oldest"]) if at is not None), default=None)
    raw = replace(levels[0], used_bytes=levels[0].used_bytes + int(lately["size"] or 0), oldest_ms=oldest)
    return RetentionPlan(broker, retention, stored, (raw, *levels[1:]), measure_disk_usage(broker.pk), predicted.total)


def parse_retention_form(fields: Mapping[str, int | None], otherwise: Retention) -> tuple[Retention, dict[str, str]]:
    """Return the settings and an error message for each invalid field. Missing fields are taken from `otherwise`."""
    values = asdict(otherwise)
    errors: dict[str, str] = {}
    for field in FIELDS:
        value = fields.get(field.name, values[field.name])
        if value is None or not 0 < value <= field.max_value:
            errors[field.name] = field.problem
        else:
            values[field.name] = value
    retention = Retention(**values)
    if not errors:
        try:
            validate_retention(retention)
        except RetentionError as error:
            errors[_find_invalid_field(retention)] = str(error)
    return retention, errors


def _find_invalid_field(retention: Retention) -> str:
    """Return the field that is out of range, or that keeps coarse metrics for less time than finer ones."""
    if retention.raw_h < LEAST_RAW_H:
        return FIELDS[0].name
    for finer, coarser in pairwise(FIELDS):
        if retention.get_duration_ms(coarser.level) < retention.get_duration_ms(finer.level):
            return coarser.name
    return "ten_minutes_d"


def _compute_disk_usage_for_resolution(
    broker: Broker,
    field: RetentionField,
    retention: Retention,
    stored: Retention,
    newest_ms: int | None,
    predicted: Mapping[Level, int],
) -> ResolutionDiskUsage:
    rows = Span.objects.filter(broker=broker, level=int(field.level))
    every = rows.aggregate(size=Sum("stored_bytes"), oldest=Min("start_ms"))
    value = asdict(retention)[field.name]
    kept = ResolutionDiskUsage(field, value, int(every["size"] or 0), predicted[field.level], every["oldest"])
    if newest_ms is None or retention.get_duration_ms(field.level) >= stored.get_duration_ms(field.level):
        return kept
    ends_ms = newest_ms - retention.get_duration_ms(field.level)
    gone = rows.filter(end_ms__lte=ends_ms).aggregate(size=Sum("stored_bytes"), oldest=Min("start_ms"))
    if not gone["size"]:
        return kept
    return replace(kept, deleted_bytes=int(gone["size"]), deleted_from_ms=gone["oldest"], deleted_to_ms=ends_ms)
