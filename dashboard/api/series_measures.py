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
    """Which measures."""

    kind: Kind | None = Field(None, description="Only those of this kind.")


class MeasureItem(Schema):
    """A measure: its name is the same on pages, in charts, in this API and in `/metrics`."""

    name: str
    label: str = Field(description="As pages write it.")
    kinds: list[Kind]
    unit: str = Field(description="messages, messages/s, messages/min, count, count/s, bytes, ratio, s, …")
    form: Form = Field(description="Whether it is stored (gauge, counter, state), read from a counter, or derived.")
    says: str
    formula: str
    source: str = Field(description="Where its numbers come from.")


class By(StrEnum):
    """What of an object's values between two moments it is ranked by."""

    MEAN = "mean"
    MAX = "max"
    MIN = "min"
    LAST = "last"


class TopQuery(Schema):
    """What is ranked."""

    kind: Kind = Field(Kind.QUEUE, description="Any but broker.")
    measure: str = Field(description="One of `/measures`.")
    n: int = Field(20, ge=1, le=MOST_RANKED, description=f"How many, at most {MOST_RANKED}.")
    by: By = By.MEAN
    vhost: list[Text] = Field([], max_length=500, description="Only in these vhosts; none: in all that you see.")
    from_: str = Field(
        "", alias="from", description="RFC 3339 or Unix seconds; an hour before `to` where it is not given."
    )
    to: str = Field("", description="RFC 3339 or Unix seconds; now where it is not given.")


class RankedItem(Schema):
    """One of the highest."""

    vhost: str | None
    name: str
    value: Number | str = Field(description="`never` for a time that does not end.")
    gone: bool = Field(description="The object is not there any more.")


class TopAnswer(Schema):
    """The highest first; what is unknown is not among them."""

    broker_id: int
    kind: Kind
    measure: str
    unit: str
    by: By
    from_: Moment = Field(alias="from")
    to: Moment
    items: list[RankedItem]


@router.get("/measures", response=list[MeasureItem], summary="List measures")
def list_measures(request: HttpRequest, query: Query[MeasuresQuery]) -> list[dict[str, Any]]:
    """Everything that Warren measures, stored and derived, with formula, unit and where the numbers come from."""
    refuse_unknown(request, MeasuresQuery)
    measures: dict[tuple[str, str, str], tuple[Measure, list[Kind]]] = {}
    for kind in Kind:
        for measure in measures_of(kind):
            key = (measure.name, measure.formula, measure.says)
            measures.setdefault(key, (measure, []))[1].append(kind)
    return [_item(measure, kinds) for measure, kinds in measures.values() if query.kind is None or query.kind in kinds]


@router.get("/brokers/{id:broker_id}/top", response=TopAnswer, by_alias=True, summary="The highest by a measure")
def get_top(request: HttpRequest, broker_id: int, query: Query[TopQuery]) -> dict[str, Any]:
    """The objects of a kind with the highest mean, greatest, least or last value of a measure between two moments."""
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
        errors["kind"] = "A broker is one: rank its nodes, vhosts, exchanges or queues."
    elif "," in query.measure or measures_wrong(query.kind, query.measure) or not query.measure.strip():
        errors["measure"] = measures_wrong(query.kind, query.measure) or "Name one measure."
    if query.vhost and query.kind not in {Kind.EXCHANGE, Kind.QUEUE}:
        errors["vhost"] = f"A {query.kind} is in no vhost."
    if errors:
        raise ProblemError(422, errors=errors)
    return start_ms, end_ms


def _slots(person: Rights, broker: Broker, query: TopQuery) -> list[int] | None:
    """Return what may be ranked, None for everything of the kind."""
    if person.sees_whole(broker.pk) and not query.vhost:
        return None
    if query.kind is Kind.NODE and not person.sees_whole(broker.pk):
        raise Http404(f"{broker.name} has no such node, or none that you may see.")
    return subject_of(person, broker, query.kind, query.vhost, ()).slots
