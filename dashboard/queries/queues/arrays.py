"""The queues of one or several brokers as columns, row by row: what filters and orders are worked out on.

Figures come from the present's arrays. Texts (names, vhosts, types, policies, …) are coded: the distinct values in
their order, and a code a row, so that a filter looks at each value once and an order compares numbers. What a
definition says is read again only when it changed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from operator import is_
from typing import NamedTuple, TypeVar

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.health.analysis import analyse
from brokers.measures.current_values import column
from brokers.rabbitmq.capabilities import release_of
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject
from brokers.series.current import total
from brokers.series.latest_snapshot import LatestSnapshot, LatestTable
from brokers.series.metrics import STOCKS, Kind
from dashboard.queries.figures.cell_keys import queue_key

Floats = NDArray[np.float64]
Flags = NDArray[np.bool_]
Codes = NDArray[np.int32]
Indices = NDArray[np.intp]
S = TypeVar("S", bound=np.generic)


@dataclass(frozen=True, slots=True)
class TextColumn:
    """A column of texts: `values` distinct and in order (case aside), `codes` a row's index in it, -1 unknown."""

    values: tuple[str, ...]
    codes: Codes

    def at(self, row: int) -> str:
        """Return a row's text, empty where it is unknown."""
        code = int(self.codes[row])
        return self.values[code] if code >= 0 else ""

    def ranks(self) -> Floats:
        """Return a number a row that orders as the texts do, NaN for *unknown*."""
        return np.where(self.codes < 0, np.nan, self.codes.astype(np.float64))

    def where(self, test: Callable[[str], bool]) -> Flags:
        """Tell of each row whether its text passes; each distinct text is asked once, an unknown one never passes."""
        passed = np.array([*(test(value) for value in self.values), False], dtype=np.bool_)
        return passed[self.codes]

    def take(self, rows: Indices) -> TextColumn:
        """Return the column of some rows."""
        return TextColumn(self.values, self.codes[rows])


def coded(texts: Sequence[str | None]) -> TextColumn:
    """Make a column of texts; None is *unknown*."""
    values = tuple(sorted({text for text in texts if text is not None}, key=lambda text: (text.casefold(), text)))
    number = {value: code for code, value in enumerate(values)}
    return TextColumn(values, np.array([-1 if text is None else number[text] for text in texts], dtype=np.int32))


def together(parts: Sequence[TextColumn]) -> tuple[TextColumn, ...]:
    """Return columns under one common set of values."""
    values = tuple(sorted({value for part in parts for value in part.values}, key=lambda text: (text.casefold(), text)))
    number = {value: code for code, value in enumerate(values)}
    return tuple(
        TextColumn(values, np.array([*(number[value] for value in part.values), -1], dtype=np.int32)[part.codes])
        for part in parts
    )


class Trait(NamedTuple):
    """What of a queue's definition can be filtered and ordered by."""

    type: str | None
    word: str | None
    policy: str | None
    node: str | None
    features: str
    dead: bool
    named: bool
    waits: bool


@dataclass(frozen=True, slots=True)
class Traits:
    """The texts and flags of one broker's queues, in the order of its table.

    `dead`: a dead-letter queue by topology; `named`: only named like one; `waits`: messages wait in it for their time.
    """

    objects: list[KnownObject]
    texts: dict[str, TextColumn]
    dead: Flags
    named: Flags
    waits: Flags


TEXTS = ("name", "vhost", "type", "word", "policy", "node", "features")


def detail_of(raw: bytes) -> QueueDetail:
    """Decode a queue's definition; what this version can't read is *unknown*."""
    try:
        return msgspec.json.decode(raw or b"{}", type=QueueDetail)
    except msgspec.MsgspecError:
        return QueueDetail()


