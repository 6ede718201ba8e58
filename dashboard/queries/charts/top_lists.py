"""Top lists as a source of series: the objects with most of a measure over a window, of what a person may see."""

from __future__ import annotations

from collections.abc import Mapping

from brokers.measures.read import top
from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.charts.address import BYS, ChartedMeasure, Top
from dashboard.charts.charted_measures import measures_of
from dashboard.charts.window import RANGES, Window
from dashboard.formats import visible
from dashboard.queries.figures.facts import BrokerFacts


def sources_of(
    rights: Rights, facts: Mapping[int, BrokerFacts], top_list: Top, window: Window
) -> tuple[list[ChartedMeasure], str]:
    """Return the series of a top list, the highest first, or why there are none."""
    broker = facts.get(top_list.broker_id)
    if broker is None:
        return [], f"Broker {top_list.broker_id} does not exist, or you don’t have access to it."
    slots = _slots(rights, broker, top_list)
    # A broker's own slots are ranked without being named: a hundred thousand of them would be a long list.
    everything = broker.sees_all_vhosts and top_list.vhost is None
    if not everything and not slots:
        where = f" in vhost “{visible(top_list.vhost)}”" if top_list.vhost is not None else ""
        return [], f"{broker.name} has no {top_list.kind.value}s{where} that you have access to."
    ranked = top(
        broker.id,
        top_list.kind,
        top_list.measure,
        top_list.number,
        window.start_ms,
        window.end_ms,
        by=top_list.by,
        slots=None if everything else slots,
    )
    if not ranked:
        name = words(top_list, broker.name, window, sees_all_vhosts=broker.sees_all_vhosts)
        return [], f"{name}: no data for this time range."
    rows = BrokerObject.objects.filter(
        broker_id=broker.id, kind=top_list.kind.value, slot__in=[entry.slot for entry in ranked]
    )
    named = {slot: (vhost, name) for slot, vhost, name in rows.values_list("slot", "vhost", "name")}
    sources = []
    for entry in ranked:
        if entry.slot in named:
            vhost, name = named[entry.slot]
            if top_list.kind is Kind.VHOST:
                vhost, name = name, ""
            sources.append(ChartedMeasure(top_list.measure, top_list.kind, broker.id, vhost, name))
    return sources, ""


def words(top_list: Top, broker: str, window: Window, *, sees_all_vhosts: bool = True) -> str:
    """Say what a top list has: `Top 10 queues in shop on eu by Ready (average over 1 h)`."""
    kind = top_list.kind.value if top_list.number == 1 else f"{top_list.kind.value}s"
    of = f"in {visible(top_list.vhost)} on {broker}" if top_list.vhost is not None else f"on {broker}"
    if not sees_all_vhosts and top_list.vhost is None:
        kind = f"{kind} that you can see"
    word = measures_of(top_list.kind)[top_list.measure].word
    span = RANGES[window.range][0] if window.range else formats.duration((window.end_ms - window.start_ms) / 1000)
    return f"Top {top_list.number} {kind} {of} by {word} ({BYS[top_list.by]} over {span})"


def _slots(rights: Rights, broker: BrokerFacts, top_list: Top) -> list[int]:
    """Return the slots that a person may see, none where they see all of the broker and it is of the whole."""
    if top_list.kind is Kind.NODE or (broker.sees_all_vhosts and top_list.vhost is None):
        return []
    rows = BrokerObject.objects.filter(broker_id=broker.id, kind=top_list.kind.value)
    sees = rights.vhost_test(broker.id)
    if top_list.kind is Kind.VHOST:
        return [slot for slot, name in rows.values_list("slot", "name") if sees(name)]
    if top_list.vhost is not None:
        rows = rows.filter(vhost=top_list.vhost) if sees(top_list.vhost) else rows.none()
        return list(rows.values_list("slot", flat=True))
    return [slot for slot, vhost in rows.values_list("slot", "vhost") if sees(vhost)]
