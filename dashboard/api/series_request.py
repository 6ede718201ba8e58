"""What `/brokers/{id}/series` can be asked, and how far: parameters in, numbers out. Pure."""

from __future__ import annotations

import math
from dataclasses import dataclass
from enum import StrEnum

from ninja import Schema
from pydantic import Field

from brokers.measures.registry import names_of
from brokers.series.metrics import Kind
from brokers.series.read import DEFAULT_POINTS
from dashboard.api import moments
from dashboard.api.measure_names import default_measures
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Text

MOST_POINTS = 3_000
MOST_VALUES = 20_000_000
MOST_NAMED = 500
USUAL_SPAN_MS = 3_600_000
_LONGEST_STEP_S = 31 * 86_400


class Form(StrEnum):
    """The response format."""

    JSON = "json"
    JSONL = "jsonl"
    CSV = "csv"


# What a client may say it accepts, in the order in which a client that accepts several gets one.
_ACCEPTED = {
    "application/json": Form.JSON,
    "application/x-ndjson": Form.JSONL,
    "application/jsonl": Form.JSONL,
    "text/csv": Form.CSV,
}


class SeriesQuery(Schema):
    """Time series parameters."""

    kind: Kind = Field(description="The kind of object.")
    vhost: list[Text] = Field(
        [],
        max_length=MOST_NAMED,
        description=(
            "For the kinds vhost, exchange and queue. JSON requires one vhost. Streamed formats accept "
            "several, and default to all that you can see."
        ),
    )
    name: list[Text] = Field(
        [],
        max_length=MOST_NAMED,
        description=(
            "For the kinds node, exchange and queue. JSON requires one name. Streamed formats accept several "
            "names in one vhost, and default to all."
        ),
    )
    metrics: str = Field(
        "",
        description=(
            "Comma-separated metric names from `/measures`, such as `ready,publish_rate`. Defaults to all "
            "metrics except cumulative counters."
        ),
    )
    from_: str = Field("", alias="from", description="RFC 3339 or Unix seconds. Defaults to an hour before `to`.")
    to: str = Field("", description="RFC 3339 or Unix seconds. Defaults to now.")
    step: float | None = Field(
        None,
        ge=1,
        le=_LONGEST_STEP_S,
        allow_inf_nan=False,
        description=(
            f"Seconds between points. The default gives about {DEFAULT_POINTS} points. JSON is limited to "
            f"{MOST_POINTS} points, and streamed formats to {MOST_VALUES:,} values."
        ),
    )
    format: Form | None = Field(
        None,
        description=(
            "`json` returns one object. `jsonl` and `csv` stream one row per object and timestamp, and support "
            "multiple objects. Defaults to the Accept header, then to JSON."
        ),
    )
    spread: bool = Field(
        False,
        description=(
            "For streamed formats: add each metric's minimum and maximum within the step, such as `ready_low` "
            "and `ready_high`. JSON always includes them."
        ),
    )


@dataclass(frozen=True, slots=True)
class SeriesRequest:
    """A question that can be answered. Milliseconds."""

    metrics: tuple[str, ...]
    start_ms: int
    end_ms: int
    step_ms: int

    @property
    def points(self) -> int:
        """How many points an object can have."""
        return math.ceil((self.end_ms - self.start_ms) / self.step_ms)


def form_of(query: SeriesQuery, accept: str) -> Form:
    """Return how the answer is to be written: as the parameter says, else as the header does."""
    if query.format is not None:
        return query.format
    accepted = [part.partition(";")[0].strip().lower() for part in accept.split(",")]
    return next((_ACCEPTED[kind] for kind in accepted if kind in _ACCEPTED), Form.JSON)


