"""Filters, sorts and pages a broker's response, and hides what a user may not see in it."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any, Final

import re2

from dashboard.gateway.direct_connections import hide_node

# What an overview tells beside figures of the whole broker.
_OF_THE_BROKER: Final = frozenset(
    {
        "management_version",
        "rates_mode",
        "product_version",
        "product_name",
        "rabbitmq_version",
        "cluster_name",
        "erlang_version",
        "erlang_full_version",
        "exchange_types",
        "release_series_support_status",
        "disable_stats",
        "is_op_policy_updating_enabled",
        "enable_queue_totals",
        "default_queue_type",
    }
)
# Who sees only some vhosts is told no names of nodes, as on Warren's pages. The fields stay, since tools need them.
_NODES: Final = frozenset(
    {
        *("node", "leader", "members", "online", "open_files", "readers", "cluster_state"),
        *("slave_nodes", "synchronised_slave_nodes", "recoverable_slaves", "Node Name"),
    }
)
# Applications choose the keys in these: a `node` there is none of RabbitMQ's.
_OF_APPLICATIONS: Final = frozenset(
    {"arguments", "definition", "effective_policy_definition", "client_properties", "properties"}
)
# In the status of a shovel or federation link, these name hosts and vhosts of the other end.
_REMOTE_END: Final = frozenset({"uri", "src_uri", "dest_uri", "reason", "error", "definition", "local_connection"})
_PAGING: Final = frozenset({"page", "page_size", "pagination", "name", "use_regex"})
_VHOST_COLUMNS: Final = {"vhosts": "name", "consumers": "queue.vhost", "publishers": "queue.vhost"}
_USUAL_A_PAGE, _MOST_A_PAGE = 100, 500
# The lists that an overview counts.
COUNTED: Final = ("channels", "connections", "consumers", "exchanges", "queues")

Item = dict[str, Any]


class BadPageError(ValueError):
    """The paging parameters are invalid. The message is RabbitMQ's."""


def overview(broker_overview: Mapping[str, Any], vhosts: list[Item], counts: Mapping[str, int]) -> Item:
    """Return an overview whose totals are those of some vhosts."""
    depths = [{name: value for name, value in vhost.items() if name.startswith("messages")} for vhost in vhosts]
    return {
        **{name: value for name, value in broker_overview.items() if name in _OF_THE_BROKER},
        "message_stats": _sum([vhost.get("message_stats") or {} for vhost in vhosts]),
        "queue_totals": _sum(depths),
        "object_totals": dict(counts),
    }


def _sum(figures: list[Item]) -> Item:
    """Add up the numbers that have the same name, also in objects within."""
    total: Item = {}
    for name in sorted({name for item in figures for name in item}):
        values = [item[name] for item in figures if name in item]
        if all(isinstance(value, dict) for value in values):
            total[name] = _sum(values)
        elif all(isinstance(value, int | float) for value in values):
            total[name] = sum(values)
    return total


def items(listed: list[Item], kind: str, sees: Callable[[str], bool]) -> list[Item]:
    """Return the items of a list whose vhosts a person sees, without names of nodes."""
    column = vhost_column(kind)
    return [without_nodes(item) for item in listed if isinstance(vhost := _value(item, column), str) and sees(vhost)]


def vhost_column(kind: str) -> str:
    """Return the column of a list that says of which vhost an item is."""
    return _VHOST_COLUMNS.get(kind, "vhost")


def _value(item: Any, column: str) -> Any:
    for name in column.split("."):
        item = item.get(name) if isinstance(item, dict) else None
    return item


def without_nodes(answer: Any) -> Any:
    """Return an answer in which no node is named: such fields are empty."""
    if isinstance(answer, list):
        return [without_nodes(item) for item in answer]
    if isinstance(answer, dict):
        return {name: _field_without_nodes(name, value) for name, value in answer.items()}
    return answer


def _field_without_nodes(name: str, value: Any) -> Any:
    if name in _OF_APPLICATIONS:
        return value
    if name in {"name", "connection_name"} and isinstance(value, str):
        return hide_node(value)
    return type(value)() if name in _NODES else without_nodes(value)


def without_remote_ends(links: list[Item]) -> list[Item]:
    """Return shovels or federation links with empty URIs, failure reasons and node names."""
    return [
        {name: type(value)() if name in _REMOTE_END else value for name, value in link.items()}
        for link in without_nodes(links)
    ]


def unpaged(query: Mapping[str, str], column: str) -> dict[str, str]:
    """Return the query for the whole list, with `column` and the columns that sorting and paging need."""
    whole = {name: value for name, value in query.items() if name not in _PAGING}
    if "columns" in whole:
        whole["columns"] = ",".join(filter(None, (whole["columns"], "name", column, whole.get("sort"))))
    return whole


def sort(listed: list[Item], query: Mapping[str, str]) -> list[Item]:
    """Sort a list that was merged from sorted lists of different vhosts."""

    def key(item: Item) -> tuple[Any, ...]:
        value = _value(item, query["sort"]) if "sort" in query else None
        # As in Erlang, numbers come before everything else.
        order = (0, value, "") if isinstance(value, int | float) else (1, 0, str(value or ""))
        return (*order, str(item.get("vhost")))

    return sorted(listed, key=key, reverse=query.get("sort_reverse") == "true")


def requested_part(listed: list[Item], query: Mapping[str, str]) -> list[Item] | Item:
    """Return the page and columns of a whole list that a query requests. Raises BadPageError."""
    return page(listed, query) if "page" in query else columns(listed, query)


def columns(listed: list[Item], query: Mapping[str, str]) -> list[Item]:
    """Return items without the columns that only Warren asked for."""
    if "columns" not in query:
        return listed
    names = {column.partition(".")[0] for column in query["columns"].split(",")}
    return [{name: value for name, value in item.items() if name in names} for item in listed]


def page(listed: list[Item], query: Mapping[str, str]) -> Item:
    """Return a page of a list, filtered by `name`, as RabbitMQ does. Raises BadPageError."""
    number, size = _number(query, "page", 1), _number(query, "page_size", _USUAL_A_PAGE)
    if not 1 <= size <= _MOST_A_PAGE:
        raise BadPageError("page_size must be greater than 0 and less than or equal to 500")
    matching = _matching(listed, query.get("name", ""), as_regex=query.get("use_regex") == "true")
    pages = math.ceil(len(matching) / size)
    if not 1 <= number <= max(1, pages):
        raise BadPageError("page_out_of_range")
    on_page = matching[(number - 1) * size : number * size]
    return {
        "filtered_count": len(matching),
        "item_count": len(on_page),
        "items": columns(on_page, query),
        "page": number,
        "page_count": pages,
        "page_size": size,
        "total_count": len(listed),
    }


def _matching(listed: list[Item], name: str, *, as_regex: bool) -> list[Item]:
    if not name:
        return listed
    options = re2.Options()
    options.case_sensitive, options.literal, options.log_errors = False, not as_regex, False
    try:
        pattern = re2.compile(name, options)
    except re2.error:
        raise BadPageError("name must be a regular expression without lookarounds or backreferences") from None
    return [item for item in listed if pattern.search(str(item.get("name", "")))]


def _number(query: Mapping[str, str], name: str, usual: int) -> int:
    try:
        return int(query.get(name, usual))
    except ValueError:
        raise BadPageError(f"{name} must be a number") from None
