"""Lets higher layers add their own metrics to a poll's snapshot."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache

from django.conf import settings
from django.db.models import Exists
from django.utils.module_loading import import_string

from brokers.metrics.series.codec import Snapshot
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex


@dataclass(frozen=True, slots=True)
class MetricSource:
    """`condition` is part of the poll's query for its broker, so a source that doesn't apply costs no query."""

    annotation: str
    condition: Callable[[], Exists]
    add: Callable[[Broker, Snapshot, ObjectIndex, Snapshot | None], Snapshot]


def build_source_annotations() -> dict[str, Exists]:
    return {source.annotation: source.condition() for source in _load_sources()}


def add_extra_metrics(broker: Broker, snapshot: Snapshot, directory: ObjectIndex, last: Snapshot | None) -> Snapshot:
    """`broker` must have been loaded with `build_source_annotations`."""
    for source in _load_sources():
        if getattr(broker, source.annotation):
            snapshot = source.add(broker, snapshot, directory, last)
    return snapshot


@cache
def _load_sources() -> list[MetricSource]:
    return [import_string(path) for path in settings.POLL_METRIC_SOURCES]
