"""List queries: filters, sort order, columns and pagination.

Each list declares its filters as fields of a `ListQuery` subclass. These declarations drive the parsing of URLs, forms,
live subscriptions and API requests.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from functools import cache
from typing import Any, cast
from urllib.parse import urlencode

from brokers.core.text.wording import join_as_english_list

# Page sizes that a page offers; the first is the default.
PAGE_SIZES = (50, 100, 200)
# Names have at most 255 bytes. Filter text is truncated to this length.
LONGEST = 500
_LAST_PAGE = 1_000_000
_YES = frozenset({"1", "true", "on", "yes"})
_NO = frozenset({"", "0", "false", "off", "no"})
# URL parameters other than filters. `format` requests a file.
_OTHERS = frozenset({"sort", "cols", "page", "page_size", "format"})
# The maximum number of warnings about ignored parameters.
_MAX_DETAILS = 4
_FILTER = "filter"


@dataclass(frozen=True, slots=True)
class QuickFilter:
    """A button that applies a preset filter value to a list."""

    value: str | bool
    word: str
    tip: str = ""
    icon: str = ""
    tone: str = ""


@dataclass(frozen=True, slots=True)
class Filter:
    """The definition of a list filter.

    - `says` is the filter's description in the API documentation.
    - `api` is the filter's name in the API, if that differs from its name on the page.
    - `unset` is the filter's default value in the API.
    - `longest` is the maximum length of the value.
    - `options` lists the allowed values, if they are fixed.
    - `clear` is the text of the link that clears the filter.
    - `part_of` names another filter. Clearing that filter also clears this one.
    """

    says: str
    clear: str = ""
    chips: tuple[QuickFilter, ...] = ()
    options: type[StrEnum] | None = None
    longest: int | None = None
    word: str = ""
    api: str = ""
    unset: str = ""
    part_of: str = ""


def declare_text_filter(says: str, clear: str, options: type[StrEnum] | None = None, longest: int | None = None) -> str:
    """Declare a text filter. An empty value matches everything."""
    return field(default="", metadata={_FILTER: Filter(says, clear, options=options, longest=longest)})


def declare_boolean_filter(
    says: str, clear: str = "", chip: QuickFilter | None = None, *, api: str = "", part_of: str = ""
) -> bool:
    chips = (chip,) if chip else ()
    return field(default=False, metadata={_FILTER: Filter(says, clear, chips, api=api, part_of=part_of)})


def declare_choice_filter[E: StrEnum](usual: E, says: str, *chips: QuickFilter, word: str, unset: E) -> E:
    return field(default=usual, metadata={_FILTER: Filter(says, "", chips, type(usual), word=word, unset=unset)})


@dataclass(frozen=True, slots=True, kw_only=True)
class ListQuery:
    """The filters, sort order, columns and page requested for a list.

    Subclasses add their own filters as fields.

    - `sort` is a column key, prefixed with `-` for descending order.
    - `cols` holds the selected columns, or is empty for the defaults.
    - `page` starts at 1. If it is too high, the last page is shown.
    - `is_literal` is true in the API, where a search has no wildcards and its spaces count.
    """

    # The top bar chooses the vhost. Without a `clear` link, it survives "Clear filters".
    vhost: str = declare_text_filter("Exact vhost name.", "")
    sort: str = ""
    cols: tuple[str, ...] = ()
    page: int = 1
    page_size: int = PAGE_SIZES[0]
    is_literal: bool = False

    @property
    def is_descending(self) -> bool:
        return self.sort.startswith("-")

    @property
    def sort_key(self) -> str:
        return self.sort.removeprefix("-")

    @property
    def has_filters(self) -> bool:
        """Whether any filter other than the vhost is set."""
        return any(getattr(self, name) for name, spec in get_filters(type(self)).items() if spec.clear)

    def copy_with_changes[Q: ListQuery](self: Q, **changes: Any) -> Q:
        """Return a copy of the query with the given fields changed. `page` is reset to 1 unless it is given."""
        return replace(self, **{"page": 1, **changes})

    def to_url_params(self) -> list[tuple[str, str]]:
        """Return the non-default values as URL parameters, filters first."""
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

    def build_query_string(self, **changes: Any) -> str:
        """Return the query string, starting with `?` and without default values. Keyword arguments override fields."""
        encoded = urlencode((self.copy_with_changes(**changes) if changes else self).to_url_params())
        return f"?{encoded}" if encoded else ""

    def to_subscription_params(self) -> dict[str, str | list[str]]:
        params: dict[str, str | list[str]] = dict(self.to_url_params())
        if self.cols:
            params["cols"] = list(self.cols)
        return params


def _find_filters(query: type[ListQuery]) -> Mapping[str, Filter]:
    return {param.name: param.metadata[_FILTER] for param in fields(query) if _FILTER in param.metadata}


# Returns a list's filters by their names in URLs.
get_filters = cast("Callable[[type[ListQuery]], Mapping[str, Filter]]", cache(_find_filters))


def parse_list_query[Q: "ListQuery"](
    query: type[Q], data: Mapping[str, Any], columns: Iterable[str], sortable: Iterable[str]
) -> Q:
    """Parse a query from URL parameters (`dict(QueryDict.lists())`) or subscription parameters.

    If a parameter is repeated, the last value wins. Invalid values fall back to their defaults, so a malformed URL
    still shows a list. `describe_invalid_params` reports them.
    """
    lists = {name: _to_strings(value) for name, value in data.items() if isinstance(name, str)}
    last = {name: values[-1] for name, values in lists.items() if values}
    parsed: dict[str, Any] = {}
    defaults = query()
    for name, spec in get_filters(query).items():
        value, usual = last.get(name, ""), getattr(defaults, name)
        if isinstance(usual, bool):
            parsed[name] = value.lower() in _YES
        elif spec.options is None:
            # One extra character lets a list with a higher limit notice, and refuse, a value that was cut off.
            parsed[name] = _sanitize_text(
                value, spec.longest + 1 if spec.longest and spec.longest > LONGEST else LONGEST
            )
        else:
            parsed[name] = type(usual)(value) if value in set(spec.options) else usual
    sort, choosable = last.get("sort", ""), set(columns)
    if sort.removeprefix("-") in set(sortable):
        parsed["sort"] = sort
    size = _parse_positive_int(last.get("page_size", ""), 0)
    return query(
        **parsed,
        cols=tuple(dict.fromkeys(part for part in lists.get("cols", ()) if part in choosable)),
        page=min(_parse_positive_int(last.get("page", ""), 1), _LAST_PAGE),
        page_size=size if size in PAGE_SIZES else PAGE_SIZES[0],
    )


def describe_invalid_params(
    query: type[ListQuery], data: Mapping[str, list[str]], columns: Iterable[str], sortable: Iterable[str]
) -> tuple[str, ...]:
    """Return a warning for each URL parameter that `parse_list_query` ignores."""
    last = {name: values[-1] for name, values in data.items() if values and values[-1]}
    filters = get_filters(query)
    strange = [name for name in data if name not in filters and name not in _OTHERS]
    details = [f"Unknown filter {_quote_and_truncate(name)} was ignored." for name in strange]
    for name, spec in filters.items():
        value = last.get(name, "")
        if spec.options is not None and value and value not in set(spec.options):
            details.append(f"Unknown {spec.word or name} {_quote_and_truncate(value)} was ignored.")
        elif isinstance(getattr(query(), name), bool) and value.lower() not in _YES | _NO:
            details.append(f"{_quote_and_truncate(f'{name}={value}')} is not a valid yes/no value and was ignored.")
    wrong = [last["sort"].removeprefix("-")] if last.get("sort", "").removeprefix("-") not in {"", *sortable} else []
    wrong += sorted(set(data.get("cols", ())) - {*columns, ""})
    details += [f"Unknown column {_quote_and_truncate(key)} was ignored." for key in wrong]
    if last.get("page") and not _parse_positive_int(last["page"], 0):
        details.append(f"There is no page {_quote_and_truncate(last['page'])}. Showing the first page.")
    if last.get("page_size") and _parse_positive_int(last["page_size"], 0) not in PAGE_SIZES:
        sizes = join_as_english_list([str(size) for size in PAGE_SIZES], "or")
        details.append(f"The page size must be {sizes}. Showing {PAGE_SIZES[0]} rows.")
    if len(details) > _MAX_DETAILS:
        details[_MAX_DETAILS - 1 :] = [f"{len(details) - _MAX_DETAILS + 1} more parameters were ignored."]
    return tuple(details)


def _quote_and_truncate(value: str) -> str:
    short = _sanitize_text(value)
    return f"“{short[:39]}…”" if len(short) > 40 else f"“{short}”"


def _to_strings(value: Any) -> list[str]:
    parts = value if isinstance(value, list | tuple) else [value]
    return [("1" if part is True else str(part)) for part in parts if isinstance(part, str | int)]


def _sanitize_text(value: str, longest: int = LONGEST) -> str:
    """Truncate text and replace lone surrogates, which JSON allows but UTF-8 can't encode."""
    return value[:longest].encode("utf-8", "replace").decode()


def _parse_positive_int(digits: str, otherwise: int) -> int:
    return int(digits) if digits.isascii() and digits.isdigit() and len(digits) < 10 and int(digits) > 0 else otherwise
