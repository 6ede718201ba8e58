"""API endpoints that list the available metrics and rank objects by a metric."""

from enum import StrEnum
from typing import Any

from django.db.models import Q
from django.http import Http404, HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.alerts.rules.document_fields import Exclude, Include, WorkQueuesOnly
from brokers.core import clock
from brokers.core.clock import HOUR_MS
from brokers.metrics.definition import Form, MetricDefinition
from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.registry import list_metrics
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.selection import NameSelection
from brokers.registry.slots import build_deleted_filter, iter_objects
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Rights
from dashboard.charts.api.series_objects import resolve_series_objects
from dashboard.charts.api.series_request import describe_invalid_metric_names, parse_time_range
from dashboard.common.api.metric_names import get_metric_unit
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Number, Text, format_timestamp, serialize_number_or_infinity

router = Router(tags=["series"])
MOST_RANKED = 500


class MeasuresQuery(Schema):
    """Filters for metrics."""

    kind: Kind | None = Field(None, description="Only metrics for this kind of object.")


class MeasureItem(Schema):
    """A metric. It has the same name in the UI, in this API and in `/metrics`."""

    name: str
    label: str = Field(description="The label in the UI.")
    kinds: list[Kind]
    unit: str = Field(description="messages, messages/s, messages/min, count, count/s, bytes, ratio, s, …")
    form: Form = Field(
        description="Whether the metric is stored (gauge, counter, state), computed from a counter, or derived."
    )
    says: str
    formula: str
    source: str = Field(description="The data source.")


class By(StrEnum):
    """The aggregation used to rank objects over the time range."""

    MEAN = "mean"
    MAX = "max"
    MIN = "min"
    LAST = "last"


class TopQuery(Schema):
    """Ranking parameters."""

    kind: Kind = Field(Kind.QUEUE, description="Any kind except broker.")
    measure: str = Field(description="A metric name from `/measures`.")
    n: int = Field(20, ge=1, le=MOST_RANKED, description=f"The number of results, at most {MOST_RANKED}.")
    by: By = By.MEAN
    vhost: list[Text] = Field(
        [], max_length=500, description="Only objects in these vhosts. Defaults to all vhosts that you can see."
    )
    include: Include = []
    exclude: Exclude = []
    work_queues_only: WorkQueuesOnly = False
    from_: str = Field("", alias="from", description="RFC 3339 or Unix seconds. Defaults to an hour before `to`.")
    to: str = Field("", description="RFC 3339 or Unix seconds. Defaults to now.")


class RankedItem(Schema):
    """A ranked object."""

    vhost: str | None
    name: str
    value: Number | str = Field(description="`never` for an infinite duration.")
    gone: bool = Field(description="True if the object no longer exists.")


class TopAnswer(Schema):
    """A ranking of objects by a metric, highest first. Objects without a known value are omitted."""

    broker_id: int
    kind: Kind
    measure: str
    unit: str
    by: By
    from_: Moment = Field(alias="from")
    to: Moment
    items: list[RankedItem]


@router.get("/measures", operation_id="list_measures", response=list[MeasureItem], summary="List metrics")
def list_measures(request: HttpRequest, query: Query[MeasuresQuery]) -> list[dict[str, Any]]:  # noqa: ARG001
    """List all stored and derived metrics with their formula, unit and data source."""
    measures: dict[tuple[str, str, str], tuple[MetricDefinition, list[Kind]]] = {}
    for kind in Kind:
        for measure in list_metrics(kind):
            key = (measure.name, measure.formula, measure.says)
            measures.setdefault(key, (measure, []))[1].append(kind)
    return [
        _serialize_metric(measure, kinds)
        for measure, kinds in measures.values()
        if query.kind is None or query.kind in kinds
    ]


