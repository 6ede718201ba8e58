"""`/measures`: what can be asked for over time. `/brokers/{id}/top`: the objects that have most of one."""

from __future__ import annotations

from enum import StrEnum
from typing import Any

from django.http import Http404, HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from brokers import leases
from brokers.measures.read import top
from brokers.measures.registry import Form, Measure, measures_of
from brokers.registry.models import Broker, BrokerObject
from brokers.series.metrics import Kind
from dashboard.accounts.guards import broker_or_404
from dashboard.accounts.rights import Rights
from dashboard.api.auth import rights
from dashboard.api.measure_names import unit_of
from dashboard.api.problems import ProblemError
from dashboard.api.series_objects import subject_of
from dashboard.api.series_request import measures_wrong, span_of
from dashboard.api.shapes import Moment, Number, Text, figure_or_never, moment, refuse_unknown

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
    from_: str = Field("", alias="from", description="RFC 3339 or Unix seconds. Defaults to an hour before `to`.")
    to: str = Field("", description="RFC 3339 or Unix seconds. Defaults to now.")


class RankedItem(Schema):
    """A ranked object."""

    vhost: str | None
    name: str
    value: Number | str = Field(description="`never` for an infinite duration.")
    gone: bool = Field(description="True if the object no longer exists.")


class TopAnswer(Schema):
    """Objects with the highest value first. Objects with unknown values are omitted."""

    broker_id: int
    kind: Kind
    measure: str
    unit: str
    by: By
    from_: Moment = Field(alias="from")
    to: Moment
    items: list[RankedItem]


@router.get("/measures", response=list[MeasureItem], summary="List metrics")
def list_measures(request: HttpRequest, query: Query[MeasuresQuery]) -> list[dict[str, Any]]:
    """List all stored and derived metrics with their formula, unit and data source."""
    refuse_unknown(request, MeasuresQuery)
    measures: dict[tuple[str, str, str], tuple[Measure, list[Kind]]] = {}
    for kind in Kind:
        for measure in measures_of(kind):
            key = (measure.name, measure.formula, measure.says)
            measures.setdefault(key, (measure, []))[1].append(kind)
    return [_item(measure, kinds) for measure, kinds in measures.values() if query.kind is None or query.kind in kinds]


@router.get("/brokers/{id:broker_id}/top", response=TopAnswer, by_alias=True, summary="Rank objects by a metric")
def get_top(request: HttpRequest, broker_id: int, query: Query[TopQuery]) -> dict[str, Any]:
    """Return the objects with the highest mean, maximum, minimum or last value of a metric over a time range."""
    refuse_unknown(request, TopQuery)
    person = rights(request)
    broker = broker_or_404(person, broker_id)
    start_ms, end_ms = _checked_span(query)
    ranked = top(
        broker.pk,
        query.kind,
        query.measure,
        query.n,
        start_ms,
        end_ms,
        by=query.by.value,
        slots=_slots(person, broker, query),
    )
    rows = BrokerObject.objects.filter(broker=broker, kind=query.kind.value, slot__in=[rank.slot for rank in ranked])
    named = {row.slot: row for row in rows}
    inside = query.kind in {Kind.EXCHANGE, Kind.QUEUE}
    return {
        "broker_id": broker.pk,
        "kind": query.kind,
        "measure": query.measure,
        "unit": unit_of(query.kind, query.measure),
        "by": query.by,
        "from": moment(start_ms),
        "to": moment(end_ms),
        "items": [
            {
                "vhost": named[rank.slot].vhost if inside else None,
                "name": named[rank.slot].name,
                "value": figure_or_never(rank.value),
                "gone": named[rank.slot].gone_ms is not None,
            }
            for rank in ranked
            if rank.slot in named
        ],
    }


def _item(measure: Measure, kinds: list[Kind]) -> dict[str, Any]:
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


def _checked_span(query: TopQuery) -> tuple[int, int]:
    start_ms, end_ms, errors = span_of(query.from_, query.to, leases.now_ms())
    if query.kind is Kind.BROKER:
        errors["kind"] = "Brokers can't be ranked. Choose nodes, vhosts, exchanges or queues."
    elif "," in query.measure or measures_wrong(query.kind, query.measure) or not query.measure.strip():
        errors["measure"] = measures_wrong(query.kind, query.measure) or "Specify exactly one metric."
    if query.vhost and query.kind not in {Kind.EXCHANGE, Kind.QUEUE}:
        errors["vhost"] = f"A {query.kind} does not belong to a vhost."
    if errors:
        raise ProblemError(422, errors=errors)
    return start_ms, end_ms


def _slots(person: Rights, broker: Broker, query: TopQuery) -> list[int] | None:
    """Return what may be ranked, None for everything of the kind."""
    if person.sees_whole(broker.pk) and not query.vhost:
        return None
    if query.kind is Kind.NODE and not person.sees_whole(broker.pk):
        raise Http404(f"Node not found on {broker.name}, or you don't have access to it.")
    return subject_of(person, broker, query.kind, query.vhost, ()).slots
