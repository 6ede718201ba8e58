"""Filters, sorts and paginates a broker's responses, and removes data that the user isn't allowed to see."""

import math
from collections.abc import Callable, Mapping
from typing import Any, Final

import re2

from dashboard.integrations.gateway.direct_connections import replace_node_name_with_alias

# The overview fields that contain no broker-wide metrics.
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
# Node names are hidden from users limited to some vhosts, as in the UI. The fields are emptied, not removed, because
# tools expect them.
_NODES: Final = frozenset(
    {
        *("node", "leader", "members", "online", "open_files", "readers", "cluster_state"),
        *("slave_nodes", "synchronised_slave_nodes", "recoverable_slaves", "Node Name"),
    }
)
# Applications choose the keys in these fields, so a `node` key there is not a RabbitMQ node.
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
    """Raised if the pagination parameters are invalid. The error message is the same as RabbitMQ's."""


def build_overview(broker_overview: Mapping[str, Any], vhosts: list[Item], counts: Mapping[str, int]) -> Item:
    """Return a broker overview whose totals cover only the given vhosts."""
    depths = [{name: value for name, value in vhost.items() if name.startswith("messages")} for vhost in vhosts]
    return {
        **{name: value for name, value in broker_overview.items() if name in _OF_THE_BROKER},
        "message_stats": _sum_numeric_fields([vhost.get("message_stats") or {} for vhost in vhosts]),
        "queue_totals": _sum_numeric_fields(depths),
        "object_totals": dict(counts),
    }


def _sum_numeric_fields(figures: list[Item]) -> Item:
    """Sum numeric fields by name, recursing into nested objects."""
    total: Item = {}
    for name in sorted({name for item in figures for name in item}):
        values = [item[name] for item in figures if name in item]
        if all(isinstance(value, dict) for value in values):
            total[name] = _sum_numeric_fields(values)
        elif all(isinstance(value, int | float) for value in values):
            total[name] = sum(values)
    return total


def filter_visible_items(listed: list[Item], kind: str, sees: Callable[[str], bool]) -> list[Item]:
    """Return only the items from vhosts that the user can access. Node names in those items are hidden."""
    column = get_vhost_column_name(kind)
    return [
        hide_node_names(item)
        for item in listed
        if isinstance(vhost := _get_nested_value(item, column), str) and sees(vhost)
    ]


def get_vhost_column_name(kind: str) -> str:
    return _VHOST_COLUMNS.get(kind, "vhost")


def _get_nested_value(item: Any, column: str) -> Any:
    for name in column.split("."):
        item = item.get(name) if isinstance(item, dict) else None
    return item


def hide_node_names(answer: Any) -> Any:
    """Return a copy in which node fields are empty, and the node in each connection name is an alias."""
    if isinstance(answer, list):
        return [hide_node_names(item) for item in answer]
    if isinstance(answer, dict):
        return {name: _hide_node_names_in_field(name, value) for name, value in answer.items()}
    return answer


def _hide_node_names_in_field(name: str, value: Any) -> Any:
    if name in _OF_APPLICATIONS:
        return value
    if name in {"name", "connection_name"} and isinstance(value, str):
        return replace_node_name_with_alias(value)
    return type(value)() if name in _NODES else hide_node_names(value)


def hide_shovel_and_federation_details(links: list[Item]) -> list[Item]:
    """Return shovels or federation links with their URIs, failure reasons and node names blanked out."""
    return [
        {name: type(value)() if name in _REMOTE_END else value for name, value in link.items()}
        for link in hide_node_names(links)
    ]


def build_unpaged_query(query: Mapping[str, str], column: str) -> dict[str, str]:
    """Return a query for the whole list. It includes the columns needed to filter by `column`, and to sort."""
    whole = {name: value for name, value in query.items() if name not in _PAGING}
    if "columns" in whole:
        whole["columns"] = ",".join(filter(None, (whole["columns"], "name", column, whole.get("sort"))))
    return whole


def sort_items(listed: list[Item], query: Mapping[str, str]) -> list[Item]:
    """Sort the items of a merged list in the order that the query requests."""

    def sort_key(item: Item) -> tuple[Any, ...]:
        value = _get_nested_value(item, query["sort"]) if "sort" in query else None
        # As in Erlang, numbers come before everything else.
        order = (0, value, "") if isinstance(value, int | float) else (1, 0, str(value or ""))
        return (*order, str(item.get("vhost")))

    return sorted(listed, key=sort_key, reverse=query.get("sort_reverse") == "true")


def paginate_and_select_columns(listed: list[Item], query: Mapping[str, str]) -> list[Item] | Item:
    """Apply a query's paging and `columns` parameters to a full list. Raises BadPageError."""
    return paginate_items(listed, query) if "page" in query else select_columns(listed, query)


def select_columns(listed: list[Item], query: Mapping[str, str]) -> list[Item]:
    """Return the items with only the columns that the client requested."""
    if "columns" not in query:
        return listed
    names = {column.partition(".")[0] for column in query["columns"].split(",")}
    return [{name: value for name, value in item.items() if name in names} for item in listed]


def paginate_items(listed: list[Item], query: Mapping[str, str]) -> Item:
    """Filter by the query's `name`, and return the requested page in RabbitMQ's format. Raises BadPageError."""
    number, size = _parse_int_param(query, "page", 1), _parse_int_param(query, "page_size", _USUAL_A_PAGE)
    if not 1 <= size <= _MOST_A_PAGE:
        raise BadPageError("page_size must be greater than 0 and less than or equal to 500")
    matching = _filter_by_name(listed, query.get("name", ""), as_regex=query.get("use_regex") == "true")
    pages = math.ceil(len(matching) / size)
    if not 1 <= number <= max(1, pages):
        raise BadPageError("page_out_of_range")
    on_page = matching[(number - 1) * size : number * size]
    return {
        "filtered_count": len(matching),
        "item_count": len(on_page),
        "items": select_columns(on_page, query),
        "page": number,
        "page_count": pages,
        "page_size": size,
        "total_count": len(listed),
    }


def _filter_by_name(listed: list[Item], name: str, *, as_regex: bool) -> list[Item]:
    if not name:
        return listed
    options = re2.Options()
    options.case_sensitive, options.literal, options.log_errors = False, not as_regex, False
    try:
        pattern = re2.compile(name, options)
    except re2.error:
        raise BadPageError("name must be a regular expression without lookarounds or backreferences") from None
    return [item for item in listed if pattern.search(str(item.get("name", "")))]


def _parse_int_param(query: Mapping[str, str], name: str, usual: int) -> int:
    try:
        return int(query.get(name, usual))
    except ValueError:
        raise BadPageError(f"{name} must be a number") from None
