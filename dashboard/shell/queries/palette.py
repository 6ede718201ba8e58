"""Builds the command palette's search results."""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from heapq import nsmallest
from itertools import islice

from django.urls import reverse

from brokers.core.text import formats
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import ExchangeDetail
from brokers.status.details import decode_object_detail
from dashboard.accounts.models import Pin
from dashboard.accounts.pins import list_favorites_and_saved_views
from dashboard.accounts.rights import Permission, Rights
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.name_match import MatchQuality, compute_match_quality_with_location, sanitize_search_text
from dashboard.shell.queries.actions import (
    OBJECT_ACTIONS,
    get_queue_definition,
    iter_general_actions,
    split_search_into_actions_and_name,
)
from dashboard.shell.queries.catalog import CATEGORIES, EXCHANGES, QUEUES
from dashboard.shell.queries.entry import PaletteEntry
from dashboard.shell.queries.objects import SearchHit, find_matching_objects
from dashboard.shell.queries.pins import get_pin_label, get_pin_url

OBJECTS_SHOWN = 7
OTHERS_SHOWN = 6
ACTIONS_ONLY = ">"


@dataclass(frozen=True, slots=True)
class Group:
    title: str
    entries: list[PaletteEntry]


class Palette:
    """The command palette's search over the objects, pages and actions that one user can access.

    `pages` holds the navigation menu's entries for the selected broker and vhost.
    """

    def __init__(
        self, rights: Rights, broker_id: int | None, vhost: str, pages: list[PaletteEntry], now_ms: int
    ) -> None:
        self._rights, self._broker_id, self._vhost, self._pages = rights, broker_id, vhost, pages
        self._brokers = list_broker_states(rights, now_ms)
        self._pins = list_favorites_and_saved_views(rights)
        self._favorites = {(pin.kind, pin.broker_id, pin.vhost, pin.name) for pin in self._pins}

    def search(self, text: str) -> list[Group]:
        """Return the non-empty groups of results, best match first. If `text` starts with `>`, search only actions."""
        text = sanitize_search_text(text)
        if text.startswith(ACTIONS_ONLY):
            text = text.removeprefix(ACTIONS_ONLY).strip()
            hits = (
                self._select_best_results(find_matching_objects(self._rights, self._brokers, [QUEUES], text))
                if text
                else []
            )
            groups = [Group("Actions", self._search_actions(text, hits, limit=40))]
        elif text:
            groups = self._search_everything(text)
        else:
            groups = [
                Group("Favorites", [self._build_pin_entry(pin) for pin in self._pins if pin.kind != Pin.Kind.VIEW]),
                Group("Saved views", [self._build_pin_entry(pin) for pin in self._pins if pin.kind == Pin.Kind.VIEW]),
                Group("Actions", list(islice(self._iter_general_actions(), OTHERS_SHOWN))),
                Group("Pages", self._pages),
            ]
        return [
            replace(group, entries=list(map(self._hide_current_broker_and_vhost, group.entries)))
            for group in groups
            if group.entries
        ]

    def _search_everything(self, text: str) -> list[Group]:
        hits = find_matching_objects(self._rights, self._brokers, CATEGORIES, text)
        best = self._select_best_results(hits)
        objects = [self._build_object_entry(hit) for hit in best]
        if len(hits) > len(best):
            url = reverse("pages:find", query={"all": 1, "q": text})
            objects.append(PaletteEntry(f"Show all {formats.format_count(len(hits))} results", url, "find"))
        views = [self._build_pin_entry(pin) for pin in self._pins if pin.kind == Pin.Kind.VIEW]
        groups = [
            Group("Objects", objects),
            Group("Pages", _filter_entries([*views, *self._pages], text)[:OTHERS_SHOWN]),
            Group("Actions", self._search_actions(text, best, OTHERS_SHOWN)),
        ]
        groups = sorted((group for group in groups if group.entries), key=lambda group: group.entries[0].nearness)
        if not any(scope.on_team_queues.has_permission(Permission.PEEK) for scope in self._rights.scopes):
            return groups
        url = reverse("pages:message_search", query={"q": text})
        return [*groups, Group("Messages", [PaletteEntry(f"Search failed messages for “{text}”", url, "dead")])]

    def _get_sort_key(self, hit: SearchHit) -> tuple[object, ...]:
        item = hit.item
        other_broker = item.broker is not None and self._broker_id not in {None, item.broker_id}
        other_vhost = bool(item.vhost) and self._vhost not in {"", item.vhost}
        favorite = (hit.category.label.lower(), item.broker_id, item.vhost, item.name) in self._favorites
        is_partial, is_queue = hit.nearness > MatchQuality.CASE, hit.category is QUEUES
        built_in, nearness, *by_name = hit.get_sort_key()
        return (other_broker, other_vhost, is_partial, not favorite, built_in, nearness, not is_queue, by_name)

    def _select_best_results(self, hits: list[SearchHit]) -> list[SearchHit]:
        """Return the best search results, always including exact matches."""
        best = nsmallest(OBJECTS_SHOWN, hits, key=self._get_sort_key)
        exact = nsmallest(2, (hit for hit in hits if hit.nearness <= MatchQuality.CASE), key=self._get_sort_key)
        missing = [hit for hit in exact if hit not in best]
        return best[: OBJECTS_SHOWN - len(missing)] + missing

    def _iter_general_actions(self) -> Iterator[PaletteEntry]:
        in_scope = [broker for broker in self._brokers if self._broker_id in {None, broker.id}]
        return iter_general_actions(self._rights, in_scope, self._vhost)

    def _search_actions(self, text: str, best: list[SearchHit], limit: int) -> list[PaletteEntry]:
        general = _filter_entries(self._iter_general_actions(), text)
        named, rest = split_search_into_actions_and_name(text)
        if named:
            hits = find_matching_objects(self._rights, self._brokers, {action.category for action in named}, rest)
            nearness = MatchQuality.BEGINS
        else:
            named, nearness = [action for action in OBJECT_ACTIONS if action.suggested], MatchQuality.CONTAINS
            hits = [hit for hit in best if hit.category is QUEUES][:1]
        on_objects = (
            action.build_palette_entry(hit, nearness)
            for hit in sorted(hits, key=self._get_sort_key)
            for action in named
            if action.category is hit.category and hit.name and action.allowed(self._rights, hit.item)
        )
        return sorted([*general, *islice(on_objects, limit)], key=lambda entry: entry.nearness)[:limit]

    def _build_object_entry(self, hit: SearchHit) -> PaletteEntry:
        item, kind, icon, note = hit.item, hit.category.label, hit.category.icon, ""
        if hit.category is QUEUES and item.broker and item.polled:
            facts = item.broker
            ready = (
                facts.snapshot.table(Kind.QUEUE).get_value(item.polled.slot, "ready") if facts.snapshot else math.nan
            )
            note = f"{formats.format_count(ready)} ready" if facts.has_fresh_data and math.isfinite(ready) else ""
            if get_queue_definition(item).is_dead_letter_queue:
                kind, icon = "Dead-letter queue", "dead"
        elif hit.category is EXCHANGES and item.polled:
            note = decode_object_detail(item.polled.detail, ExchangeDetail).type or ""

        return PaletteEntry(hit.label, hit.url, icon, kind, note, item.broker, item.vhost, nearness=hit.nearness)

    def _build_pin_entry(self, pin: Pin) -> PaletteEntry:
        kind = "Saved view" if pin.kind == Pin.Kind.VIEW else pin.get_kind_display()
        return PaletteEntry(get_pin_label(pin), get_pin_url(pin), pin.kind, kind, broker=pin.broker, vhost=pin.vhost)

    def _hide_current_broker_and_vhost(self, entry: PaletteEntry) -> PaletteEntry:
        """Remove the broker and vhost from an entry if the palette's header already shows them."""
        selected = next((broker.name for broker in self._brokers if broker.id == self._broker_id), None)
        if entry.broker is not None and entry.broker.name != selected:
            return entry
        return replace(entry, broker=None, vhost="" if entry.vhost == self._vhost else entry.vhost)


def _filter_entries(entries: Iterable[PaletteEntry], text: str) -> list[PaletteEntry]:
    """Return the entries in which every search word matches the start of a word, best match first."""
    found = []
    for entry in entries:
        where = (entry.broker.name,) if entry.broker else ()
        title = entry.label.rpartition(" › ")[2].removesuffix("…")
        for name, at_best in ((title, MatchQuality.EXACT), (f"{entry.label} {entry.keywords}", MatchQuality.BEGINS)):
            near = compute_match_quality_with_location(name, where, text)
            if near is not None and near < MatchQuality.CONTAINS:
                found.append(replace(entry, nearness=max(near, at_best)))
                break
    return sorted(found, key=lambda entry: entry.nearness)
