"""Lists in the API, as their columns and filters describe them: `/brokers/{id}/queues` and so on."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import cache
from typing import Annotated, Any

from django.http import HttpRequest, HttpResponse
from ninja import Router, Schema
from ninja.params.functions import Query
from pydantic import Field, create_model

from brokers import leases
from dashboard.accounts.guards import no_such_broker
from dashboard.api.auth import rights
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import (
    Figures,
    Moment,
    Page,
    PageQuery,
    Text,
    Unknown,
    figures,
    moment,
    paged,
    plain,
    refuse_unknown,
)
from dashboard.lists.listing import Line, Listing
from dashboard.lists.query import filters_of
from dashboard.lists.registry import LISTS
from dashboard.queries.figures.facts import facts_of

AnyListing = Listing[Any, Any, Any]
router = Router()


_AT = "When the metrics were collected. If the broker is unreachable, they are the last known values."


class Order(StrEnum):
    """The sort order. Unknown values always come last."""

    ASCENDING = "asc"
    DESCENDING = "desc"


@cache
def item_schema(listing: AnyListing) -> type[Schema]:
    """Return the schema of an item: a field for each column with a value, and the figures."""
    fields: dict[str, Any] = {"broker_id": (int, ...), "at": (Moment, Field(description=_AT))}
    for column in listing.columns:
        if column.value:
            fields[column.key] = column.kind, Field(description=f"{column.says.rstrip('.')}." if column.says else None)
        if column.measure:
            fields |= {"figures": (Figures, ...), "unknown": (Unknown, ...)}
    return create_model(listing.api_names[0], __base__=Schema, __doc__=type(listing).__doc__, **fields)


def item(listing: AnyListing, line: Line) -> dict[str, Any]:
    """Return an item as its schema has it."""
    fields = {column.key: column.value(line) for column in listing.columns if column.value}
    measures = measures_listed(listing)
    if measures:
        fields |= figures_of(line, measures)
    return {"broker_id": line.broker_id, **fields, "at": moment(line.at_ms) or ""}


def figures_of(line: Line, measures: Sequence[str]) -> dict[str, Any]:
    """Return measures of a line, and why those are unknown that are."""
    values = figures({name: line.api_figure(name) for name in measures}, measures)
    return {"figures": values, "unknown": {name: line.why(name) for name, value in values.items() if value is None}}


def sorts_of(listing: AnyListing) -> dict[str, str]:
    """Return what the list may be ordered by in the API, with the columns' keys: what it tells and pages order by."""
    columns = [column for column in listing.columns if column.value or column.measure]
    return {column.api or column.key: column.key for column in columns if column.order}


def _add(listing: AnyListing) -> None:
    sorts = sorts_of(listing)
    schema = _query_schema(listing, sorts)
    names = {spec.api or name: name for name, spec in filters_of(listing.query).items()}
    pages: Any = Page
    answer = pages[item_schema(listing)]
    if listing.api_fields:
        beside: dict[str, Any] = {name: (kind, ...) for name, kind in listing.api_fields.items()}
        says = f"One page of {listing.things}."
        answer = create_model(type(listing).__name__, __base__=answer, __doc__=says, **beside)

    def view(request: HttpRequest, broker_id: int, query: Any) -> HttpResponse:
        refuse_unknown(request, schema)
        person = rights(request)
        brokers = facts_of(person, leases.now_ms(), [broker_id])
        if not brokers:
            raise no_such_broker()
        rows = listing.rows(person, brokers)
        filters = {key: "" if getattr(query, name) is None else getattr(query, name) for name, key in names.items()}
        falls = "-" if query.order is Order.DESCENDING else ""
        selection = listing.select(rows, listing.query(**filters, sort=f"{falls}{sorts[query.sort]}"))
        if selection.name_error:
            raise ProblemError(422, errors={"name": selection.name_error})
        lines = listing.lines(rows, selection.ordered[query.span])
        page = paged(request, query, [item(listing, line) for line in lines], len(selection.ordered))
        return plain({**page, **listing.api_beside(person, brokers)})

    # Ninja reads from the annotations what the view takes.
    view.__annotations__ |= {"request": HttpRequest, "broker_id": int, "query": Annotated[schema, Query()]}
    router.get(
        f"/brokers/{{id:broker_id}}/{listing.path}",
        response=answer,
        operation_id=listing.api_operation or f"list_{listing.name}",
        summary=f"List {listing.things}",
        description=listing.says,
        tags=[listing.api_tag or listing.things],
    )(view)


def _query_schema(listing: AnyListing, sorts: Mapping[str, str]) -> type[PageQuery]:
    fields: dict[str, Any] = {}
    for name, spec in filters_of(listing.query).items():
        described = Field(description=spec.says)
        usual = getattr(listing.query(), name)
        if isinstance(usual, bool):
            fields[spec.api or name] = Annotated[bool, described], False
        elif spec.options is None:
            fields[spec.api or name] = Annotated[Text, Field(max_length=spec.longest, description=spec.says)], ""
        elif spec.unset:
            fields[spec.api or name] = Annotated[spec.options, described], spec.unset
        else:
            fields[spec.api or name] = Annotated[spec.options | None, described], None
    usual_sort = listing.api_sort.removeprefix("-")
    order = Order.DESCENDING if listing.api_sort.startswith("-") else Order.ASCENDING
    sort = StrEnum(listing.api_names[1], {name.upper(): name for name in sorts})  # type: ignore[misc]
    sort.__doc__ = "The sort field. Ties are sorted by name."
    return create_model(
        listing.query.__name__,
        __base__=PageQuery,
        **fields,
        sort=(sort, sort(usual_sort)),
        order=(Order, order),
    )


def measures_listed(listing: AnyListing) -> tuple[str, ...]:
    """Return the measures that the API tells of a list."""
    return tuple(column.measure for column in listing.columns if column.measure)


for _listing in LISTS.values():
    _add(_listing)
