"""The time series API endpoint, which returns JSON for one object, or JSON Lines or CSV for many."""

import re

import numpy as np
from django.http import HttpRequest, HttpResponse
from django.http.response import HttpResponseBase
from ninja import Query, Router, Schema
from numpy.typing import NDArray
from pydantic import Field

from brokers.core import clock
from brokers.metrics.read import read_metrics
from brokers.metrics.registry import list_metric_names
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import Series
from brokers.polling.models import PollState
from brokers.registry.models import Broker
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.api.streaming import build_download_response
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Rights
from dashboard.charts.api.series_objects import SeriesObjects, resolve_series_objects
from dashboard.charts.api.series_request import (
    SeriesFormat,
    SeriesQuery,
    SeriesRequest,
    check_export_size_limit,
    negotiate_format,
    parse_series_query,
)
from dashboard.charts.api.series_rows import SeriesExport, build_writer, generate_export
from dashboard.common.api.metric_names import get_metric_unit
from dashboard.core.api.openapi import build_openapi_error_response, build_openapi_media_types
from dashboard.core.api.schemas import (
    Moment,
    Number,
    build_json_response,
    explain_missing_metric_value,
    format_timestamp,
    serialize_number_or_infinity,
)

router = Router(tags=["series"])
Values = dict[str, list[Number | str | None]]


class SeriesAnswer(Schema):
    """The time series of several metrics, which all use the timestamps in `times`.

    Some values have a special meaning:

    - A gap in the data appears as a single timestamp at which every metric is null.
    - A rate (per second) is null when the counter that it is computed from was reset.
    - An infinite duration, such as the `drain_time` of a growing queue, is the string `never`.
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
    operation_id="get_series",
    response=SeriesAnswer,
    by_alias=True,
    summary="Get time series",
    openapi_extra={
        "responses": {
            200: build_openapi_media_types(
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
            429: build_openapi_error_response(429),
        }
    },
)
def get_series(request: HttpRequest, broker_id: int, query: Query[SeriesQuery]) -> HttpResponseBase:
    """Return metrics for a broker, node, vhost, exchange or queue over a time range.

    A JSON response covers a single one of these, such as one queue. To get several, request JSON Lines or CSV with
    `format` or the Accept header. These formats stream rows, oldest first, for the objects that you name, or for all
    that you can see if you name none. You can also request the history of a deleted object.

    If you can see only some vhosts, a broker's metrics are summed over those vhosts. Metrics that exist only for the
    whole broker are then unknown.
    """
    person = get_api_rights(request)
    broker = get_broker_or_404(person, broker_id)
    form = negotiate_format(query, request.headers.get("Accept", ""))
    spec = parse_series_query(query, clock.now_ms(), form)
    subject = resolve_series_objects(person, broker, query.kind, query.vhost, query.name)
    if form is not SeriesFormat.JSON:
        return _build_streaming_response(request, person, broker, query, spec, subject, form)
    possible = list_metric_names(subject.kind)
    series = read_metrics(
        broker.pk,
        subject.kind,
        subject.series_ids,
        [name for name in spec.metrics if name in possible],
        spec.start_ms,
        spec.end_ms,
        step_ms=spec.step_ms,
    )
    return _build_json_response(person, broker, query, spec, subject, series)


def _build_streaming_response(
    request: HttpRequest,
    person: Rights,
    broker: Broker,
    query: SeriesQuery,
    spec: SeriesRequest,
    subject: SeriesObjects,
    form: SeriesFormat,
) -> HttpResponseBase:
    check_export_size_limit(spec, query.kind, len(subject.objects))
    export = SeriesExport(broker.pk, query.kind, subject, spec, form, query.spread)
    plain_name = re.sub(r"[^A-Za-z0-9-]+", "-", broker.name).strip("-")[:40] or "broker"
    name = f"{plain_name}-{query.kind}-{spec.start_ms // 1000}-{spec.end_ms // 1000}.{form}"
    pieces, writer = generate_export(export), build_writer(export)
    return build_download_response(request, person, pieces, writer.content_type, name, encode_error=writer.encode_error)


def _build_json_response(
    person: Rights, broker: Broker, query: SeriesQuery, spec: SeriesRequest, subject: SeriesObjects, series: Series
) -> HttpResponse:
    times = [format_timestamp(at) or "" for at in series.times_ms.tolist()]
    nothing: list[Number | str | None] = [None] * len(times)
    values: Values = {}
    low: Values = {}
    high: Values = {}
    unknown: dict[str, str] = {}
    possible = list_metric_names(subject.kind)
    reasons = _load_reasons_for_missing_values(broker) if person.can_see_whole_broker(broker.pk) else {}
    for name in spec.metrics:
        if name not in possible:
            values[name] = low[name] = high[name] = nothing
            unknown[name] = "This is a broker-wide value, and your access is limited to some vhosts."
            continue
        column = series.values[name]
        values[name] = _serialize_metric_values(column)
        low[name], high[name] = _serialize_metric_values(series.low[name]), _serialize_metric_values(series.high[name])
        if not len(column) or np.isnan(column).all():
            unknown[name] = (
                explain_missing_metric_value(subject.kind, name, reasons)
                or "No data for this metric in this time range."
            )
    return build_json_response(
        {
            "broker_id": broker.pk,
            "kind": query.kind,
            "vhost": next(iter(query.vhost), None),
            "name": next(iter(query.name), None),
            "from": format_timestamp(spec.start_ms),
            "to": format_timestamp(spec.end_ms),
            "step": spec.step_ms / 1000,
            "resolution": series.resolution_ms / 1000,
            "times": times,
            "values": values,
            "low": low,
            "high": high,
            "units": {name: get_metric_unit(query.kind, name) for name in spec.metrics},
            "unknown": unknown,
        }
    )


def _serialize_metric_values(column: NDArray[np.float64]) -> list[Number | str | None]:
    return [serialize_number_or_infinity(value) for value in column.tolist()]


def _load_reasons_for_missing_values(broker: Broker) -> dict[str, str]:
    stored = PollState.objects.filter(broker=broker).values_list("unknown", flat=True).first()
    return dict(stored or {})
