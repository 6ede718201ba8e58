"""What a list is asked for: its filters, order, columns and page.

A list describes each of its filters once, as a field of its own `ListQuery`. URLs, forms, live subscriptions and
the API are read by that description.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from typing import Any, TypeVar
from urllib.parse import urlencode

from dashboard.queries.wording import listed

# Page sizes that a page offers; the first is the default.
PAGE_SIZES = (50, 100, 200)
# A name has at most 255 bytes; a longer text is cut off here.
LONGEST = 500
_LAST_PAGE = 1_000_000
_YES = frozenset({"1", "true", "on", "yes"})
_NO = frozenset({"", "0", "false", "off", "no"})
# What a URL may have beside filters; `part` asks for the rows alone, `format` for a file.
_OTHERS = frozenset({"sort", "cols", "page", "page_size", "part", "format"})
# So many sentences on what was not understood are shown.
_MOST_SENTENCES = 4
_FILTER = "filter"

E = TypeVar("E", bound=StrEnum)
Q = TypeVar("Q", bound="ListQuery")


@dataclass(frozen=True, slots=True)
class Chip:
    """A button that sets a filter to a value: its word, its tip, and the icon of a state with its tone."""

    value: str | bool
    word: str
    tip: str = ""
    icon: str = ""
    tone: str = ""


@dataclass(frozen=True, slots=True)
class Filter:
    """A filter as users and programs see it.

    `says` is its help in the API, `api` its name there where that differs, `unset` its default there, `longest` how
    many characters it may have there. `options` are its values, where these are known. `clear` is the link that
    takes it away. `part_of` names the filter that it belongs to.
    """

    says: str
    clear: str = ""
    chips: tuple[Chip, ...] = ()
    options: type[StrEnum] | None = None
    longest: int | None = None
    word: str = ""
    api: str = ""
    unset: str = ""
    part_of: str = ""


def text(says: str, clear: str, options: type[StrEnum] | None = None, longest: int | None = None) -> str:
    """A filter by a text; empty is any."""
    return field(default="", metadata={_FILTER: Filter(says, clear, options=options, longest=longest)})


def flag(says: str, clear: str = "", chip: Chip | None = None, *, api: str = "", part_of: str = "") -> bool:
    """A filter that is on or off."""
    chips = (chip,) if chip else ()
    return field(default=False, metadata={_FILTER: Filter(says, clear, chips, api=api, part_of=part_of)})


def choice(usual: E, says: str, *chips: Chip, word: str, unset: E) -> E:
    """A filter that has one of several values."""
    return field(default=usual, metadata={_FILTER: Filter(says, "", chips, type(usual), word=word, unset=unset)})


@dataclass(frozen=True, slots=True, kw_only=True)
class ListQuery:
    """What is asked of a list; each list adds its filters as fields.

    `sort` is a column's key, with a minus before it for descending. `cols` is the columns chosen, empty for the usual
    ones. `page` counts from 1; one beyond the last shows the last.
    """

    # The top bar chooses the vhost. Without a `clear` link, it survives "Clear filters".
    vhost: str = text("Exact vhost name.", "")
    sort: str = ""
    cols: tuple[str, ...] = ()
    page: int = 1
    page_size: int = PAGE_SIZES[0]

    @property
    def descending(self) -> bool:
        """The order is from the highest down."""
        return self.sort.startswith("-")

    @property
    def sort_key(self) -> str:
        """The column that orders the list."""
        return self.sort.removeprefix("-")

    @property
    def filtered(self) -> bool:
        """Whether a filter is set that the user can clear. The vhost is not one."""
        return any(getattr(self, name) for name, spec in filters_of(type(self)).items() if spec.clear)

    def but(self: Q, **changes: Any) -> Q:
        """Return the same with some of it changed; from its first page on, unless a page is named."""
        return replace(self, **{"page": 1, **changes})

    def items(self) -> list[tuple[str, str]]:
        """Return what differs from the defaults, as it stands in a URL: filters first."""
        pairs: list[tuple[str, str]] = []
        for param in sorted(fields(self), key=lambda param: _FILTER not in param.metadata):
            value = getattr(self, param.name)
            if value == param.default:
                continue
            if isinstance(value, tuple):
                pairs += [(param.name, part) for part in value]
            else:
                pairs.append((param.name, "1" if value is True else str(value)))
        return pairs

    def query(self, **changes: Any) -> str:
        """Return the shortest query string, with its question mark, that reads back to this or to a changed one."""
        encoded = urlencode((self.but(**changes) if changes else self).items())
        return f"?{encoded}" if encoded else ""

    def plain(self) -> dict[str, str | list[str]]:
        """Return what a live subscription carries: `read` reads it back."""
        params: dict[str, str | list[str]] = dict(self.items())
        if self.cols:
            params["cols"] = list(self.cols)
        return params


def filters_of(query: type[ListQuery]) -> dict[str, Filter]:
    """Return a list's filters by their names in URLs."""
    return {param.name: param.metadata[_FILTER] for param in fields(query) if _FILTER in param.metadata}


