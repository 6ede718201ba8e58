"""The command palette's results for a search in a scope."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from heapq import nsmallest
from itertools import islice

from django.urls import reverse

from brokers.health.details import decoded
from brokers.registry.details import ExchangeDetail
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.models import Pin
from dashboard.accounts.pins import visible_pins
from dashboard.accounts.rights import Rights
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.find.actions import OBJECT_ACTIONS, general_actions, queue_detail, split_verb
from dashboard.queries.find.catalog import CATEGORIES, EXCHANGES, QUEUES
from dashboard.queries.find.entry import Entry
from dashboard.queries.find.name_match import Nearness, answers, clean_search
from dashboard.queries.find.objects import Hit, match_objects
from dashboard.queries.find.pins import pin_label, pin_url

OBJECTS_SHOWN = 7
OTHERS_SHOWN = 6
ACTIONS_ONLY = ">"


@dataclass(frozen=True, slots=True)
class Group:
    """A heading with its rows."""

    title: str
    entries: list[Entry]


class Palette:
    """Searches what one member may see and do. `pages` are the menu's pages in the scope of `broker_id` and `vhost`."""

    def __init__(self, rights: Rights, broker_id: int | None, vhost: str, pages: list[Entry], now_ms: int) -> None:
        self._rights, self._broker_id, self._vhost, self._pages = rights, broker_id, vhost, pages
        self._brokers = facts_of(rights, now_ms)
        self._pins = visible_pins(rights)
        self._favorites = {(pin.kind, pin.broker_id, pin.vhost, pin.name) for pin in self._pins}

    def search(self, text: str) -> list[Group]:
        """Return the non-empty groups, with the best match first. A leading `>` searches only actions."""
        text = clean_search(text)
        if text.startswith(ACTIONS_ONLY):
            text = text.removeprefix(ACTIONS_ONLY).strip()
            hits = self._best(match_objects(self._rights, self._brokers, [QUEUES], text)) if text else []
            groups = [Group("Actions", self._actions(text, hits, limit=40))]
        elif text:
            groups = self._search_everything(text)
        else:
            groups = [
                Group("Favorites", [self._pin_entry(pin) for pin in self._pins if pin.kind != Pin.Kind.VIEW]),
                Group("Saved views", [self._pin_entry(pin) for pin in self._pins if pin.kind == Pin.Kind.VIEW]),
                Group("Actions", list(islice(self._general_actions(), OTHERS_SHOWN))),
                Group("Pages", self._pages),
            ]
        return [
            replace(group, entries=list(map(self._without_scope, group.entries))) for group in groups if group.entries
        ]

    def _search_everything(self, text: str) -> list[Group]:
        hits = match_objects(self._rights, self._brokers, CATEGORIES, text)
        best = self._best(hits)
        objects = [self._object_entry(hit) for hit in best]
        if len(hits) > len(best):
            url = reverse("pages:find", query={"all": 1, "q": text})
            objects.append(Entry(f"Show all {formats.count(len(hits))} results", url, "find"))
        views = [self._pin_entry(pin) for pin in self._pins if pin.kind == Pin.Kind.VIEW]
        groups = [
            Group("Objects", objects),
            Group("Pages", _matching([*views, *self._pages], text)[:OTHERS_SHOWN]),
            Group("Actions", self._actions(text, best, OTHERS_SHOWN)),
        ]
        return sorted((group for group in groups if group.entries), key=lambda group: group.entries[0].nearness)

    def _rank(self, hit: Hit) -> tuple[object, ...]:
        """Sort the current scope first, then exact names, favorites and queues."""
        item = hit.item
        other_broker = item.broker is not None and self._broker_id not in {None, item.broker_id}
        other_vhost = bool(item.vhost) and self._vhost not in {"", item.vhost}
        favorite = (hit.category.label.lower(), item.broker_id, item.vhost, item.name) in self._favorites
        is_partial, is_queue = hit.nearness > Nearness.CASE, hit.category is QUEUES
        built_in, nearness, *by_name = hit.rank()
        return (other_broker, other_vhost, is_partial, not favorite, built_in, nearness, not is_queue, by_name)

    def _best(self, hits: list[Hit]) -> list[Hit]:
        """Return the top hits. An exact name is always among them, even if the scope has many partial matches."""
        best = nsmallest(OBJECTS_SHOWN, hits, key=self._rank)
        exact = nsmallest(2, (hit for hit in hits if hit.nearness <= Nearness.CASE), key=self._rank)
        missing = [hit for hit in exact if hit not in best]
        return best[: OBJECTS_SHOWN - len(missing)] + missing

    def _general_actions(self) -> Iterator[Entry]:
        in_scope = [broker for broker in self._brokers if self._broker_id in {None, broker.id}]
        return general_actions(self._rights, in_scope, self._vhost)

    def _actions(self, text: str, best: list[Hit], limit: int) -> list[Entry]:
        general = _matching(self._general_actions(), text)
        named, rest = split_verb(text)
        if named:
            hits = match_objects(self._rights, self._brokers, {action.category for action in named}, rest)
            nearness = Nearness.BEGINS
        else:
            named, nearness = [action for action in OBJECT_ACTIONS if action.suggested], Nearness.CONTAINS
            hits = [hit for hit in best if hit.category is QUEUES][:1]
        on_objects = (
            action.entry(hit, nearness)
            for hit in sorted(hits, key=self._rank)
            for action in named
            if action.category is hit.category and hit.name and action.allowed(self._rights, hit.item)
        )
        return sorted([*general, *islice(on_objects, limit)], key=lambda entry: entry.nearness)[:limit]

    def _object_entry(self, hit: Hit) -> Entry:
        item, kind, icon, note = hit.item, hit.category.label, hit.category.icon, ""
        if hit.category is QUEUES and item.broker and item.polled:
            facts = item.broker
            ready = facts.snapshot.table(Kind.QUEUE).value(item.polled.slot, "ready") if facts.snapshot else math.nan
            note = f"{formats.count(ready)} ready" if facts.fresh and math.isfinite(ready) else ""
            if queue_detail(item).holds_letters:
                kind, icon = "Dead-letter queue", "dead"
        elif hit.category is EXCHANGES and item.polled:
            note = decoded(item.polled.detail, ExchangeDetail).type or ""

        return Entry(hit.label, hit.url, icon, kind, note, item.broker, item.vhost, nearness=hit.nearness)

    def _pin_entry(self, pin: Pin) -> Entry:
        kind = "Saved view" if pin.kind == Pin.Kind.VIEW else pin.get_kind_display()
        return Entry(pin_label(pin), pin_url(pin), pin.kind, kind, broker=pin.broker, vhost=pin.vhost)

    def _without_scope(self, entry: Entry) -> Entry:
        """Drop the broker and vhost that the palette's header already shows."""
        selected = next((broker.name for broker in self._brokers if broker.id == self._broker_id), None)
        if entry.broker is not None and entry.broker.name != selected:
            return entry
        return replace(entry, broker=None, vhost="" if entry.vhost == self._vhost else entry.vhost)


def _matching(entries: Iterable[Entry], text: str) -> list[Entry]:
    """Return the entries in which each word of the search starts a word, best first."""
    found = []
    for entry in entries:
        where = (entry.broker.name,) if entry.broker else ()
        title = entry.label.rpartition(" › ")[2].removesuffix("…")
        for name, at_best in ((title, Nearness.EXACT), (f"{entry.label} {entry.keywords}", Nearness.BEGINS)):
            near = answers(name, where, text)
            if near is not None and near < Nearness.CONTAINS:
                found.append(replace(entry, nearness=max(near, at_best)))
                break
    return sorted(found, key=lambda entry: entry.nearness)