@router.get(
    "/brokers/{id:broker_id}/top",
    operation_id="get_top",
    response=TopAnswer,
    by_alias=True,
    summary="Rank objects by a metric",
)
def list_top_objects_by_metric(request: HttpRequest, broker_id: int, query: Query[TopQuery]) -> dict[str, Any]:
    """Return the objects with the highest mean, maximum, minimum or last value of a metric over a time range."""
    person = get_api_rights(request)
    broker = get_broker_or_404(person, broker_id)
    start_ms, end_ms = _validate_ranking_query(query)
    ranked = rank_objects_by_metric(
        broker.pk,
        query.kind,
        query.measure,
        query.n,
        start_ms,
        end_ms,
        by=query.by.value,
        slots=_list_object_ids_to_rank(person, broker, query, start_ms),
    )
    rows = BrokerObject.objects.filter(broker=broker, kind=query.kind.value, slot__in=[rank.slot for rank in ranked])
    named = {row.slot: row for row in rows}
    inside = query.kind in {Kind.EXCHANGE, Kind.QUEUE}
    return {
        "broker_id": broker.pk,
        "kind": query.kind,
        "measure": query.measure,
        "unit": get_metric_unit(query.kind, query.measure),
        "by": query.by,
        "from": format_timestamp(start_ms),
        "to": format_timestamp(end_ms),
        "items": [
            {
                "vhost": named[rank.slot].vhost if inside else None,
                "name": named[rank.slot].name,
                "value": serialize_number_or_infinity(rank.value),
                "gone": named[rank.slot].gone_ms is not None,
            }
            for rank in ranked
            if rank.slot in named
        ],
    }


def _serialize_metric(measure: MetricDefinition, kinds: list[Kind]) -> dict[str, Any]:
    return {
        "name": measure.name,
        "label": measure.label,
        "kinds": kinds,
        "unit": measure.unit,
        "form": measure.form,
        "says": measure.says,
        "formula": measure.formula,
        "source": measure.source,
    }


def _validate_ranking_query(query: TopQuery) -> tuple[int, int]:
    """Validate a ranking query and return its time range in milliseconds. Raises ProblemError (422)."""
    start_ms, end_ms, errors = parse_time_range(query.from_, query.to, clock.now_ms())
    if query.kind is Kind.BROKER:
        errors["kind"] = "Brokers can't be ranked. Choose nodes, vhosts, exchanges or queues."
    elif "," in query.measure or describe_invalid_metric_names(query.kind, query.measure) or not query.measure.strip():
        errors["measure"] = describe_invalid_metric_names(query.kind, query.measure) or "Specify exactly one metric."
    if query.vhost and query.kind not in {Kind.EXCHANGE, Kind.QUEUE}:
        errors["vhost"] = f"A {query.kind} does not belong to a vhost."
    if errors:
        raise ProblemError(422, errors=errors)
    return start_ms, end_ms


def _list_object_ids_to_rank(person: Rights, broker: Broker, query: TopQuery, start_ms: int) -> list[int] | None:
    """Return the time series IDs of the objects to rank, or None to rank all objects."""
    work_queues_only = query.work_queues_only and query.kind is Kind.QUEUE
    selection = NameSelection.from_fields("", query.include, query.exclude, work_queues_only)
    if person.can_see_whole_broker(broker.pk) and not query.vhost and selection.is_everything:
        return None
    if query.kind is Kind.NODE and not person.can_see_whole_broker(broker.pk):
        raise Http404(f"Node not found on {broker.name}, or you don't have access to it.")
    # The first rollup sample can begin up to an hour before the range.
    since_ms = start_ms - HOUR_MS
    visible = resolve_series_objects(person, broker, query.kind, query.vhost, (), since_ms).series_ids
    if selection.is_everything:
        return visible
    objects = iter_objects(broker.pk, query.kind, Q(gone_ms=None) | build_deleted_filter(since_ms, clock.now_ms()))
    selected = {one.slot for one in objects if selection.matches(one)}
    return [slot for slot in visible if slot in selected]
