"""What the API's answers have in common: moments, figures with their reasons, pages of lists."""

from __future__ import annotations

import datetime as dt
import math
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Generic, Literal, TypeVar

import msgspec
from django.http import HttpRequest, HttpResponse
from ninja import Schema
from pydantic import AfterValidator, ConfigDict, Field, WithJsonSchema

from brokers.measures.registry import measure
from brokers.series.metrics import Kind
from dashboard.api.problems import ProblemError
from dashboard.ids import LARGEST_ID

Item = TypeVar("Item")
MOST_A_PAGE = 500
USUAL_A_PAGE = 100

# An id in an address, and one in a body, where "7" is none.
Id = Annotated[int, Field(ge=1, le=LARGEST_ID)]
SentId = Annotated[int, Field(strict=True, ge=1, le=LARGEST_ID)]
Moment = Annotated[str, Field(json_schema_extra={"format": "date-time"}, examples=["2026-11-24T18:05:10.250Z"])]
# Whole figures stay whole: 5, not 5.0.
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


def _storable(text: str) -> str:
    if "\x00" in text:
        raise ValueError("Names can't contain a NUL character. Replace the character with U+FFFD.")
    if any("\ud800" <= letter <= "\udfff" for letter in text):
        raise ValueError("The text contains invalid Unicode (a lone surrogate).")
    return text


# Text that a person sends: PostgreSQL stores no NUL, UTF-8 has no half of a surrogate pair, and no name that Warren
# knows has either (see brokers.rabbitmq.decoding).
Text = Annotated[str, AfterValidator(_storable)]


class StrictSchema(Schema):
    """A request body in which an unknown field is an error."""

    model_config = ConfigDict(extra="forbid")


class PageQuery(Schema):
    """Pagination parameters."""

    page: int = Field(1, ge=1, le=1_000_000, description="The page number, starting at 1.")
    page_size: int = Field(USUAL_A_PAGE, ge=1, le=MOST_A_PAGE, description=f"At most {MOST_A_PAGE}.")

    @property
    def span(self) -> slice:
        """The part of the whole list that is on this page."""
        return slice((self.page - 1) * self.page_size, self.page * self.page_size)


class Page(Schema, Generic[Item]):
    """One page of a list. `total` counts all items that you can see."""

    items: list[Item]
    total: int
    page: int
    page_size: int
    next: str | None = Field(description="The URL of the next page. Null on the last page.")


def paged(request: HttpRequest, query: PageQuery, items: Sequence[object], total: int) -> dict[str, Any]:
    """Return a `Page` with these items. The address of the next page has no scheme and host."""
    next_url = None
    if query.span.stop < total:
        params = request.GET.copy()
        params["page"] = str(query.page + 1)
        next_url = f"{request.META.get('SCRIPT_NAME', '')}{request.path_info}?{params.urlencode()}"
    return {"items": items, "total": total, "page": query.page, "page_size": query.page_size, "next": next_url}


def plain(body: Mapping[str, Any]) -> HttpResponse:
    """Return an answer that is encoded as it is.

    For long answers: ninja would look at every field of every item twice, which takes two thirds of the time [measured,
    500 queues]. That they keep to their schema is held by the tests, which check every answer against the document.
    """
    return HttpResponse(msgspec.json.encode(body), content_type="application/json; charset=utf-8")


def refuse_unknown(request: HttpRequest, *allowed: type[Schema] | str) -> None:
    """Raise ProblemError (422) for a query parameter that there is not: a misspelt filter would answer everything."""
    # A DELETE has no body. Ignoring one of these there would delete what the caller meant to protect.
    misplaced = (
        re.findall(rb"dry_run|expected_messages|confirmation", request.body) if request.method == "DELETE" else []
    )
    if misplaced:
        raise ProblemError(422, errors={name.decode(): "Send this as a query parameter." for name in misplaced})
    names = {name for source in allowed for name in ([source] if isinstance(source, str) else _aliases(source))}
    strange = [name for name in request.GET if name not in names]
    if strange:
        possible = (
            f"Valid parameters: {', '.join(sorted(names))}." if names else "This endpoint has no query parameters."
        )
        raise ProblemError(422, errors={name[:80]: f"Unknown parameter. {possible}" for name in sorted(strange)[:10]})


def moment(ms: float | None) -> str | None:
    """Return Unix milliseconds as RFC 3339 in UTC, None for none."""
    if ms is None:
        return None
    at = dt.datetime.fromtimestamp(ms / 1000, dt.UTC)
    return f"{at:%Y-%m-%dT%H:%M:%S}.{at.microsecond // 1000:03d}Z"


def figure(value: float) -> float | None:
    """Return a figure as JSON has it: None for *unknown*, whole numbers without a fraction, others to a millionth."""
    if math.isnan(value) or math.isinf(value):
        return None
    return int(value) if value == int(value) and abs(value) < 2**53 else round(value, 6)


def figure_or_never(value: float) -> float | Literal["never"] | None:
    """Return a figure that may be a time without end."""
    return "never" if value == math.inf else figure(value)


def figures(values: Mapping[str, float], names: Iterable[str]) -> FigureValues:
    """Return named figures; what is not in `values` is unknown."""
    return {
        name: (figure_or_never if name.startswith("drain_time") else figure)(values.get(name, math.nan))
        for name in names
    }


def reasons(
    values: Mapping[str, float | str | None], kind: Kind, sentences: Mapping[str, str], otherwise: str
) -> dict[str, str]:
    """Return why each figure that is null is unknown.

    `sentences` are keyed by `kind.metric`. A rate is unknown for the reason of its counter, and a derived measure for
    that of its first part that has one.
    """
    return {name: reason(kind, name, sentences) or otherwise for name, value in values.items() if value is None}


def reason(kind: Kind, name: str, sentences: Mapping[str, str]) -> str:
    """Return why a measure is unknown, empty where nothing is told of it or of what it is made of."""
    sentence = sentences.get(f"{kind}.{name}")
    if sentence:
        return sentence
    definition = measure(kind, name)
    parts = (reason(kind, need, sentences) for need in (definition.needs if definition is not None else ()))
    return next(filter(None, parts), "")


def _aliases(schema: type[Schema]) -> list[str]:
    return [field.alias or name for name, field in schema.model_fields.items()]
