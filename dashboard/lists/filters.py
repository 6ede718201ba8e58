"""What a page offers to narrow its list: chips, choices, page sizes, and what to loosen where nothing matches. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from dashboard.lists.query import PAGE_SIZES, ListQuery, filters_of

# More values than these are typed, not chosen from a list.
_MOST_OPTIONS = 400


@dataclass(frozen=True, slots=True)
class ChipLink:
    """A quick filter. `key` is that of its count (`all` takes all of them away), `url` switches it."""

    key: str
    word: str
    icon: str
    tone: str
    tip: str
    url: str
    on: bool


@dataclass(frozen=True, slots=True)
class Option:
    """One entry of a choice."""

    value: str
    word: str
    chosen: bool


@dataclass(frozen=True, slots=True)
class Choice:
    """A filter to choose a value of. `options` is None if there are too many to list."""

    name: str
    value: str
    clear: str
    options: tuple[Option, ...] | None


@dataclass(frozen=True, slots=True)
class Link:
    """A link; `chosen`: it leads to the current page."""

    word: str
    url: str
    chosen: bool = False


def chips(query: ListQuery, base: str) -> tuple[ChipLink, ...]:
    """Return the quick filters. If some are flags, the first chip clears them all."""
    links, flags = [], {}
    for name, spec in filters_of(type(query)).items():
        for chip in spec.chips:
            on, to = getattr(query, name) == chip.value, chip.value
            if isinstance(to, bool):
                flags[name], to = on, not on
            key = name if isinstance(chip.value, bool) else chip.value
            url = f"{base}{query.query(**{name: to})}"
            links.append(ChipLink(key, chip.word, chip.icon, chip.tone, chip.tip, url, on))
    if flags:
        every = f"{base}{query.query(**dict.fromkeys(flags, False))}"
        links.insert(0, ChipLink("all", "All", "", "", "", every, not any(flags.values())))
    return tuple(links)


def choice(query: ListQuery, name: str, words: Mapping[str, str]) -> Choice:
    """Return the choice of a filter's values, each with its word; one that is asked for and not there stands first."""
    chosen = getattr(query, name)
    missing = {chosen: chosen} if chosen and chosen not in words else {}
    options = tuple(Option(value, word, value == chosen) for value, word in {**missing, **words}.items())
    clear = filters_of(type(query))[name].clear
    return Choice(name, chosen, clear, None if len(words) > _MOST_OPTIONS else options)


def sizes(query: ListQuery, base: str) -> tuple[Link, ...]:
    """Return how many rows a page may have."""
    return tuple(
        Link(str(size), f"{base}{query.query(page_size=size)}", size == query.page_size) for size in PAGE_SIZES
    )


def loosenings(query: ListQuery, base: str) -> tuple[Link, ...]:
    """Return the links that widen an empty list: one for each filter that is set, and one for all."""
    filters, usual = filters_of(type(query)), type(query)()
    links = []
    for name, spec in filters.items():
        if spec.clear and getattr(query, name):
            defaults = {key: getattr(usual, key) for key in filters if name in {key, filters[key].part_of}}
            links.append(Link(spec.clear, f"{base}{query.query(**defaults)}"))
    return (
        (*links, Link("Clear all filters", f"{base}{usual.query(vhost=query.vhost)}"))
        if len(links) > 1
        else tuple(links)
    )
