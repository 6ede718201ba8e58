"""The base class for list pages. Each subclass defines its columns, its filters and how to load rows."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence, Sized
from dataclasses import dataclass
from typing import Any, ClassVar, Protocol

import msgspec
from django.urls import reverse

from brokers.core.arrays import Floats
from brokers.core.text import formats
from brokers.core.text.formats import format_display_name
from brokers.rabbitmq.operations.operation import Operation
from dashboard.accounts.rights import Rights
from dashboard.common.lists.columns import Column, Indices, StaticCell, Tag
from dashboard.common.lists.query import ListQuery, describe_invalid_params, parse_list_query
from dashboard.common.lists.selection import Selection
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell, Cells

# Longer names are truncated on most screens, so they also get a tooltip.
LONG_NAME = 36


class RowData(Protocol):
    """The interface that columns use to read the values of one table row."""

    @property
    def key(self) -> str:
        """A unique row ID, used to address the row in live updates."""

    @property
    def broker_id(self) -> int: ...

    @property
    def broker(self) -> str: ...

    @property
    def at_ms(self) -> int | None:
        """When the metrics were collected, in Unix milliseconds."""

    def get_api_metric(self, measure: str) -> float:
        """Return a metric for the API and CSV export, or NaN if it is unknown."""

    def explain_why_metric_is_unknown(self, measure: str) -> str:
        """Return the reason that a metric is unknown."""


@dataclass(frozen=True, slots=True)
class BrokerRowData:
    """Base class for the data of a table row that belongs to one broker."""

    facts: VisibleBrokerState

    @property
    def broker_id(self) -> int:
        return self.facts.id

    @property
    def broker(self) -> str:
        return self.facts.name


class RowCell(msgspec.Struct, frozen=True):
    """A table cell. A static cell holds its content, and a live cell holds the key used to update it."""

    css: str
    key: str = ""
    plain: StaticCell | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """A table row, ready for the template.

    - `edge` is the status color of the left border.
    - `broker` is the broker's name, or "" in a single-broker list.
    - `broker_mark` is the broker to pass to the `broker_label` template tag.
    - `note` is text that is always shown below the row's name.
    - `under` is the key of a live value that narrow screens show below the row's name.
    - `has_action` is true if the user may run the row's action, such as closing a connection.
    """

    key: str
    name: str
    url: str
    vhost: str
    broker: str
    edge: str = ""
    stale: bool = False
    under: str = ""
    note: str = ""
    tags: tuple[Tag, ...] = ()
    cells: tuple[RowCell, ...] = ()
    broker_mark: VisibleBrokerState | None = None
    has_action: bool = False

    @property
    def display_name(self) -> str:
        """The link text. A name made of invisible characters is shown as code points."""
        return format_display_name(self.name)

    @property
    def needs_tooltip(self) -> bool:
        """Whether the link needs a tooltip with the full name, because its text may be truncated or differs."""
        return len(self.name) > LONG_NAME or self.display_name != self.name

    @property
    def static_content(self) -> object:
        """The part of the row that live updates can't change. If it changes, the browser fetches the page again."""
        return self.edge


