"""One page of a list, as its template and its live updates read it."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from brokers.core.text.wording import format_truncated_list
from brokers.polling.state import Condition
from brokers.rabbitmq.operations.operation import Operation
from dashboard.common.lists.columns import Column, ColumnHeader, get_visible_columns
from dashboard.common.lists.filters import (
    DropdownFilter,
    Link,
    Option,
    QuickFilterLink,
)
from dashboard.common.lists.listing import Listing, Row
from dashboard.common.lists.query import ListQuery, get_filters
from dashboard.common.lists.selection import Selection
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.queues.selection_form import SelectionForm
from dashboard.core.cells import Cells, View, hash_static_content


@dataclass(frozen=True, slots=True)
class InaccessibleVhosts:
    """The vhosts of one broker that Warren can't access.

    - `command`: a shell command that gives Warren access to the first of these vhosts.
    - `instructions`: how to do the same on a hosted broker, which has no shell.
    - `counted`: whether queue metrics for these vhosts are still available through Prometheus.
    """

    number: int
    broker: str
    names: str
    command: str
    instructions: str
    counted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ListPage[Q: ListQuery]:
    """One page of a list, such as the queue list.

    - `broker`: None if the list covers all brokers.
    - `total`: the number of rows in the selected vhost, before filtering.
    - `beside`: extra template context.
    - `blank`: a code that says why there are no rows, or "" if there are rows.
    """

    listing: Listing[Q, Any, Any]
    broker: VisibleBrokerState | None
    all_facts: tuple[VisibleBrokerState, ...]
    params: Q
    selection: Selection
    columns: tuple[Column[Any, Any], ...]
    heads: tuple[ColumnHeader, ...]
    chips: tuple[QuickFilterLink, ...]
    choices: tuple[DropdownFilter, ...]
    sizes: tuple[Link, ...]
    loosen: tuple[Link, ...]
    rows: tuple[Row, ...]
    total: int
    page: int
    pages: int
    blank: str
    why_unknown: str
    is_loading: bool
    # The operations on selected rows, and the operation that creates an item.
    offers: tuple[Operation, ...]
    declares: tuple[Operation, ...]
    row_operation: Operation | None
    beside: Mapping[str, Any]
    cells: Cells

    @property
    def base_url(self) -> str:
        """The list's URL without its query."""
        return self.listing.url(self.broker.id if self.broker else None)

    @property
    def is_multi_broker(self) -> bool:
        return self.broker is None and len(self.all_facts) > 1

    @property
    def name(self) -> str:
        """The prefix of the page's element IDs."""
        return self.listing.name

    @property
    def title(self) -> str:
        return self.listing.things.capitalize()

    @property
    def label(self) -> str:
        """The page title, used for the browser tab and as the table's label for screen readers."""
        return f"{self.title} on {self.broker.name}" if self.broker else self.title

    @property
    def no_broker_message(self) -> str:
        return f"Add a broker to see its {self.listing.things}."

    @property
    def filter_names(self) -> Collection[str]:
        return get_filters(type(self.params))

    @property
    def hidden_fields(self) -> tuple[tuple[str, str], ...]:
        """The query parameters that the filter form submits as hidden inputs."""
        kept = [
            (name, value)
            for name, value in self.params.to_url_params()
            if name in self.filter_names and name not in self._visible_field_names
        ]
        return (("sort", self.params.sort), ("page_size", str(self.params.page_size)), *kept)

    @property
    def clear_filter_links(self) -> tuple[Link, ...]:
        """Links for clearing the active filters that have no control in the filter form."""
        return tuple(
            Link(spec.clear, f"{self.base_url}{self.params.build_query_string(**{name: type(value)()})}")
            for name, spec in get_filters(type(self.params)).items()
            if (value := getattr(self.params, name))
            and spec.clear
            and not spec.chips
            and name not in self._visible_field_names
        )

    @property
    def _visible_field_names(self) -> set[str]:
        return {"name", "regex", *SelectionForm.base_fields, *(one.name for one in self.choices)}

    @property
    def has_extra_filters(self) -> bool:
        """Whether one of the filters that phones collapse is in use."""
        return any(getattr(self.params, name, None) for name in ("regex", *(one.name for one in self.choices)))

    @property
    def selection_form(self) -> SelectionForm | None:
        """The fields that select queues by name, if the list has these filters."""
        if "include" not in self.filter_names:
            return None
        return SelectionForm(initial={name: getattr(self.params, name) for name in SelectionForm.base_fields})

    @property
    def clear_selection_url(self) -> str:
        return f"{self.base_url}{self.params.build_query_string(include='', exclude='', work_queues_only=False)}"

    @property
    def column_picker_options(self) -> tuple[Option, ...]:
        # A default column that is hidden because it is empty stays selected.
        selected, _ = get_visible_columns(self.listing.columns, self.params.cols, several=self.is_multi_broker)
        keys = {column.key for column in selected}
        return tuple(
            Option(column.key, column.head, column.key in keys)
            for column in self.listing.columns[1:]
            if column.head and (self.is_multi_broker or not column.several)
        )

    @property
    def can_see_all_vhosts(self) -> bool:
        """Whether the user can see every vhost of every listed broker."""
        return all(facts.sees_all_vhosts for facts in self.all_facts)

    @property
    def stale(self) -> bool:
        """Whether this is a single-broker list whose metrics are out of date."""
        return self.broker is not None and self.broker.is_polling_behind

    @property
    def csv_url(self) -> str:
        """The URL that exports all matching rows as CSV."""
        query = self.params.build_query_string(page=1)
        return f"{self.base_url}{query}{'&' if query else '?'}format=csv"

    @property
    def bulk_action_url(self) -> str:
        """The URL that the selected rows are submitted to."""
        return f"{self.base_url}/chosen{self.params.build_query_string(page=1)}"

    @property
    def live_update_params(self) -> dict[str, Any]:
        """The parameters of the page's live subscription."""
        params = {**self.params.to_subscription_params(), "list": self.listing.name, "page": str(self.page)}
        return {**params, "broker": self.broker.id} if self.broker else params

    @property
    def previous_url(self) -> str:
        """The URL of the previous page, or "" on the first page."""
        return f"{self.base_url}{self.params.build_query_string(page=self.page - 1)}" if self.page > 1 else ""

    @property
    def next_url(self) -> str:
        """The URL of the next page, or "" on the last page."""
        return f"{self.base_url}{self.params.build_query_string(page=self.page + 1)}" if self.page < self.pages else ""

    @property
    def stale_brokers(self) -> tuple[VisibleBrokerState, ...]:
        """The brokers whose metrics are out of date. Always empty for a single-broker list."""
        if self.broker is not None:
            return ()
        return tuple(facts for facts in self.all_facts if facts.snapshot is not None and not facts.has_fresh_data)

    @property
    def paused_brokers(self) -> tuple[VisibleBrokerState, ...]:
        """The listed brokers whose metrics are out of date because polling is paused."""
        return tuple(facts for facts in self.stale_brokers if facts.condition is Condition.PAUSED)

    @property
    def inaccessible_vhosts(self) -> tuple[InaccessibleVhosts, ...]:
        """The vhosts that Warren can't access, grouped by broker."""
        return tuple(
            closed for facts in self.all_facts if (closed := find_inaccessible_vhosts(facts, self.params.vhost))
        )

    def build_live_view(self) -> View:
        """Return the values to send over the WebSocket to update this page."""
        newest = max((facts.at_ms or 0 for facts in self.all_facts), default=0)
        shape = hash_static_content(
            self.blank,
            self.why_unknown if self.blank else "",
            [column.key for column in self.columns],
            self.pages,
            self.page,
            self.selection.name_error,
            *self.selection.errors,
            [(pattern, len(rows)) for pattern, rows in self.selection.collapsed.items()],
            self.stale,
            self.beside,
            [facts.id for facts in self.stale_brokers],
            [(closed.broker, closed.number) for closed in self.inaccessible_vhosts],
            sorted((row.key, row.static_content) for row in self.rows if row.static_content),
        )
        return View(cells=self.cells, order=[row.key for row in self.rows], at_ms=newest, shape=shape)


def find_inaccessible_vhosts(facts: VisibleBrokerState, only: str = "") -> InaccessibleVhosts | None:
    """Return the vhosts of a broker that Warren can't access, if any. `only` limits the check to one vhost."""
    shut = [vhost for vhost in facts.vhosts if vhost.readable is False and only in {"", vhost.name}]
    vhosts = [vhost.name for vhost in shut]
    if not vhosts:
        return None
    names = format_truncated_list(vhosts[:3], len(vhosts))
    command, instructions = facts.build_grant_command(vhosts[0]), facts.describe_hosted_grant(vhosts[0])
    return InaccessibleVhosts(
        len(vhosts), facts.name, names, command, instructions, counted=all(vhost.queues >= 0 for vhost in shut)
    )
