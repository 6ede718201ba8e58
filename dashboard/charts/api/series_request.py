"""Parses and validates the parameters of a time series request."""

import math
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated

from ninja import Schema
from pydantic import Field

from brokers.core.clock import HOUR_MS
from brokers.core.units.times import parse_time_ms
from brokers.metrics.registry import list_metric_names
from brokers.metrics.series.metrics import NAME_FIELDS, Kind
from brokers.metrics.series.read import DEFAULT_POINTS
from dashboard.common.api.metric_names import list_default_metrics
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.quantities import accept_text
from dashboard.core.api.schemas import Text

MOST_POINTS = 3_000
MOST_VALUES = 20_000_000
MOST_NAMED = 500
USUAL_SPAN_MS = HOUR_MS
_LONGEST_STEP_S = 31 * 86_400


class SeriesFormat(StrEnum):
    """The response format."""

    JSON = "json"
    JSONL = "jsonl"
    CSV = "csv"


# The response format for each media type in an Accept header.
_ACCEPTED = {
    "application/json": SeriesFormat.JSON,
    "application/x-ndjson": SeriesFormat.JSONL,
    "application/jsonl": SeriesFormat.JSONL,
    "text/csv": SeriesFormat.CSV,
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
    step: Annotated[float | None, accept_text("s", whole=False)] = Field(
        None,
        ge=1,
        le=_LONGEST_STEP_S,
        allow_inf_nan=False,
        description=(
            f"Seconds between points. The default gives about {DEFAULT_POINTS} points. JSON is limited to "
            f"{MOST_POINTS} points, and streamed formats to {MOST_VALUES:,} values."
        ),
    )
    format: SeriesFormat | None = Field(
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
    """A validated time series request."""

    metrics: tuple[str, ...]
    start_ms: int
    end_ms: int
    step_ms: int

    @property
    def points_per_object(self) -> int:
        """The maximum number of points per object."""
        return math.ceil((self.end_ms - self.start_ms) / self.step_ms)


def negotiate_format(query: SeriesQuery, accept: str) -> SeriesFormat:
    """Return the response format from the `format` parameter, falling back to the Accept header."""
    if query.format is not None:
        return query.format
    accepted = [part.partition(";")[0].strip().lower() for part in accept.split(",")]
    return next((_ACCEPTED[kind] for kind in accepted if kind in _ACCEPTED), SeriesFormat.JSON)


def parse_series_query(query: SeriesQuery, now_ms: int, form: SeriesFormat = SeriesFormat.JSON) -> SeriesRequest:
    """Validate the query parameters and apply defaults. Raises ProblemError (422)."""
    errors = _validate_object_names(query, form)
    strange = describe_invalid_metric_names(query.kind, query.metrics)
    if strange:
        errors["metrics"] = strange
    start_ms, end_ms, wrong = parse_time_range(query.from_, query.to, now_ms)
    errors |= wrong
    if errors:
        raise ProblemError(422, errors=errors)
    span_ms = end_ms - start_ms
    step_ms = max(1, span_ms // DEFAULT_POINTS) if query.step is None else round(query.step * 1000)
    spec = SeriesRequest(
        parse_metric_names(query.metrics) or list_default_metrics(query.kind), start_ms, end_ms, step_ms
    )
    if form is SeriesFormat.JSON and spec.points_per_object > MOST_POINTS and query.step is not None:
        least = math.ceil(span_ms / MOST_POINTS / 1000)
        raise ProblemError(
            422,
            errors={
                "step": (
                    f"The request covers {spec.points_per_object:,} points, but the limit is {MOST_POINTS:,}. "
                    "Use a step of at "
                    f"least {least:,} s or a shorter time range."
                )
            },
        )
    return spec


def check_export_size_limit(spec: SeriesRequest, kind: Kind, objects: int) -> None:
    """Raise ProblemError (422) if a streamed export would contain too many values."""
    values = objects * spec.points_per_object * len(spec.metrics)
    if values <= MOST_VALUES:
        return
    least = math.ceil(values / MOST_VALUES * spec.step_ms / 1000)
    raise ProblemError(
        422,
        errors={
            "step": (
                f"The request covers {values:,} values ({objects:,} of kind {kind} × {spec.points_per_object:,} "
                "points × "
                f"{len(spec.metrics)} metrics), but the limit is {MOST_VALUES:,}. Use fewer metrics, a shorter time "
                f"range or a step of at least {least:,} s."
            )
        },
    )


def parse_metric_names(text: str) -> tuple[str, ...]:
    """Split a comma-separated list of metric names, dropping duplicates."""
    return tuple(dict.fromkeys(filter(None, map(str.strip, text.split(",")))))


def describe_invalid_metric_names(kind: Kind, text: str) -> str:
    """Return an error message if a comma-separated list contains unknown metric names, otherwise ""."""
    possible = list_metric_names(kind)
    strange = [name for name in parse_metric_names(text) if name not in possible]
    if not strange:
        return ""
    few = ", ".join(name[:40] for name in strange[:5])
    return f"Unknown {kind} metric: {few}. Available metrics: {', '.join(possible)}."


def parse_time_range(from_: str, to: str, now_ms: int) -> tuple[int, int, dict[str, str]]:
    """Return the start and end in Unix milliseconds, and any error messages by parameter name."""
    errors: dict[str, str] = {}
    end_ms = start_ms = now_ms
    try:
        end_ms = parse_time_ms(to) if to else now_ms
    except ValueError as error:
        errors["to"] = str(error)
    try:
        start_ms = parse_time_ms(from_) if from_ else max(0, end_ms - USUAL_SPAN_MS)
    except ValueError as error:
        errors["from"] = str(error)
    if not errors and start_ms >= end_ms:
        errors["from"] = "`from` must be earlier than `to`."
    return start_ms, end_ms, errors


def _validate_object_names(query: SeriesQuery, form: SeriesFormat) -> dict[str, str]:
    errors: dict[str, str] = {}
    for field in ("vhost", "name"):
        names: list[str] = getattr(query, field)
        if field not in NAME_FIELDS[query.kind]:
            if names:
                errors[field] = f"A series of kind {query.kind} does not accept a {field}."
        elif form is SeriesFormat.JSON and not names:
            errors[field] = f"A series of kind {query.kind} requires a {field}."
        elif form is SeriesFormat.JSON and len(names) > 1:
            errors[field] = f"JSON supports only one {field}. Use format=jsonl or format=csv for several."
    if not errors and query.name and "vhost" in NAME_FIELDS[query.kind] and len(query.vhost) != 1:
        errors["vhost"] = "Specify exactly one vhost when you specify names."
    return errors
