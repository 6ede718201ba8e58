"""Builds the controls above a list, such as filter buttons, dropdowns and "clear filter" links."""

from collections.abc import Mapping
from dataclasses import dataclass

from dashboard.common.lists.query import PAGE_SIZES, ListQuery, get_filters

# With more options than this, a text field replaces the dropdown.
_MOST_OPTIONS = 400


@dataclass(frozen=True, slots=True)
class QuickFilterLink:
    """A button above a list that turns a filter on or off.

    `key` identifies the filter, so that the button can show how many rows match. The button with the key `all` turns
    the other buttons' filters off.
    """

    key: str
    word: str
    icon: str
    tone: str
    tip: str
    url: str
    on: bool


@dataclass(frozen=True, slots=True)
class Option:
    value: str
    word: str
    chosen: bool


@dataclass(frozen=True, slots=True)
class DropdownFilter:
    """A dropdown filter. `options` is None if there are too many to list."""

    name: str
    value: str
    clear: str
    options: tuple[Option, ...] | None


@dataclass(frozen=True, slots=True)
class Link:
    """A link. `chosen` is true if it points to the current page."""

    word: str
    url: str
    chosen: bool = False


def build_quick_filter_links(query: ListQuery, base: str) -> tuple[QuickFilterLink, ...]:
    """Return the quick filter buttons for a list, including an "All" button if needed."""
    links, flags = [], {}
    for name, spec in get_filters(type(query)).items():
        for chip in spec.chips:
            on, to = getattr(query, name) == chip.value, chip.value
            if isinstance(to, bool):
                flags[name], to = on, not on
            key = name if isinstance(chip.value, bool) else chip.value
            url = f"{base}{query.build_query_string(**{name: to})}"
            links.append(QuickFilterLink(key, chip.word, chip.icon, chip.tone, chip.tip, url, on))
    if flags:
        every = f"{base}{query.build_query_string(**dict.fromkeys(flags, False))}"
        links.insert(0, QuickFilterLink("all", "All", "", "", "", every, not any(flags.values())))
    return tuple(links)


def build_dropdown(query: ListQuery, name: str, words: Mapping[str, str]) -> DropdownFilter:
    """Build a filter's dropdown. `words` maps values to labels. A selected value that it lacks is added first."""
    chosen = getattr(query, name)
    missing = {chosen: chosen} if chosen and chosen not in words else {}
    options = tuple(Option(value, word, value == chosen) for value, word in {**missing, **words}.items())
    clear = get_filters(type(query))[name].clear
    return DropdownFilter(name, chosen, clear, None if len(words) > _MOST_OPTIONS else options)


def build_page_size_links(query: ListQuery, base: str) -> tuple[Link, ...]:
    return tuple(
        Link(str(size), f"{base}{query.build_query_string(page_size=size)}", size == query.page_size)
        for size in PAGE_SIZES
    )


def build_clear_filter_links(query: ListQuery, base: str) -> tuple[Link, ...]:
    """Return a link to clear each active filter, plus one to clear all if there are several."""
    filters, usual = get_filters(type(query)), type(query)()
    links = []
    for name, spec in filters.items():
        if spec.clear and getattr(query, name):
            defaults = {key: getattr(usual, key) for key in filters if name in {key, filters[key].part_of}}
            links.append(Link(spec.clear, f"{base}{query.build_query_string(**defaults)}"))
    if len(links) > 1:
        return (*links, Link("Clear all filters", f"{base}{usual.build_query_string(vhost=query.vhost)}"))
    return tuple(links)