def features(detail: QueueDetail) -> tuple[str, ...]:
    """Return the letters that RabbitMQ's operators know: durable, auto-delete, exclusive, has arguments."""
    marks = ((detail.durable, "D"), (detail.auto_delete, "AD"), (detail.exclusive, "Excl"), (detail.arguments, "args"))
    return tuple(text for mark, text in marks if mark)


@lru_cache(maxsize=24_000)
def _trait(raw: bytes) -> Trait:
    detail = detail_of(raw)
    return Trait(
        type=detail.type,
        word=detail.state,
        policy=detail.policy or detail.operator_policy,
        node=detail.node,
        features=" ".join(features(detail)),
        dead=bool(detail.dead_letters_of),
        named=detail.named_like_dlq,
        waits=detail.waits,
    )


def traits(objects: list[KnownObject], before: Traits | None = None) -> Traits:
    """Read the definitions of a table's queues; the order of names is taken from `before` where they are the same."""
    if before is not None and _same_names(before.objects, objects):
        names = {key: before.texts[key] for key in ("name", "vhost")}
    else:
        names = {"name": coded([queue.name for queue in objects]), "vhost": coded([queue.vhost for queue in objects])}
    each = [_trait(queue.detail) for queue in objects]
    return Traits(
        objects=objects,
        texts={**names, **{key: coded([getattr(trait, key) for trait in each]) for key in TEXTS[2:]}},
        dead=np.array([trait.dead for trait in each], dtype=np.bool_),
        named=np.array([trait.named and not trait.dead for trait in each], dtype=np.bool_),
        waits=np.array([trait.waits for trait in each], dtype=np.bool_),
    )


def _same_names(before: list[KnownObject], now: list[KnownObject]) -> bool:
    return len(before) == len(now) and all(
        queue.name == other.name and queue.vhost == other.vhost for queue, other in zip(before, now, strict=True)
    )


_traits: ByBroker[Traits] = ByBroker()


def traits_of(broker_id: int, table: LatestTable) -> Traits:
    """Return the traits of a broker's queues, read once as long as nothing about them changes.

    The registry's directory keeps an object's entry until it changes, so that comparing entries by identity tells.
    """
    cached = _traits.get(broker_id)
    if cached is None or len(cached.objects) != len(table.objects) or not all(map(is_, cached.objects, table.objects)):
        cached = _traits[broker_id] = traits(table.objects, cached)
    return cached


# Columns of texts over several brokers, put together once: the traits that went in, and what came out.
_over: OrderedDict[tuple[str, tuple[int, ...]], tuple[tuple[Traits, ...], tuple[TextColumn, ...]]] = OrderedDict()
_OVER_KEPT = 24


def over(name: str, all_traits: tuple[Traits, ...]) -> tuple[TextColumn, ...]:
    """Return a column of each broker with codes that compare across them."""
    if len(all_traits) == 1:
        return (all_traits[0].texts[name],)
    key = (name, tuple(map(id, all_traits)))
    cached = _over.get(key)
    if cached is None:
        # The traits are kept along: as long as they live, nothing else has their ids.
        cached = _over[key] = (all_traits, together([of_broker.texts[name] for of_broker in all_traits]))
        while len(_over) > _OVER_KEPT:
            _over.popitem(last=False)
    return cached[1]


@dataclass(frozen=True, slots=True)
class BrokerPart:
    """One broker's share of a list: its table, and the rows of it that the person sees.

    `fresh`: its figures are of now. `sees_nodes`: the person may see the names of its nodes. `why` says why a
    figure of it is unknown; `unknown` says so for single metrics. `version` is the broker's.
    """

    broker_id: int
    broker: str
    table: LatestTable
    traits: Traits
    visible: Indices
    fresh: bool = True
    sees_nodes: bool = True
    why: str = ""
    unknown: dict[str, str] = field(default_factory=dict)
    snapshot: LatestSnapshot | None = None
    version: str = ""
    production: bool = False

    @property
    def release(self) -> tuple[int, ...]:
        """The broker's version as (4, 3); () where that is unknown."""
        return release_of(self.version)

    @property
    def complete(self) -> bool:
        """The broker answered now, and each of its nodes: a queue without figures has none."""
        return self.fresh and self.snapshot is not None and self.snapshot.complete

    @property
    def lost(self) -> Mapping[int, float]:
        """How many messages a second full queues lose, by slot."""
        return analyse(self.snapshot).lost if self.fresh and self.snapshot is not None else {}

    def measure(self, name: str) -> Floats:
        """Return a measure of all queues of the table."""
        return self.table.column(name) if self.snapshot is None else column(self.snapshot, Kind.QUEUE, name)


