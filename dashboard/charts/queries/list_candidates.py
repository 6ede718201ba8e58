"""Selects the objects that match a chart's list by vhost, name and team, and that the user may see."""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from functools import cache, cached_property

import numpy as np
from django.db.models import Q
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.metrics.series.metrics import Kind
from brokers.metrics.streams import is_stream
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject, build_deleted_filter, iter_objects
from brokers.status.details import get_queue_traits
from brokers.teams.ownership import Owners, load_owners
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import ChartSeries, TopRanking
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.batch import run_query_once_per_batch

# Reading a stream doesn't remove messages, so these metrics are not a backlog.
_DEPTH_METRICS = frozenset({"ready", "total"})
_MOST_MASKS = 128


@dataclass(frozen=True)
class _Catalog:
    """A broker's objects of one kind, sorted by ID. Filter results are cached until an object changes."""

    objects: list[KnownObject]
    slots: NDArray[np.uint32]
    masks: dict[Hashable, NDArray[np.bool_]] = field(default_factory=dict)

    @cached_property
    def rows_by_name(self) -> NDArray[np.intp]:
        names = [one.name.casefold() for one in self.objects]
        return np.array(sorted(range(len(names)), key=names.__getitem__), np.intp)

    @cached_property
    def name_hashes(self) -> NDArray[np.int64]:
        return np.array([hash(one.name) for one in self.objects], np.int64)

    def get_mask(self, key: Hashable, test: Callable[[list[KnownObject]], Iterable[bool]]) -> NDArray[np.bool_]:
        mask = self.masks.get(key)
        if mask is None:
            if len(self.masks) >= _MOST_MASKS:
                self.masks.clear()
            mask = self.masks[key] = np.fromiter(test(self.objects), np.bool_, len(self.objects))
        return mask


@dataclass(frozen=True, slots=True)
class Candidates:
    """The IDs of the matching objects on one broker, sorted."""

    broker: VisibleBrokerState
    slots: NDArray[np.uint32]
    catalog: _Catalog
    mask: NDArray[np.bool_]

    def list_by_name(self, limit: int | None = None) -> list[KnownObject]:
        rows = self.catalog.rows_by_name
        return [self.catalog.objects[row] for row in rows[self.mask[rows]][:limit].tolist()]

    def has_namesake(self, name: str) -> bool:
        """Return whether objects with this name match in several vhosts."""
        return bool(np.count_nonzero(self.mask & (self.catalog.name_hashes == hash(name))) > 1)

    def get_object(self, slot: int) -> KnownObject:
        return self.catalog.objects[int(self.catalog.slots.searchsorted(slot))]


# Only existing objects are cached, because a broker can have any number of deleted ones.
_catalogs: BrokerCache[dict[Kind, _Catalog]] = BrokerCache(lambda _: {})


def find_candidates(
    rights: Rights, broker: VisibleBrokerState, top: TopRanking, period_ms: tuple[int, int] | None = None
) -> Candidates:
    """Return the objects that a list may show. Deleted objects are included if they existed during `period_ms`."""
    catalog = run_query_once_per_batch(
        ("catalog", broker.id, top.kind, period_ms), lambda: _load_catalog(broker, top.kind, period_ms)
    )
    mask = np.full(len(catalog.slots), can_see_metric(broker, top.kind, top.measure))
    if not broker.sees_all_vhosts and top.kind is not Kind.BROKER:
        sees = cache(rights.build_vhost_predicate_for_role(broker.id))
        mask &= catalog.get_mask(rights.scopes, lambda objects: (sees(get_vhost(top.kind, one)) for one in objects))
    if top.vhost is not None:
        mask &= catalog.get_mask(
            ("vhost", top.vhost), lambda objects: (get_vhost(top.kind, one) == top.vhost for one in objects)
        )
    if not top.selection.is_everything:
        mask &= catalog.get_mask(top.selection, lambda objects: map(top.selection.matches, objects))
    if not top.selection.include and top.kind is Kind.QUEUE:
        mask &= ~catalog.get_mask("own", lambda objects: (is_own_queue(one.name) for one in objects))
        if top.measure in _DEPTH_METRICS:
            mask &= ~catalog.get_mask("stream", lambda objects: (is_stream(one.detail) for one in objects))
        elif top.measure == "time_lag":
            mask &= ~catalog.get_mask("waiting", lambda objects: map(_is_meant_to_hold_messages, objects))
    if top.skip_dlq:
        mask &= ~catalog.get_mask("dlq", lambda objects: (get_queue_traits(one).holds_dead_letters for one in objects))
    if top.team is not None:
        owners = run_query_once_per_batch("list owners", load_owners)
        mask &= catalog.get_mask(
            ("team", top.team, owners.version, broker.name), lambda objects: _match_team(objects, owners, broker, top)
        )
    return Candidates(broker, catalog.slots[mask], catalog, mask)


def can_see_metric(broker: VisibleBrokerState, kind: Kind, metric: str) -> bool:
    """Return False if the metric requires access to the whole broker, and the user sees only some vhosts."""
    if kind is Kind.BROKER:
        return broker.sees_all_vhosts or metric in get_chartable_metrics(Kind.VHOST)
    return broker.sees_all_vhosts or kind is not Kind.NODE


def build_series(top: TopRanking, broker_id: int, member: KnownObject) -> ChartSeries:
    vhost, name = {Kind.BROKER: ("", ""), Kind.VHOST: (member.name, "")}.get(top.kind, (member.vhost, member.name))
    return ChartSeries(top.measure, top.kind, broker_id, vhost, name)


def get_vhost(kind: Kind, known: KnownObject) -> str:
    return known.name if kind is Kind.VHOST else known.vhost


def _is_meant_to_hold_messages(queue: KnownObject) -> bool:
    traits = get_queue_traits(queue)
    return traits.holds_dead_letters or traits.delays


def _match_team(
    objects: list[KnownObject], owners: Owners, broker: VisibleBrokerState, top: TopRanking
) -> Iterable[bool]:
    model = Broker(pk=broker.id, name=broker.name)
    teams = (owners.get_object_ownership(model, top.kind, one.vhost, one.name).team for one in objects)
    return (team is not None and team.pk == top.team for team in teams)


def _load_catalog(broker: VisibleBrokerState, kind: Kind, period_ms: tuple[int, int] | None) -> _Catalog:
    snapshot = broker.snapshot
    if kind is Kind.BROKER:
        objects = [KnownObject(0, "", broker.name, b"{}", 0, None)]
    elif snapshot is not None and kind in snapshot.tables:
        objects = snapshot.table(kind).objects
    else:
        # The latest poll didn't read these objects, but they still exist.
        objects = _sort_by_id(iter_objects(broker.id, kind, Q(gone_ms=None)))
    if period_ms and (deleted := list(iter_objects(broker.id, kind, build_deleted_filter(*period_ms)))):
        return _build_catalog(_sort_by_id((*deleted, *objects)))
    catalogs = _catalogs[broker.id]
    catalog = catalogs.get(kind)
    if catalog is None or catalog.objects != objects:
        catalog = catalogs[kind] = _build_catalog(objects)
    return catalog


def _build_catalog(objects: list[KnownObject]) -> _Catalog:
    return _Catalog(objects, np.array([one.slot for one in objects], np.uint32))


def _sort_by_id(objects: Iterable[KnownObject]) -> list[KnownObject]:
    return sorted({one.slot: one for one in objects}.values(), key=lambda one: one.slot)
