"""Finds the broker, vhost or name pattern that keeps a rule or a team from matching anything."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from brokers.registry.models import Broker, BrokerObject
from brokers.units.patterns import explain_near_miss, explain_pattern_mistake, filter_names


class PatternCheck:
    """Checks patterns against the objects of the last poll. Reuse an instance for all entries of a file.

    A warning quotes only the patterns, and depends only on what lies within the broker and vhost patterns. It is
    therefore safe for any user who has access to everything that those two patterns can match.
    """

    def __init__(self) -> None:
        self._brokers = dict(Broker.objects.values_list("name", "pk"))
        self._names: dict[tuple[int, str], dict[str, set[str]]] = {}

    def find_warning(self, kind: str, broker: str, vhost: str, name: str, *, entry: str = "pattern") -> str:
        """Return a warning about the first pattern that matches nothing, or "". `entry` is what holds the patterns."""
        broker_ids = [self._brokers[match] for match in filter_names(broker, self._brokers)]
        if broker and not broker_ids:
            return _describe("broker", broker, "", entry)
        if not (vhost or name):
            return ""
        place = f' on broker "{broker}"' if broker else ""
        groups = self._list_names_by_vhost(broker_ids, kind, vhost)
        if vhost and not groups and not self._list_names_by_vhost(broker_ids, "vhost", vhost):
            return _describe("vhost", vhost, place, entry)
        if not any(True for names in groups for _ in filter_names(name, names)):
            return _describe(
                kind, name or "*", f' in vhost "{vhost}"{place}' if vhost else place, entry, set().union(*groups)
            )
        return ""

    def _list_names_by_vhost(self, broker_ids: Iterable[int], kind: str, vhost: str) -> list[set[str]]:
        brokers = (self._load_names(broker_id, kind) for broker_id in broker_ids)
        return [by_vhost[match] for by_vhost in brokers for match in filter_names(vhost, by_vhost)]

    def _load_names(self, broker_id: int, kind: str) -> dict[str, set[str]]:
        if (broker_id, kind) not in self._names:
            by_vhost = self._names[broker_id, kind] = {}
            rows = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, gone_ms=None)
            for vhost, name in rows.values_list("vhost", "name"):
                by_vhost.setdefault(name if kind == "vhost" else vhost, set()).add(name)
        return self._names[broker_id, kind]


def _describe(kind: str, pattern: str, place: str, entry: str, names: Collection[str] = ()) -> str:
    advice = explain_pattern_mistake(pattern, entry) or explain_near_miss(pattern, names)
    return f'No known {kind}{place} matches "{pattern}". {advice}'.strip()