# What is derived from how things went lately: nothing of it is known of a broker that is silent.
_OF_PACE = frozenset({"growth", "drain_time", "drain_time_recent", "redeliver_ratio"})


class Rows:
    """Every queue that a person sees, over one or several brokers. Columns are made when asked for, and kept."""

    def __init__(self, parts: Iterable[BrokerPart]) -> None:
        self.parts = tuple(parts)
        lengths = [len(part.visible) for part in self.parts]
        # A row's part, and its row in that part's table.
        self.part = np.repeat(np.arange(len(self.parts), dtype=np.int32), lengths)
        self.local: Indices = _joined([part.visible for part in self.parts], np.intp)
        self._figures: dict[str, Floats] = {}
        self._texts: dict[str, TextColumn] = {}

    def __len__(self) -> int:
        return len(self.local)

    def figure(self, name: str) -> Floats:
        """Return a measure of queues (brokers.measures.registry).

        A rate or a pace of a broker that is silent is unknown; a stock of it is its last.
        """
        if name not in self._figures:
            if name == "total":
                self._figures[name] = total({part: self.figure(part) for part in STOCKS})
            else:
                self._figures[name] = _joined([_figure(part, name) for part in self.parts], np.float64)
        return self._figures[name]

    def kept(self, name: str, make: Callable[[Rows], Floats]) -> Floats:
        """Return a column that is worked out from others, made once; `name` must not be a figure's."""
        if name not in self._figures:
            self._figures[name] = make(self)
        return self._figures[name]

    def text(self, name: str) -> TextColumn:
        """Return a column of texts: one of TEXTS, or `broker`. Names of nodes are for who sees the whole broker."""
        if name not in self._texts:
            if name == "broker":
                self._texts[name] = coded([part.broker for part in self.parts]).take(self.part.astype(np.intp))
            else:
                columns = over(name, tuple(part.traits for part in self.parts))
                codes = [_codes(part, name, column) for column, part in zip(columns, self.parts, strict=True)]
                self._texts[name] = TextColumn(columns[0].values if columns else (), _joined(codes, np.int32))
        return self._texts[name]

    def flag(self, name: str) -> Flags:
        """Return one of the flags of Traits, or `fresh`."""
        if name == "fresh":
            return np.array([part.fresh for part in self.parts], dtype=np.bool_)[self.part]
        flags: list[Flags] = [getattr(part.traits, name)[part.visible] for part in self.parts]
        return _joined(flags, np.bool_)

    def key(self, row: int) -> str:
        """Return what the keys of a row's cells begin with."""
        part = self.parts[self.part[row]]
        return queue_key(part.broker_id, int(part.table.slots[self.local[row]]))


def _figure(part: BrokerPart, name: str) -> Floats:
    if not part.fresh and (name.endswith("_rate") or name in _OF_PACE):
        return np.full(len(part.visible), np.nan)
    return part.measure(name)[part.visible]


def _codes(part: BrokerPart, name: str, column: TextColumn) -> Codes:
    if name == "node" and not part.sees_nodes:
        return np.full(len(part.visible), -1, np.int32)
    return column.codes[part.visible]


def _joined(arrays: Sequence[NDArray[S]], dtype: type[S]) -> NDArray[S]:
    return np.concatenate(arrays) if arrays else np.empty(0, dtype=dtype)