class Listing[Q: ListQuery, R: Sized, L: RowData](ABC):
    """Base class for a list that covers one broker or all brokers.

    The page, API endpoint, CSV export and live updates are generated from it. Register it in `shell/list_registry.py`.
    """

    # The name in routes and subscriptions, and the last part of the URL.
    name: ClassVar[str]
    path: ClassVar[str]
    # The singular and plural noun for the items.
    thing: ClassVar[str]
    things: ClassVar[str]
    # The API description, the default API sort order, and the schema names for an item and the sort keys.
    says: ClassVar[str]
    api_sort: ClassVar[str] = "name"
    api_names: ClassVar[tuple[str, str]]
    api_tag: ClassVar[str] = ""
    # The OpenAPI operation ID, if `list_NAME` is taken.
    api_operation: ClassVar[str] = ""
    # The types of the extra response fields that `get_extra_api_fields` returns.
    api_fields: ClassVar[Mapping[str, Any]] = {}
    # `swap_template` is the htmx response: the table and everything else that depends on the query.
    template: ClassVar[str] = "common/lists/page.html"
    swap_template: ClassVar[str] = "common/lists/swap.html"
    # The label of the search field.
    searches: ClassVar[str] = "Name"
    # Operations (brokers.rabbitmq.operations) offered for selected rows. See `get_operation_targets`.
    operations: ClassVar[tuple[str, ...]] = ()
    # One of the `operations`, which also has a button in each row.
    row_operation: ClassVar[str] = ""
    # The rows are of several kinds, so each button names the kind it applies to.
    mixed: ClassVar[bool] = False
    # The operation that creates an item.
    declares: ClassVar[str] = ""
    # Cells have a second line.
    two_lines: ClassVar[bool] = False
    # The user model field that stores the selected columns.
    kept_columns: ClassVar[str] = ""
    query: type[Q]
    columns: tuple[Column[R, L], ...]

    @abstractmethod
    def load_rows(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> R:
        """Return all rows that the user can see on the given brokers."""

    def load_rows_for_first_render(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> R:
        """Return the rows for the initial page load, which may omit slow brokers."""
        return self.load_rows(rights, all_facts)

    @abstractmethod
    def filter_and_sort_rows(self, rows: R, query: Q) -> Selection:
        """Filter and sort the rows."""

    @abstractmethod
    def get_row_data(self, rows: R, chosen: Indices) -> Sequence[L]:
        """Return the data for the rows at the given indices."""

    @abstractmethod
    def build_row(self, line: L, *, several: bool) -> Row:
        """Build a table row without its cells. `several` is true in multi-broker lists."""

    def count_rows(self, rows: R, vhost: str) -> int:
        """Count the rows in a vhost, before any filter. An empty `vhost` is all vhosts."""
        if not vhost:
            return len(rows)
        selection = self.filter_and_sort_rows(rows, self.query(vhost=vhost))
        return selection.counts.get("all", len(selection.ordered))

    def get_operation_targets(self, line: L) -> Mapping[str, dict[str, str]]:
        """Return the objects that an operation on this row applies to, each as a dict of its vhost and name."""
        return {}

    def supports_operation(self, line: L, operation: Operation) -> bool:
        """Return whether an operation applies to this row. Lists that mix different kinds of rows override this."""
        return True

    def invalidate_cache(self, broker_id: int) -> None:  # noqa: B027 - most lists have no cache
        """Discard a broker's cached rows after an operation has changed them."""

    def describe_operation_impact(self, lines: Sequence[L]) -> str:
        """Describe what an operation on these rows would affect, for its confirmation."""
        return ""

    def add_sparklines(self, rows: R, lines: Sequence[L], *, live: bool) -> Sequence[L]:
        """Add sparkline data to the rows. A `live` update can afford slower queries than the initial page load."""
        return lines

    def list_empty_columns(self, rows: R) -> Collection[str]:
        """Return the keys of columns with no values. These are hidden unless explicitly selected."""
        return ()

    def explain_why_list_is_incomplete(self, rows: R) -> str:
        """Explain why rows may be missing, so that the list isn't wrongly reported as empty."""
        return ""

    def is_loading(self, rows: R) -> bool:
        """Return whether the rows are unknown only because a broker has not responded yet."""
        return False

    def get_filter_options(self, rows: R) -> Mapping[str, Mapping[str, str]]:
        """Return the options of each dropdown filter, as `{filter name: {value: label}}`."""
        return {}

    def build_summary_cells(self, rows: R, selection: Selection, query: Q, broker: VisibleBrokerState | None) -> Cells:
        """Return the summary values shown above the list, such as the number of matching rows."""
        matching = f"{formats.format_count(len(selection.ordered))} of " if query.has_filters else ""
        total = self.format_count_with_noun(self.count_rows(rows, query.vhost))
        return {"page.matching": Cell(text=f"{matching}{total}."), "page.waiting": Cell()}

    def get_extra_page_context(
        self,
        rights: Rights,
        all_facts: Sequence[VisibleBrokerState],
        broker: VisibleBrokerState | None,
        now_ms: int,
        query: Q,
    ) -> tuple[Mapping[str, Any], Cells]:
        """Return a tuple of (template context, live-updating values) for the parts of the page around the table."""
        return {}, {}

    def get_extra_api_fields(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> Mapping[str, Any]:
        """Return the extra API response fields declared in `api_fields`."""
        return {}

    def format_count_with_noun(self, number: int) -> str:
        """Return `1 queue` or `10,000 queues`."""
        return f"{formats.format_count(number)} {self.thing if number == 1 else self.things}"

    def parse_query(self, data: Mapping[str, Any]) -> Q:
        """Parse a query from URL parameters (`dict(QueryDict.lists())`) or live subscription parameters."""
        return parse_list_query(self.query, data, self.optional_column_keys, self.sortable_column_keys)

    def describe_ignored_params(self, data: Mapping[str, list[str]]) -> tuple[str, ...]:
        """Return a warning for each URL parameter that `parse_query` ignored."""
        return describe_invalid_params(self.query, data, self.optional_column_keys, self.sortable_column_keys)

    @property
    def optional_column_keys(self) -> tuple[str, ...]:
        """The keys of the columns that the user can hide."""
        return tuple(column.key for column in self.columns if column.head)[1:]

    @property
    def sortable_column_keys(self) -> tuple[str, ...]:
        return tuple(column.key for column in self.columns if column.order is not None)

    def get_sort_function(self, key: str) -> Callable[[R], Floats] | None:
        """Return a column's sort function, or None if the column is unknown or not sortable."""
        return next((column.order for column in self.columns if column.key == key), None)

    def url(self, broker_id: int | None = None) -> str:
        """Return the list's URL for one broker, or for all brokers."""
        if broker_id is None:
            return reverse(f"pages:{self.name}")
        return reverse(f"pages:broker_{self.name}", args=[broker_id])


def build_broker_column() -> Column[Any, Any]:
    """Return the Broker column, which is shown only in lists that cover several brokers."""
    return Column(
        key="broker",
        head="Broker",
        plain=lambda line: StaticCell(line.broker, production=line.facts.production),
        css="m0",
        several=True,
    )
