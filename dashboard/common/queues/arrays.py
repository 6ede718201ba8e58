"""Stores the queues of one or more brokers as NumPy columns, for fast filtering and sorting.

Text columns are dictionary-encoded: each distinct string is stored once in a sorted list, and rows hold indexes into
that list. This lets a filter test each string only once, and lets a sort compare integers.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Flags, Floats
from brokers.core.by_broker import BrokerCache
from brokers.core.object_cache import cache_per_object
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.collected import include_collected
from brokers.metrics.series.current import compute_total_messages
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import STOCKS, Kind
from brokers.rabbitmq.libraries.catalog import find_helper_pattern
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.details import QueueDetail, decode_queue_detail
from brokers.registry.selection import NameSelection, is_work_queue
from brokers.registry.slots import KnownObject
from dashboard.common.metrics.read_time import get_metric_last_read_time_ms
from dashboard.common.queues.verdicts import QueueVerdict, Verdicts

Codes = NDArray[np.int32]
Indices = NDArray[np.intp]


@dataclass(frozen=True, slots=True)
class TextColumn:
    """A dictionary-encoded text column.

    `values` holds the distinct strings, sorted case-insensitively. `codes` holds each row's index into `values`, or -1
    if unknown.
    """

    values: tuple[str, ...]
    codes: Codes

    def get_text(self, row: int) -> str:
        """Return a row's text, or an empty string if it is unknown."""
        code = int(self.codes[row])
        return self.values[code] if code >= 0 else ""

    def get_sort_keys(self) -> Floats:
        """Return one number per row that sorts like the row's text, with NaN for unknown values."""
        return np.where(self.codes < 0, np.nan, self.codes.astype(np.float64))

    def build_mask_of_matching_rows(self, test: Callable[[str], bool]) -> Flags:
        """Return a mask of the rows that pass `test`. Each value is tested once, and unknown values never match."""
        passed = np.array([*(test(value) for value in self.values), False], dtype=np.bool_)
        return passed.take(self.codes) if passed.any() else np.zeros(len(self.codes), np.bool_)

    def list_used_values(self) -> list[str]:
        """Return the distinct strings that at least one row has."""
        return [self.values[code] for code in np.flatnonzero(np.bincount(self.codes + 1)[1:]).tolist()]

    def select_rows(self, rows: Indices) -> TextColumn:
        return TextColumn(self.values, self.codes[rows])


def build_text_column(texts: Sequence[str | None]) -> TextColumn:
    """Build a dictionary-encoded column from strings. None means unknown."""
    values = tuple(sorted({text for text in texts if text is not None}, key=lambda text: (text.casefold(), text)))
    number = {value: code for code, value in enumerate(values)}
    return TextColumn(values, np.array([-1 if text is None else number[text] for text in texts], dtype=np.int32))


def reencode_with_shared_dictionary(parts: Sequence[TextColumn]) -> tuple[TextColumn, ...]:
    """Re-encode the columns so that they share one set of values and their codes are comparable."""
    values = tuple(sorted({value for part in parts for value in part.values}, key=lambda text: (text.casefold(), text)))
    number = {value: code for code, value in enumerate(values)}
    return tuple(
        TextColumn(values, np.array([*(number[value] for value in part.values), -1], dtype=np.int32)[part.codes])
        for part in parts
    )


class QueueAttributes(NamedTuple):
    """The attributes of a queue's definition that can be used for filtering and sorting."""

    type: str | None
    word: str | None
    policy: str | None
    node: str | None
    features: str
    dead: bool
    named: bool
    waits: bool
    role_unknown: bool


@dataclass(frozen=True, eq=False)
class QueueAttributeColumns:
    """The attributes of one broker's queues, with one array per attribute.

    Three of the arrays are boolean:
    - `dead` is true for dead-letter queues.
    - `named` is true for other queues whose names suggest that they are dead-letter queues.
    - `waits` is true for delay queues.
    """

    objects: list[KnownObject]
    texts: dict[str, TextColumn]
    dead: Flags
    named: Flags
    waits: Flags
    role_unknown: Flags

    @cached_property
    def work(self) -> Flags:
        return np.array([is_work_queue(queue.name, queue.detail) for queue in self.objects], dtype=np.bool_)


TEXTS = ("name", "vhost", "type", "word", "policy", "node", "features")


def list_feature_abbreviations(detail: QueueDetail) -> tuple[str, ...]:
    """Return abbreviations for a queue's features: durable, auto-delete, exclusive and has arguments."""
    marks = ((detail.durable, "D"), (detail.auto_delete, "AD"), (detail.exclusive, "Excl"), (detail.arguments, "args"))
    return tuple(text for mark, text in marks if mark)


@cache_per_object
def _decode_queue_attributes(raw: bytes) -> QueueAttributes:
    detail = decode_queue_detail(raw)
    return QueueAttributes(
        type=detail.type,
        word=detail.state,
        policy=detail.policy or detail.operator_policy,
        node=detail.node,
        features=" ".join(list_feature_abbreviations(detail)),
        dead=bool(detail.dead_letters_of),
        named=detail.is_dead_letter_queue,
        waits=detail.waits,
        role_unknown=detail.role_unknown,
    )