def read(query: type[Q], data: Mapping[str, Any], columns: Iterable[str], sortable: Iterable[str]) -> Q:
    """Read lists of strings by name (`dict(QueryDict.lists())`) or plain values (a subscription).

    Of a value that comes twice the last counts. What can't be understood falls back to its default: a URL that
    was cut off or made by hand still shows a list, and `unread` says what of it does not count.
    """
    lists = {name: _strings(value) for name, value in data.items() if isinstance(name, str)}
    last = {name: values[-1] for name, values in lists.items() if values}
    parsed: dict[str, Any] = {}
    for name, spec in filters_of(query).items():
        value, usual = last.get(name, ""), getattr(query(), name)
        if isinstance(usual, bool):
            parsed[name] = value.lower() in _YES
        elif spec.options is None:
            parsed[name] = _clean(value)
        else:
            parsed[name] = type(usual)(value) if value in set(spec.options) else usual
    sort, choosable = last.get("sort", ""), set(columns)
    if sort.removeprefix("-") in set(sortable):
        parsed["sort"] = sort
    size = _positive(last.get("page_size", ""), 0)
    return query(
        **parsed,
        cols=tuple(dict.fromkeys(part for part in lists.get("cols", ()) if part in choosable)),
        page=min(_positive(last.get("page", ""), 1), _LAST_PAGE),
        page_size=size if size in PAGE_SIZES else PAGE_SIZES[0],
    )


def unread(
    query: type[ListQuery], data: Mapping[str, list[str]], columns: Iterable[str], sortable: Iterable[str]
) -> tuple[str, ...]:
    """Say what of a URL `read` could not use, a sentence each."""
    last = {name: values[-1] for name, values in data.items() if values and values[-1]}
    filters = filters_of(query)
    strange = [name for name in data if name not in filters and name not in _OTHERS]
    sentences = [f"Unknown filter {_quoted(name)} was ignored." for name in strange]
    for name, spec in filters.items():
        value = last.get(name, "")
        if spec.options is not None and value and value not in set(spec.options):
            sentences.append(f"Unknown {spec.word or name} {_quoted(value)} was ignored.")
        elif isinstance(getattr(query(), name), bool) and value.lower() not in _YES | _NO:
            sentences.append(f"{_quoted(f'{name}={value}')} is not a valid yes/no value and was ignored.")
    wrong = [last["sort"].removeprefix("-")] if last.get("sort", "").removeprefix("-") not in {"", *sortable} else []
    wrong += sorted(set(data.get("cols", ())) - {*columns, ""})
    sentences += [f"Unknown column {_quoted(key)} was ignored." for key in wrong]
    if last.get("page") and not _positive(last["page"], 0):
        sentences.append(f"There is no page {_quoted(last['page'])}. Showing the first page.")
    if last.get("page_size") and _positive(last["page_size"], 0) not in PAGE_SIZES:
        sizes = listed([str(size) for size in PAGE_SIZES], "or")
        sentences.append(f"The page size must be {sizes}. Showing {PAGE_SIZES[0]} rows.")
    if len(sentences) > _MOST_SENTENCES:
        sentences[_MOST_SENTENCES - 1 :] = [f"{len(sentences) - _MOST_SENTENCES + 1} more parameters were ignored."]
    return tuple(sentences)


def _quoted(value: str) -> str:
    short = _clean(value)
    return f"“{short[:39]}…”" if len(short) > 40 else f"“{short}”"


def _strings(value: Any) -> list[str]:
    parts = value if isinstance(value, list | tuple) else [value]
    return [("1" if part is True else str(part)) for part in parts if isinstance(part, str | int)]


def _clean(value: str) -> str:
    """Cut off what no name is as long as; replace half characters, which JSON may carry and nothing can encode."""
    return value[:LONGEST].encode("utf-8", "replace").decode()


def _positive(digits: str, otherwise: int) -> int:
    return int(digits) if digits.isascii() and digits.isdigit() and len(digits) < 10 and int(digits) > 0 else otherwise