def request_of(query: SeriesQuery, now_ms: int, form: Form = Form.JSON) -> SeriesRequest:
    """Return what is asked for in numbers. Raises ProblemError (422) with a sentence for each parameter."""
    errors = _names_wrong(query, form)
    strange = measures_wrong(query.kind, query.metrics)
    if strange:
        errors["metrics"] = strange
    start_ms, end_ms, wrong = span_of(query.from_, query.to, now_ms)
    errors |= wrong
    if errors:
        raise ProblemError(422, errors=errors)
    span_ms = end_ms - start_ms
    step_ms = max(1, span_ms // DEFAULT_POINTS) if query.step is None else round(query.step * 1000)
    spec = SeriesRequest(measures_in(query.metrics) or default_measures(query.kind), start_ms, end_ms, step_ms)
    if form is Form.JSON and spec.points > MOST_POINTS and query.step is not None:
        least = math.ceil(span_ms / MOST_POINTS / 1000)
        raise ProblemError(
            422,
            errors={
                "step": (
                    f"The request covers {spec.points:,} points, but the limit is {MOST_POINTS:,}. Use a step of at "
                    f"least {least:,} s or a shorter time range."
                )
            },
        )
    return spec


def check_amount(spec: SeriesRequest, kind: Kind, objects: int) -> None:
    """Raise ProblemError (422) where a stream of so many objects would have more values than are possible."""
    values = objects * spec.points * len(spec.metrics)
    if values <= MOST_VALUES:
        return
    least = math.ceil(values / MOST_VALUES * spec.step_ms / 1000)
    raise ProblemError(
        422,
        errors={
            "step": (
                f"The request covers {values:,} values ({objects:,} of kind {kind} × {spec.points:,} points × "
                f"{len(spec.metrics)} metrics), but the limit is {MOST_VALUES:,}. Use fewer metrics, a shorter time "
                f"range or a step of at least {least:,} s."
            )
        },
    )


def measures_in(text: str) -> tuple[str, ...]:
    """Return the measures that a parameter names, each once."""
    return tuple(dict.fromkeys(filter(None, map(str.strip, text.split(",")))))


def measures_wrong(kind: Kind, text: str) -> str:
    """Return a sentence about measures that a kind does not have, empty where it has all of them."""
    possible = names_of(kind)
    strange = [name for name in measures_in(text) if name not in possible]
    if not strange:
        return ""
    few = ", ".join(name[:40] for name in strange[:5])
    return f"Unknown {kind} metric: {few}. Available metrics: {', '.join(possible)}."


def span_of(from_: str, to: str, now_ms: int, usual_ms: int = USUAL_SPAN_MS) -> tuple[int, int, dict[str, str]]:
    """Return the two moments that parameters name, and a sentence for each that can't be used."""
    errors: dict[str, str] = {}
    end_ms = start_ms = now_ms
    try:
        end_ms = moments.parse(to) if to else now_ms
    except ValueError as error:
        errors["to"] = str(error)
    try:
        start_ms = moments.parse(from_) if from_ else max(0, end_ms - usual_ms)
    except ValueError as error:
        errors["from"] = str(error)
    if not errors and start_ms >= end_ms:
        errors["from"] = "`from` must be earlier than `to`."
    return start_ms, end_ms, errors


_TAKES: dict[Kind, tuple[str, ...]] = {
    Kind.BROKER: (),
    Kind.NODE: ("name",),
    Kind.VHOST: ("vhost",),
    Kind.EXCHANGE: ("vhost", "name"),
    Kind.QUEUE: ("vhost", "name"),
}


def _names_wrong(query: SeriesQuery, form: Form) -> dict[str, str]:
    errors: dict[str, str] = {}
    for field in ("vhost", "name"):
        names: list[str] = getattr(query, field)
        if field not in _TAKES[query.kind]:
            if names:
                errors[field] = f"A series of kind {query.kind} does not accept a {field}."
        elif form is Form.JSON and not names:
            errors[field] = f"A series of kind {query.kind} requires a {field}."
        elif form is Form.JSON and len(names) > 1:
            errors[field] = f"JSON supports only one {field}. Use format=jsonl or format=csv for several."
    if not errors and query.name and "vhost" in _TAKES[query.kind] and len(query.vhost) != 1:
        errors["vhost"] = "Specify exactly one vhost when you specify names."
    return errors
