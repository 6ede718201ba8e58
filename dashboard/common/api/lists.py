"""Generates list endpoints, such as `/brokers/{id}/queues`, from each list's columns and filters."""

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from functools import cache
from typing import Annotated, Any

from django.http import HttpRequest, HttpResponse
from ninja import Router, Schema
from ninja.params.functions import Query
from pydantic import Field, create_model

from brokers.core import clock
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.guards import build_broker_not_found_error
from dashboard.common.lists.listing import Listing, RowData
from dashboard.common.lists.query import get_filters
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import (
    Figures,
    Moment,
    Page,
    PageQuery,
    Text,
    Unknown,
    build_json_response,
    build_page,
    format_timestamp,
    serialize_metrics,
)

AnyListing = Listing[Any, Any, Any]


_AT = "When the metrics were collected. If the broker is unreachable, they are the last known values."


class Order(StrEnum):
    """The sort order. Unknown values always come last."""

    ASCENDING = "asc"
    DESCENDING = "desc"


@cache
def build_item_schema(listing: AnyListing) -> type[Schema]:
    """Build the API schema for one item of a list, with a field for each exported column."""
    fields: dict[str, Any] = {"broker_id": (int, ...), "at": (Moment, Field(description=_AT))}
    for column in listing.columns:
        if column.value:
            fields[column.key] = column.kind, Field(description=f"{column.says.rstrip('.')}." if column.says else None)
        if column.measure:
            fields |= {"figures": (Figures, ...), "unknown": (Unknown, ...)}
    return create_model(listing.api_names[0], __base__=Schema, __doc__=type(listing).__doc__, **fields)


def serialize_list_item(listing: AnyListing, line: RowData) -> dict[str, Any]:
    fields = {column.key: column.value(line) for column in listing.columns if column.value}
    measures = get_exported_metric_names(listing)
    if measures:
        fields |= serialize_row_metrics(line, measures)
    return {"broker_id": line.broker_id, **fields, "at": format_timestamp(line.at_ms) or ""}


def serialize_row_metrics(line: RowData, measures: Sequence[str]) -> dict[str, Any]:
    """Return a row's metric values, and the reason for each unknown value."""
    values = serialize_metrics({name: line.get_api_metric(name) for name in measures}, measures)
    return {
        "figures": values,
        "unknown": {name: line.explain_why_metric_is_unknown(name) for name, value in values.items() if value is None},
    }


def get_sort_fields(listing: AnyListing) -> dict[str, str]:
    """Return a mapping from the sort field names that the API accepts to the list's column keys."""
    columns = [column for column in listing.columns if column.value or column.measure]
    return {column.api or column.key: column.key for column in columns if column.order}


def build_list_router(listings: Iterable[AnyListing]) -> Router:
    router = Router()
    for listing in listings:
        _register_list_endpoint(router, listing)
    return router


def _register_list_endpoint(router: Router, listing: AnyListing) -> None:
    sorts = get_sort_fields(listing)
    schema = _build_query_schema(listing, sorts)
    names = {spec.api or name: name for name, spec in get_filters(listing.query).items()}
    pages: Any = Page
    answer = pages[build_item_schema(listing)]
    if listing.api_fields:
        beside: dict[str, Any] = {name: (kind, ...) for name, kind in listing.api_fields.items()}
        says = f"One page of {listing.things}."
        answer = create_model(type(listing).__name__, __base__=answer, __doc__=says, **beside)

    def serve_list_page(request: HttpRequest, broker_id: int, query: Any) -> HttpResponse:
        person = get_api_rights(request)
        brokers = list_broker_states(person, clock.now_ms(), [broker_id])
        if not brokers:
            raise build_broker_not_found_error()
        rows = listing.load_rows(person, brokers)
        filters = {key: "" if getattr(query, name) is None else getattr(query, name) for name, key in names.items()}
        falls = "-" if query.order is Order.DESCENDING else ""
        wanted = listing.query(**filters, sort=f"{falls}{sorts[query.sort]}", is_literal=True)
        selection = listing.filter_and_sort_rows(rows, wanted)
        if selection.name_error:
            raise ProblemError(422, errors={"name": selection.name_error})
        if selection.errors:
            raise ProblemError(422, errors=dict(selection.errors))
        lines = listing.get_row_data(rows, selection.ordered[query.page_slice])
        page = build_page(
            request, query, [serialize_list_item(listing, line) for line in lines], len(selection.ordered)
        )
        return build_json_response({**page, **listing.get_extra_api_fields(person, brokers)})

    # Ninja derives the view's parameters from its annotations.
    serve_list_page.__annotations__ |= {"request": HttpRequest, "broker_id": int, "query": Annotated[schema, Query()]}
    router.get(
        f"/brokers/{{id:broker_id}}/{listing.path}",
        response=answer,
        operation_id=listing.api_operation or f"list_{listing.name}",
        summary=f"List {listing.things}",
        description=listing.says,
        tags=[listing.api_tag or listing.things],
    )(serve_list_page)


def _build_query_schema(listing: AnyListing, sorts: Mapping[str, str]) -> type[PageQuery]:
    fields: dict[str, Any] = {}
    for name, spec in get_filters(listing.query).items():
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


def get_exported_metric_names(listing: AnyListing) -> tuple[str, ...]:
    return tuple(column.measure for column in listing.columns if column.measure)