def build_queue_attribute_columns(
    objects: list[KnownObject], before: QueueAttributeColumns | None = None
) -> QueueAttributeColumns:
    """Build one array per attribute. To save time, unchanged names and vhosts are reused from `before`."""
    if before is not None and _has_same_queue_names(before.objects, objects):
        names = {key: before.texts[key] for key in ("name", "vhost", "helper")}
    else:
        names = {
            "name": build_text_column([queue.name for queue in objects]),
            "vhost": build_text_column([queue.vhost for queue in objects]),
            "helper": build_text_column([find_helper_pattern(queue.name) for queue in objects]),
        }
    each = [_decode_queue_attributes(queue.detail) for queue in objects]
    return QueueAttributeColumns(
        objects=objects,
        texts={**names, **{key: build_text_column([getattr(trait, key) for trait in each]) for key in TEXTS[2:]}},
        dead=np.array([trait.dead for trait in each], dtype=np.bool_),
        named=np.array([trait.named and not trait.dead for trait in each], dtype=np.bool_),
        role_unknown=np.array([trait.role_unknown for trait in each], dtype=np.bool_),
        waits=np.array([trait.waits for trait in each], dtype=np.bool_),
    )


def _has_same_queue_names(before: list[KnownObject], now: list[KnownObject]) -> bool:
    return len(before) == len(now) and all(
        queue.name == other.name and queue.vhost == other.vhost for queue, other in zip(before, now, strict=True)
    )


_traits: BrokerCache[QueueAttributeColumns] = BrokerCache()


def get_queue_attribute_columns(broker_id: int, table: LatestMetrics) -> QueueAttributeColumns:
    """Return the text and boolean columns for a broker's queues, cached until a queue's definition changes."""
    cached = _traits.get(broker_id)
    if cached is None or cached.objects != table.objects:
        cached = _traits[broker_id] = build_queue_attribute_columns(table.objects, cached)
    return cached


def get_text_columns_across_brokers(name: str, all_traits: tuple[QueueAttributeColumns, ...]) -> tuple[TextColumn, ...]:
    """Return the text column `name` of each broker, re-encoded so that all brokers use the same codes."""
    if len(all_traits) == 1:
        return (all_traits[0].texts[name],)
    return _reencode_text_columns(name, all_traits)


@lru_cache(maxsize=24)
def _reencode_text_columns(name: str, all_traits: tuple[QueueAttributeColumns, ...]) -> tuple[TextColumn, ...]:
    return reencode_with_shared_dictionary([of_broker.texts[name] for of_broker in all_traits])


@dataclass(frozen=True, slots=True)
class BrokerQueues:
    """One broker's queues and their metrics.

    - `visible` holds the row indexes of the queues that the user can see.
    - `unknown` maps the name of each unavailable metric to an explanation.
    - `why` is the default explanation, for metrics that `unknown` doesn't list.
    """

    broker_id: int
    broker: str
    table: LatestMetrics
    traits: QueueAttributeColumns
    visible: Indices
    fresh: bool = True
    sees_nodes: bool = True
    why: str = ""
    unknown: dict[str, str] = field(default_factory=dict)
    snapshot: LatestSnapshot | None = None
    version: str = ""
    production: bool = False
    verdicts: Verdicts = field(default_factory=Verdicts)
    _read_times: dict[str, int | None] = field(default_factory=dict, compare=False)

    def get_measurement_time_ms(self, name: str) -> int | None:
        """Return when a metric was last measured, or None if it was measured in the latest poll."""
        if name not in self._read_times:
            self._read_times[name] = get_metric_last_read_time_ms(self.snapshot, Kind.QUEUE, name)
        return self._read_times[name]

    @property
    def release(self) -> tuple[int, ...]:
        """The broker's version as a tuple such as (4, 3), or an empty tuple if unknown."""
        return parse_major_minor_version(self.version)

    @property
    def has_complete_data(self) -> bool:
        """Whether the data is current and every node responded to the last poll."""
        return self.fresh and self.snapshot is not None and self.snapshot.complete

    def arrange_by_row(self, by_slot: Mapping[int, float]) -> Floats:
        """Return the value of each visible queue, or NaN if it has none."""
        column: Floats = np.full(len(self.table.slots), np.nan)
        slots = np.fromiter(by_slot, dtype=np.uint32, count=len(by_slot))
        if len(slots):
            is_present = np.isin(slots, self.table.slots)
            values = np.fromiter(by_slot.values(), dtype=np.float64)
            column[np.searchsorted(self.table.slots, slots[is_present])] = values[is_present]
        return column[self.visible]

    def get_metric_column(self, name: str) -> Floats:
        """Return a metric's values for all queues in the table."""
        if self.snapshot is None:
            return self.table.get_metric_values(name)
        return get_metric_column(self.snapshot, Kind.QUEUE, name)


# Metrics that are derived from recent trends. They are unknown if the broker's data is stale.
_OF_PACE = frozenset({"growth", "collected_growth", "drain_time", "drain_time_recent", "redeliver_ratio"})


