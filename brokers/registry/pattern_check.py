"""Lists what a selection matches, and finds the broker, vhost or name pattern that matches nothing."""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from brokers.core.units.patterns import explain_near_miss, explain_pattern_mistake, filter_names
from brokers.registry.details import QueueDetail, get_queue_detail
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.selection import NameSelection, is_dead_letter_detail, is_work_queue
from brokers.registry.slots import KnownObject

# In place of a kind: queues, exchanges and nodes.
ANY_KIND = "object"
_MAX_WARNINGS = 3
# The stored details of one vhost's objects, by name.
_Details = dict[str, bytes]


class PatternCheck:
    """Checks patterns against the objects of the last poll. Reuse an instance for all entries of a file.

    A warning quotes only the patterns, and depends only on what lies within the broker and vhost patterns. It is
    therefore safe for any user who has access to everything that those two patterns can match. For other users, pass
    their `brokers` and `can_see_vhost`, which gets None for an object outside any vhost.

    `list_queues` returns those of a broker's queues whose settings replace the stored ones.
    """

    def __init__(
        self,
        brokers: Iterable[Broker] | None = None,
        can_see_vhost: Callable[[int, str | None], bool] | None = None,
        list_queues: Callable[[int], Iterable[KnownObject]] = lambda _broker_id: (),
    ) -> None:
        self._list_queues = list_queues
        self._brokers = {one.name: one.pk for one in (Broker.objects.only("name") if brokers is None else brokers)}
        self._can_see_vhost = can_see_vhost or (lambda _broker_id, _vhost: True)
        self._objects: dict[tuple[int, str], dict[str, _Details]] = {}

    def list_matches(
        self, kind: str, broker: str, vhost: str, selection: NameSelection, *, dead_letters: bool = False
    ) -> list[str]:
        """Return the sorted names of the selected objects. A name is listed once for each vhost that has it."""
        matches = _iter_matches(kind, self._list_vhosts(kind, broker, vhost), selection)
        return sorted(name for name, detail in matches if not dead_letters or is_dead_letter_detail(detail))

    def list_queue_details(self, broker: str, vhost: str, selection: NameSelection) -> list[QueueDetail]:
        matches = _iter_matches("queue", self._list_vhosts("queue", broker, vhost), selection)
        return [get_queue_detail(detail) for _, detail in matches]

    def find_warning(self, kind: str, broker: str, vhost: str, selection: NameSelection, entry: str = "pattern") -> str:
        """Return a warning about the patterns that match nothing, or "". `entry` is what holds the patterns."""
        if broker and not any(filter_names(broker, self._brokers)):
            return _describe("broker", broker, "", explain_pattern_mistake(broker, entry))
        if not vhost and selection.is_everything:
            return ""
        place = f' on broker "{broker}"' if broker else ""
        vhosts = self._list_vhosts(kind, broker, vhost)
        if vhost and not vhosts and not self._list_vhosts("vhost", broker, vhost):
            return _describe("vhost", vhost, place, explain_pattern_mistake(vhost, entry))
        place = f' in vhost "{vhost}"{place}' if vhost else place
        if warnings := list(islice(_iter_warnings(kind, place, selection, vhosts), _MAX_WARNINGS + 1)):
            more = ["More patterns match nothing."] if len(warnings) > _MAX_WARNINGS else []
            return " ".join(warnings[:_MAX_WARNINGS] + more)
        if not selection.is_one_pattern and not any(_iter_matches(kind, vhosts, selection)):
            return f"Every matching {kind}{place} is excluded or skipped."
        return ""

    def _list_vhosts(self, kind: str, broker: str, vhost: str) -> list[_Details]:
        if kind == ANY_KIND:
            return [one for each in ("queue", "exchange", "node") for one in self._list_vhosts(each, broker, vhost)]
        brokers = (self._load_objects(self._brokers[name], kind) for name in filter_names(broker, self._brokers))
        return [by_vhost[name] for by_vhost in brokers for name in filter_names(vhost, by_vhost)]

    def _load_objects(self, broker_id: int, kind: str) -> dict[str, _Details]:
        if (broker_id, kind) not in self._objects:
            by_vhost: dict[str, _Details] = {}
            rows = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, gone_ms=None)
            for vhost, name, detail in rows.values_list("vhost", "name", "detail"):
                by_vhost.setdefault(name if kind == "vhost" else vhost, {})[name] = bytes(detail)
            for queue in self._list_queues(broker_id) if kind == "queue" else ():
                if queue.name in by_vhost.get(queue.vhost, ()):
                    by_vhost[queue.vhost][queue.name] = queue.detail
            self._objects[broker_id, kind] = {
                vhost: details for vhost, details in by_vhost.items() if self._can_see_vhost(broker_id, vhost or None)
            }
        return self._objects[broker_id, kind]


def _iter_matches(kind: str, vhosts: list[_Details], selection: NameSelection) -> Iterator[tuple[str, bytes]]:
    matches_name = selection.build_name_matcher()
    skips_others = selection.work_queues_only and kind == "queue"
    for details in vhosts:
        for name in filter(matches_name, details):
            if not skips_others or is_work_queue(name, details[name]):
                yield name, details[name]


def _iter_warnings(kind: str, place: str, selection: NameSelection, vhosts: list[_Details]) -> Iterator[str]:
    for pattern in (*selection.include, *selection.exclude):
        if "[^" in pattern:
            yield f'In a glob, [^ doesn\'t negate a set. Use "{pattern.replace("[^", "[!")}".'
    for pattern in selection.include or ["*"]:
        if not any(True for names in vhosts for _ in filter_names(pattern, names)):
            advice = explain_pattern_mistake(pattern) or explain_near_miss(pattern, set().union(*vhosts))
            yield _describe(kind, pattern, place, advice)
    is_included = NameSelection(selection.include).build_name_matcher()
    included = {name for names in vhosts for name in filter(is_included, names)} if selection.exclude else set()
    for pattern in selection.exclude if included else ():
        if not any(filter_names(pattern, included)):
            advice = explain_pattern_mistake(pattern) or explain_near_miss(pattern, included)
            if not advice and " " in pattern:
                advice = "Spaces don't separate names. Use commas in a form, or a list in a file or the API."
            if not advice and any(filter_names(f"*{pattern}*", included)):
                advice = "A pattern must match a whole name."
            yield f'"{pattern}" excludes no selected {kind}{place}. {advice}'.rstrip()


def _describe(kind: str, pattern: str, place: str, advice: str) -> str:
    return f'No known {kind}{place} matches "{pattern}". {advice}'.strip()
