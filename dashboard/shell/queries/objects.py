"""Searches brokers, queues and other objects by name."""

from collections.abc import Iterable
from dataclasses import dataclass
from heapq import nsmallest
from typing import NamedTuple

from brokers.core.text.formats import format_display_name
from brokers.core.text.queue_links import build_queue_list_url
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.core.name_match import MatchQuality, compute_match_quality_with_location, sanitize_search_text
from dashboard.shell.queries.catalog import BROKERS, CATEGORIES, QUEUES, Category, SearchItem

SHOWN = 10


class SearchHit(NamedTuple):
    category: Category
    item: SearchItem
    nearness: MatchQuality

    @property
    def name(self) -> str:
        return self.item.name

    @property
    def label(self) -> str:
        return format_display_name(self.item.name)

    @property
    def location(self) -> tuple[str, ...]:
        return () if self.category is BROKERS else self.item.location

    @property
    def url(self) -> str:
        return self.category.url(self.item)

    def get_sort_key(self) -> tuple[bool, int, int, str, tuple[str, ...]]:
        """Return the sort key. Built-in `amq.*` exchanges come last."""
        name = self.item.name
        return (name.startswith("amq."), self.nearness, len(name), name.casefold(), self.item.location)


@dataclass(frozen=True, slots=True)
class SearchHitGroup:
    """The best results in one category. `total` counts all its matches, and `more_url` links to them, if possible."""

    title: str
    hits: list[SearchHit]
    total: int
    more_url: str = ""

    @property
    def omitted_count(self) -> int:
        return self.total - len(self.hits)


@dataclass(frozen=True, slots=True)
class SearchResults:
    """The search results, grouped by category. The category with the best match comes first."""

    search: str
    groups: list[SearchHitGroup]

    @property
    def url_of_exactly_matching_queue(self) -> str:
        """The URL of the only object that matches the search exactly if it is a queue, or else ""."""
        exact = [hit for group in self.groups for hit in group.hits if hit.nearness is MatchQuality.EXACT]
        return exact[0].url if len(exact) == 1 and exact[0].category is QUEUES else ""


def find_matching_objects(
    rights: Rights, brokers: list[VisibleBrokerState], categories: Iterable[Category], search: str
) -> list[SearchHit]:
    """Return every matching object that the user can see, unsorted. An empty search matches everything."""
    return [
        SearchHit(category, item, near)
        for category in categories
        for item in category.items(rights, brokers)
        if (near := compute_match_quality_with_location(item.name, item.location, search)) is not None
    ]


def search_objects(rights: Rights, search: str, now_ms: int, limit: int = SHOWN) -> SearchResults:
    """Search all objects by name, and return up to `limit` results per category."""
    search = sanitize_search_text(search)
    if not search:
        return SearchResults("", [])
    brokers = list_broker_states(rights, now_ms)
    # The queue list filters by one phrase, in names only.
    all_queues = (
        ""
        if len(search.split()) > 1
        else build_queue_list_url(brokers[0].id if len(brokers) == 1 else None, name=search)
    )
    groups = [
        SearchHitGroup(
            category.plural,
            nsmallest(limit, hits, key=SearchHit.get_sort_key),
            len(hits),
            all_queues if category is QUEUES else "",
        )
        for category in CATEGORIES
        if (hits := find_matching_objects(rights, brokers, [category], search))
    ]
    return SearchResults(search, sorted(groups, key=lambda group: group.hits[0].nearness))
