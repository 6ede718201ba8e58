"""Schemas and helpers shared by all API endpoints: timestamps, metrics and pagination."""

import datetime as dt
import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Literal, overload

import msgspec
from django.http import HttpRequest, HttpResponse
from ninja import Schema
from pydantic import AfterValidator, ConfigDict, Field, WithJsonSchema

from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from dashboard.core.ids import LARGEST_ID

MOST_A_PAGE = 500
USUAL_A_PAGE = 100

# IDs in a URL and in a request body. In a body, a string such as "7" is rejected.
Id = Annotated[int, Field(ge=1, le=LARGEST_ID)]
SentId = Annotated[int, Field(strict=True, ge=1, le=LARGEST_ID)]
Moment = Annotated[str, Field(json_schema_extra={"format": "date-time"}, examples=["2026-11-24T18:05:10.250Z"])]
# Whole numbers are serialized as 5, not 5.0.
Number = Annotated[int | float, WithJsonSchema({"type": "number"})]
FigureValues = dict[str, Number | Literal["never"] | None]
Figures = Annotated[
    FigureValues,
    Field(
        description=(
            "Metrics by name. Unknown values are null, and `unknown` gives the reason. `never` is an infinite "
            "duration, such as the `drain_time` of a growing queue."
        )
    ),
]
Unknown = Annotated[dict[str, str], Field(description="The reason for each null metric.")]


def validate_storable_text(text: str) -> str:
    """Return the text unchanged. Raises ValueError if it contains NUL or a lone surrogate."""
    if "\x00" in text:
        raise ValueError("Names can't contain a NUL character. Replace the character with U+FFFD.")
    if any("\ud800" <= char <= "\udfff" for char in text):
        raise ValueError("The text contains invalid Unicode (a lone surrogate).")
    return text


# Text from a client. PostgreSQL can't store NUL, and UTF-8 can't encode lone surrogates. Stored names contain neither
# (see brokers.rabbitmq.management.decoding).
Text = Annotated[str, AfterValidator(validate_storable_text)]


class StrictSchema(Schema):
    """A request body in which an unknown field is an error."""

    model_config = ConfigDict(extra="forbid")


class PageQuery(Schema):
    """Pagination parameters."""

    page: int = Field(1, ge=1, le=1_000_000, description="The page number, starting at 1.")
    page_size: int = Field(USUAL_A_PAGE, ge=1, le=MOST_A_PAGE, description=f"At most {MOST_A_PAGE}.")

    @property
    def page_slice(self) -> slice:
        """The slice of the full list that this page covers."""
        return slice((self.page - 1) * self.page_size, self.page * self.page_size)


class Page[Item](Schema):
    """One page of a list. `total` is the number of items across all pages."""

    items: list[Item]
    total: int
    page: int
    page_size: int
    next: str | None = Field(description="The URL of the next page. Null on the last page.")


def build_page(request: HttpRequest, query: PageQuery, items: Sequence[object], total: int) -> dict[str, Any]:
    """Build the response body for one page of a list, with a relative URL for the next page."""
    next_url = None
    if query.page_slice.stop < total:
        params = request.GET.copy()
        params["page"] = str(query.page + 1)
        next_url = f"{request.META.get('SCRIPT_NAME', '')}{request.path_info}?{params.urlencode()}"
    return {"items": items, "total": total, "page": query.page, "page_size": query.page_size, "next": next_url}


def build_json_response(body: Mapping[str, Any]) -> HttpResponse:
    """Build a JSON response directly, skipping Ninja's slow schema validation.

    Use this for large responses: for a list of 500 queues, Ninja's processing took two thirds of the response time.
    Skipping validation is safe because the tests check every response against the OpenAPI document.
    """
    return HttpResponse(msgspec.json.encode(body), content_type="application/json; charset=utf-8")


@overload
def format_timestamp(ms: float) -> str: ...
@overload
def format_timestamp(ms: float | None) -> str | None: ...
def format_timestamp(ms: float | None) -> str | None:
    """Format Unix milliseconds as RFC 3339 in UTC, passing None through."""
    if ms is None:
        return None
    at = dt.datetime.fromtimestamp(ms / 1000, dt.UTC)
    return f"{at:%Y-%m-%dT%H:%M:%S}.{at.microsecond // 1000:03d}Z"


def serialize_number(value: float) -> float | None:
    """Round a number to six decimal places for JSON. Whole numbers become ints, and NaN and infinity become None."""
    if math.isnan(value) or math.isinf(value):
        return None
    return int(value) if value == int(value) and abs(value) < 2**53 else round(value, 6)


def serialize_number_or_infinity(value: float) -> float | Literal["never"] | None:
    return "never" if value == math.inf else serialize_number(value)


def serialize_metrics(values: Mapping[str, float], names: Iterable[str]) -> FigureValues:
    """Serialize the named metrics, using None for any that are missing from `values`."""
    return {
        name: (serialize_number_or_infinity if name.startswith("drain_time") else serialize_number)(
            values.get(name, math.nan)
        )
        for name in names
    }


def explain_missing_metric_values(
    values: Mapping[str, float | str | None], kind: Kind, details: Mapping[str, str], otherwise: str
) -> dict[str, str]:
    """Return an explanation for each metric in `values` whose value is None.

    `details` holds the known explanations, keyed by "<kind>.<metric>". A derived metric without its own entry uses
    the explanation for one of its inputs. `otherwise` is the fallback text.
    """
    return {
        name: explain_missing_metric_value(kind, name, details) or otherwise
        for name, value in values.items()
        if value is None
    }


def explain_missing_metric_value(kind: Kind, name: str, details: Mapping[str, str]) -> str:
    """Return why a metric or one of its inputs is unknown, or "" if no reason is recorded."""
    detail = details.get(f"{kind}.{name}")
    if detail:
        return detail
    definition = get_metric_definition(kind, name)
    parts = (
        explain_missing_metric_value(kind, need, details)
        for need in (definition.needs if definition is not None else ())
    )
    return next(filter(None, parts), "")
