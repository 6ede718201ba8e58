"""Searching the catalog by name."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from heapq import nsmallest
from typing import NamedTuple

from dashboard.accounts.rights import Rights
from dashboard.formats import visible
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.find.catalog import BROKERS, CATEGORIES, QUEUES, Category, Item
from dashboard.queries.find.name_match import Nearness, answers, clean_search
from dashboard.queries.queues.addresses import queues_url

SHOWN = 10


class Hit(NamedTuple):
    """An object that matches a search."""

    category: Category
    item: Item
    nearness: Nearness

    @property
    def name(self) -> str:
        """The object's name."""
        return self.item.name

    @property
    def label(self) -> str:
        """The name as link text."""
        return visible(self.item.name)

    @property
    def where(self) -> tuple[str, ...]:
        """The object's vhost and broker."""
        return () if self.category is BROKERS else self.item.where

    @property
    def url(self) -> str:
        """The URL of the object's page."""
        return self.category.url(self.item)

    def rank(self) -> tuple[bool, int, int, str, tuple[str, ...]]:
        """Return the sort key. The exchanges that every vhost has (`amq.…`) come last."""
        name = self.item.name
        return (name.startswith("amq."), self.nearness, len(name), name.casefold(), self.item.where)


@dataclass(frozen=True, slots=True)
class HitGroup:
    """The best hits of one category, out of `total`. `more_url` is a page that lists them all, if there is one."""

    title: str
    hits: list[Hit]
    total: int
    more_url: str = ""

    @property
    def more(self) -> int:
        """The number of hits that are left out."""
        return self.total - len(self.hits)


@dataclass(frozen=True, slots=True)
class SearchResults:
    """The categories that have hits, best first."""

    search: str
    groups: list[HitGroup]

    @property
    def exact_queue_url(self) -> str:
        """The URL of the only exact match if that is a queue, else ""."""
        exact = [hit for group in self.groups for hit in group.hits if hit.nearness is Nearness.EXACT]
        return exact[0].url if len(exact) == 1 and exact[0].category is QUEUES else ""


def match_objects(rights: Rights, brokers: list[BrokerFacts], categories: Iterable[Category], search: str) -> list[Hit]:
    """Return every matching object that the member can see, unsorted. An empty search matches everything."""
    return [
        Hit(category, item, near)
        for category in categories
        for item in category.items(rights, brokers)
        if (near := answers(item.name, item.where, search)) is not None
    ]


def find(rights: Rights, search: str, now_ms: int, limit: int = SHOWN) -> SearchResults:
    """Return up to `limit` hits per category."""
    search = clean_search(search)
    if not search:
        return SearchResults("", [])
    brokers = facts_of(rights, now_ms)
    # The queue list filters by one phrase, in names only.
    all_queues = (
        "" if len(search.split()) > 1 else queues_url(brokers[0].id if len(brokers) == 1 else None, name=search)
    )
    groups = [
        HitGroup(
            category.plural, nsmallest(limit, hits, key=Hit.rank), len(hits), all_queues if category is QUEUES else ""
        )
        for category in CATEGORIES
        if (hits := match_objects(rights, brokers, [category], search))
    ]
    return SearchResults(search, sorted(groups, key=lambda group: group.hits[0].nearness))
