"""Resolves the object names in a time series request, subject to the user's permissions."""

from collections.abc import Sequence, Set
from dataclasses import dataclass

from django.db.models import QuerySet
from django.http import Http404

from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.rights import Rights


@dataclass(frozen=True, slots=True)
class ObjectName:
    """An object in a time series request, with the ID of its time series. Fields that don't apply are empty."""

    slot: int
    vhost: str
    name: str


@dataclass(frozen=True, slots=True)
class SeriesObjects:
    """The queues or other objects that a time series request selects.

    If `summed` is true, the objects are vhosts whose values are added into one series. Users who can see only some
    vhosts get this sum instead of the broker's totals.
    """

    kind: Kind
    objects: tuple[ObjectName, ...]
    summed: bool = False

    @property
    def series_ids(self) -> list[int]:
        return [named.slot for named in self.objects]


def resolve_series_objects(
    person: Rights, broker: Broker, kind: Kind, vhosts: Sequence[str], names: Sequence[str], since_ms: int = 0
) -> SeriesObjects:
    """Return the objects that a time series request names, including deleted ones.

    If no names are given, return all objects of this kind that the user can see. Raises Http404 if a named object
    doesn't exist or the user may not see it, with the same message in both cases. Queues and exchanges that were
    deleted before `since_ms` are left out.
    """
    sees_all_vhosts = person.can_see_whole_broker(broker.pk)
    sees = person.build_vhost_predicate_for_role(broker.pk)
    if kind is Kind.BROKER:
        if sees_all_vhosts:
            return SeriesObjects(Kind.BROKER, (ObjectName(0, "", ""),))
        every = _get_object_queryset(broker, Kind.VHOST).values_list("slot", "name")
        return SeriesObjects(
            Kind.VHOST, tuple(ObjectName(slot, name, "") for slot, name in every if sees(name)), summed=True
        )
    nothing = Http404(f"No such {kind} on {broker.name}, or you don't have access to it.")
    if kind is Kind.NODE:
        if not sees_all_vhosts:
            raise nothing
        rows = _filter_by_names(_get_object_queryset(broker, kind), "name", names)
        objects = [ObjectName(slot, "", name) for slot, name in rows.values_list("slot", "name")]
    elif kind is Kind.VHOST:
        # The registry stores a vhost's name in `name`, and leaves `vhost` empty.
        rows = _filter_by_names(_get_object_queryset(broker, kind), "name", vhosts)
        objects = [ObjectName(slot, name, "") for slot, name in rows.values_list("slot", "name") if sees(name)]
    else:
        objects = [named for named in _list_in_vhosts(broker, kind, vhosts, names, since_ms) if sees(named.vhost)]
    if kind in {Kind.EXCHANGE, Kind.QUEUE} and not names:
        without = set(vhosts) - {named.vhost for named in objects}
        missing = not all(map(sees, vhosts)) or not _has_all_vhosts(broker, without)
    else:
        missing = len(objects) < len(set(vhosts if kind is Kind.VHOST else names))
    if missing:
        raise nothing
    return SeriesObjects(kind, tuple(sorted(objects, key=lambda named: named.slot)))


def _list_in_vhosts(
    broker: Broker, kind: Kind, vhosts: Sequence[str], names: Sequence[str], since_ms: int
) -> list[ObjectName]:
    rows = _filter_by_names(_filter_by_names(_get_object_queryset(broker, kind), "vhost", vhosts), "name", names)
    columns = rows.values_list("slot", "vhost", "name")
    if since_ms:
        columns = columns.filter(gone_ms=None).union(columns.filter(gone_ms__gte=since_ms), all=True)
    return [ObjectName(*row) for row in columns]


def _get_object_queryset(broker: Broker, kind: Kind) -> QuerySet[BrokerObject]:
    return BrokerObject.objects.filter(broker=broker, kind=kind.value)


def _filter_by_names(rows: QuerySet[BrokerObject], field: str, names: Sequence[str]) -> QuerySet[BrokerObject]:
    return rows.filter(**{f"{field}__in": list(names)}) if names else rows


def _has_all_vhosts(broker: Broker, vhosts: Set[str]) -> bool:
    return not vhosts or _filter_by_names(
        _get_object_queryset(broker, Kind.VHOST), "name", list(vhosts)
    ).count() == len(vhosts)
