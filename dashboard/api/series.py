"""`/brokers/{id}/series`: figures over time, of one object as JSON or of many as a stream."""

from __future__ import annotations

import re

import numpy as np
from django.http import HttpRequest, HttpResponse
from django.http.response import HttpResponseBase
from ninja import Query, Router, Schema
from numpy.typing import NDArray
from pydantic import Field

from brokers import leases
from brokers.collect.models import PollState
from brokers.measures.read import Series, read
from brokers.measures.registry import names_of
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.guards import broker_or_404
from dashboard.accounts.rights import Rights
from dashboard.api.auth import rights
from dashboard.api.measure_names import unit_of
from dashboard.api.openapi import content, problem_answer
from dashboard.api.series_objects import Subject, subject_of
from dashboard.api.series_request import Form, SeriesQuery, SeriesRequest, check_amount, form_of, request_of
from dashboard.api.series_rows import Export, content_type, rows
from dashboard.api.shapes import Moment, Number, figure_or_never, moment, plain, reason, refuse_unknown
from dashboard.api.streaming import going_on, stream

router = Router(tags=["series"])
Values = dict[str, list[Number | str | None]]


class SeriesAnswer(Schema):
    """Time series with shared timestamps. A gap is one timestamp at which every value is null.

    Rates are per second and computed from counters, so they are null when a counter resets. An infinite duration, such
    as the `drain_time` of a growing queue, is the string `never`.
    """

    broker_id: int
    kind: Kind
    vhost: str | None
    name: str | None
    from_: Moment = Field(alias="from")
    to: Moment
    step: float = Field(description="Seconds between two points.")
    resolution: float = Field(
        description=(
            "The resolution of the stored values in seconds, never greater than `step`. 0 means every poll. "
            "Older history has a coarser resolution."
        )
    )
    times: list[Moment]
    values: Values = Field(description="Values by metric, one for each entry in `times`. Unknown values are null.")
    low: Values = Field(description="The minimum within each step, in the same format as `values`.")
    high: Values = Field(description="The maximum within each step, in the same format as `values`.")
    units: dict[str, str] = Field(description="Units by metric, as in `/measures`. Rates end in /s.")
    unknown: dict[str, str] = Field(description="The reason for each metric that has no values in this time range.")


@router.get(
    "/brokers/{id:broker_id}/series",
    response=SeriesAnswer,
    by_alias=True,
    summary="Get time series",
    openapi_extra={
        "responses": {
            200: content(
                {
                    "application/x-ndjson": (
                        "A header line, then one line per object and timestamp. The last line has `end`: true if "
                        "the stream is complete, or an error message."
                    ),
                    "text/csv": (
                        "A header row, then one row per object and timestamp. Unknown values are empty, and an "
                        "infinite duration is `inf`. The data is complete if the transfer ends normally."
                    ),
                }
            ),
            429: problem_answer(429),
        }
    },
)
def get_series(request: HttpRequest, broker_id: int, query: Query[SeriesQuery]) -> HttpResponseBase:
    """Return metrics for a broker, node, vhost, exchange or queue over a time range.

    JSON returns one object. JSON Lines and CSV (set `format` or the Accept header) stream the named objects, or all
    that you can see, such as all queues in a vhost. Rows are in ascending time order.

    Users who are limited to vhosts get sums over those vhosts instead of broker totals, and broker-wide metrics are
    unknown. Deleted objects keep their history.
    """
    refuse_unknown(request, SeriesQuery)
    person = rights(request)
    broker = broker_or_404(person, broker_id)
    form = form_of(query, request.headers.get("Accept", ""))
    spec = request_of(query, leases.now_ms(), form)
    subject = subject_of(person, broker, query.kind, query.vhost, query.name)
    if form is not Form.JSON:
        return _streamed(request, person, broker, query, spec, subject, form)
    possible = names_of(subject.kind)
    series = read(
        broker.pk,
        subject.kind,
        subject.slots,
        [name for name in spec.metrics if name in possible],
        spec.start_ms,
        spec.end_ms,
        step_ms=spec.step_ms,
    )
    return _answer(person, broker, query, spec, subject, series)


def _streamed(
    request: HttpRequest,
    person: Rights,
    broker: Broker,
    query: SeriesQuery,
    spec: SeriesRequest,
    subject: Subject,
    form: Form,
) -> HttpResponseBase:
    check_amount(spec, query.kind, len(subject.objects))
    export = Export(broker.pk, query.kind, subject, spec, form, query.spread)
    plain_name = re.sub(r"[^A-Za-z0-9-]+", "-", broker.name).strip("-")[:40] or "broker"
    name = f"{plain_name}-{query.kind}-{spec.start_ms // 1000}-{spec.end_ms // 1000}.{form}"
    return stream(request, person, rows(export, going_on(request, person)), content_type(form), name)


def _answer(
    person: Rights, broker: Broker, query: SeriesQuery, spec: SeriesRequest, subject: Subject, series: Series
) -> HttpResponse:
    times = [moment(at) or "" for at in series.times_ms.tolist()]
    nothing: list[Number | str | None] = [None] * len(times)
    values: Values = {}
    low: Values = {}
    high: Values = {}
    unknown: dict[str, str] = {}
    possible = names_of(subject.kind)
    reasons = _stored_reasons(broker) if person.sees_whole(broker.pk) else {}
    for name in spec.metrics:
        if name not in possible:
            values[name] = low[name] = high[name] = nothing
            unknown[name] = "This is a broker-wide value, and your access is limited to some vhosts."
            continue
        column = series.values[name]
        values[name] = _json_values(column)
        low[name], high[name] = _json_values(series.low[name]), _json_values(series.high[name])
        if not len(column) or np.isnan(column).all():
            unknown[name] = reason(subject.kind, name, reasons) or "No data for this metric in this time range."
    return plain(
        {
            "broker_id": broker.pk,
            "kind": query.kind,
            "vhost": next(iter(query.vhost), None),
            "name": next(iter(query.name), None),
            "from": moment(spec.start_ms),
            "to": moment(spec.end_ms),
            "step": spec.step_ms / 1000,
            "resolution": series.resolution_ms / 1000,
            "times": times,
            "values": values,
            "low": low,
            "high": high,
            "units": {name: unit_of(query.kind, name) for name in spec.metrics},
            "unknown": unknown,
        }
    )


def _json_values(column: NDArray[np.float64]) -> list[Number | str | None]:
    return [figure_or_never(value) for value in column.tolist()]


def _stored_reasons(broker: Broker) -> dict[str, str]:
    stored = PollState.objects.filter(broker=broker).values_list("unknown", flat=True).first()
    return dict(stored or {})