class QueueRows:
    """The queues that a user can see on one or more brokers. Columns are computed lazily and cached.

    Columns can be shared with the snapshot, so don't modify them.
    """

    def __init__(self, parts: Iterable[BrokerQueues]) -> None:
        self.parts = tuple(parts)
        lengths = [len(part.visible) for part in self.parts]
        # For each row, the index of its broker in `parts` and its row in that broker's table.
        self.part = np.repeat(np.arange(len(self.parts), dtype=np.int32), lengths)
        self.local: Indices = _concatenate_arrays([part.visible for part in self.parts], np.intp)
        self._figures: dict[str, Floats] = {}
        self._texts: dict[str, TextColumn] = {}

    def __len__(self) -> int:
        return len(self.local)

    def get_metric(self, name: str) -> Floats:
        """Return a metric's value for each row. Metric names are listed in brokers.metrics.registry.

        If a broker's data is out of date, rates and trends are returned as NaN, while gauges keep their last known
        values.
        """
        if name not in self._figures:
            if name == "total":
                self._figures[name] = compute_total_messages({part: self.get_metric(part) for part in STOCKS})
            else:
                self._figures[name] = _concatenate_arrays(
                    [_get_visible_metric_values(part, name) for part in self.parts], np.float64
                )
        return self._figures[name]

    def get_metric_with_collected(self, name: str) -> Floats:
        return self.get_or_compute_numeric_column(
            f"{name}.with_collected", lambda _: include_collected(self.get_metric, name)
        )

    def get_or_compute_numeric_column(self, name: str, make: Callable[[QueueRows], Floats]) -> Floats:
        """Return a column, calling `make` on first use. Metrics share the cache, so `name` must not be a metric's."""
        if name not in self._figures:
            self._figures[name] = make(self)
        return self._figures[name]

    def build_verdict_column(self, measure: Callable[[QueueVerdict], float]) -> Floats:
        """Return a number for each queue that has findings, and NaN for the others."""
        columns = []
        for part in self.parts:
            verdicts = part.verdicts.by_slot
            # Queues share their verdicts, so each is measured once.
            distinct = {id(verdict): verdict for verdict in verdicts.values()}
            values = {key: measure(verdict) for key, verdict in distinct.items()}
            columns.append(part.arrange_by_row({slot: values[id(verdict)] for slot, verdict in verdicts.items()}))
        return _concatenate_arrays(columns, np.float64)

    def get_or_compute_text_column(self, name: str, make: Callable[[QueueRows], TextColumn]) -> TextColumn:
        if name not in self._texts:
            self._texts[name] = make(self)
        return self._texts[name]

    def get_text_column(self, name: str) -> TextColumn:
        """Return the text column with this name, which must be "broker", "helper" or one of the names in `TEXTS`.

        The node column has values only if the user can see the whole broker.
        """
        if name not in self._texts:
            if name == "broker":
                self._texts[name] = build_text_column([part.broker for part in self.parts]).select_rows(
                    self.part.astype(np.intp)
                )
            else:
                columns = get_text_columns_across_brokers(name, tuple(part.traits for part in self.parts))
                codes = [
                    _select_visible_text_values(part, name, column)
                    for column, part in zip(columns, self.parts, strict=True)
                ]
                self._texts[name] = TextColumn(
                    columns[0].values if columns else (), _concatenate_arrays(codes, np.int32)
                )
        return self._texts[name]

    def build_selection_mask(self, selection: NameSelection) -> Flags:
        matches = self.get_text_column("name").build_mask_of_matching_rows(selection.build_name_matcher())
        return matches & self.get_boolean_column("work") if selection.work_queues_only else matches

    def get_boolean_column(self, name: str) -> Flags:
        """Return one boolean per queue for the named flag.

        The flags are:
        - "dead": it is a dead-letter queue.
        - "named": only its name suggests that it is a dead-letter queue.
        - "waits": it is a delay queue.
        - "role_unknown": it may be a dead-letter queue or a delay queue.
        - "work": it is not a dead-letter, retry or temporary queue.
        - "fresh": its metrics are up to date.
        """
        if name == "fresh":
            return np.array([part.fresh for part in self.parts], dtype=np.bool_)[self.part]
        flags: list[Flags] = [getattr(part.traits, name)[part.visible] for part in self.parts]
        return _concatenate_arrays(flags, np.bool_)


def _get_visible_metric_values(part: BrokerQueues, name: str) -> Floats:
    if not part.fresh and (name.endswith("_rate") or name in _OF_PACE):
        return np.full(len(part.visible), np.nan)
    column = part.get_metric_column(name)
    return column if len(part.visible) == len(column) else column[part.visible]


def _select_visible_text_values(part: BrokerQueues, name: str, column: TextColumn) -> Codes:
    if name == "node" and not part.sees_nodes:
        return np.full(len(part.visible), -1, np.int32)
    return column.codes[part.visible]


def _concatenate_arrays[S: np.generic](arrays: Sequence[NDArray[S]], dtype: type[S]) -> NDArray[S]:
    if len(arrays) == 1:
        return arrays[0]
    return np.concatenate(arrays) if arrays else np.empty(0, dtype=dtype)
