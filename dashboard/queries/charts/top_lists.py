"""Finds the objects with the highest values of a metric, for top-N charts."""

from __future__ import annotations

from collections.abc import Mapping

from brokers.metrics.read import rank_objects_by_metric
from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.charts.chart_metrics import get_chartable_metrics
from dashboard.charts.chart_url import BYS, ChartSeries, TopRanking
from dashboard.charts.window import Window, get_range
from dashboard.formats import format_display_name
from dashboard.queries.metrics.facts import VisibleBrokerState


def find_top_n_series(
    rights: Rights, facts: Mapping[int, VisibleBrokerState], top_list: TopRanking, window: Window
) -> tuple[list[ChartSeries], str]:
    """Return the series for a top-N chart, highest first, and an error message.

    The error message is empty unless no objects could be ranked.
    """
    broker = facts.get(top_list.broker_id)
    if broker is None:
        return [], f"Broker {top_list.broker_id} does not exist, or you don’t have access to it."
    slots = _list_visible_object_ids(rights, broker, top_list)
    # To rank a whole broker, pass no slots, because there could be 100,000 of them.
    everything = broker.sees_all_vhosts and top_list.vhost is None
    if not everything and not slots:
        where = f" in vhost “{format_display_name(top_list.vhost)}”" if top_list.vhost is not None else ""
        return [], f"{broker.name} has no {top_list.kind.value}s{where} that you have access to."
    ranked = rank_objects_by_metric(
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
        name = format_top_n_title(top_list, broker.name, window, sees_all_vhosts=broker.sees_all_vhosts)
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
            sources.append(ChartSeries(top_list.measure, top_list.kind, broker.id, vhost, name))
    return sources, ""


def format_top_n_title(top_list: TopRanking, broker: str, window: Window, *, sees_all_vhosts: bool = True) -> str:
    """Return a title such as `Top 10 queues in shop on eu by Ready (average over 1 h)`."""
    kind = top_list.kind.value if top_list.number == 1 else f"{top_list.kind.value}s"
    of = f"in {format_display_name(top_list.vhost)} on {broker}" if top_list.vhost is not None else f"on {broker}"
    if not sees_all_vhosts and top_list.vhost is None:
        kind = f"{kind} that you can see"
    word = get_chartable_metrics(top_list.kind)[top_list.measure].word
    span = (
        get_range(window.range)[0]
        if window.range
        else formats.format_duration((window.end_ms - window.start_ms) / 1000)
    )
    return f"Top {top_list.number} {kind} {of} by {word} ({BYS[top_list.by]} over {span})"


def _list_visible_object_ids(rights: Rights, broker: VisibleBrokerState, top_list: TopRanking) -> list[int]:
    """Return the IDs of the objects that a top-N chart may rank for this user.

    In two cases, the IDs aren't needed and an empty list is returned:

    - The chart ranks a whole broker, and the user can see all of it.
    - The chart ranks nodes. A user can see either all nodes or none.
    """
    if top_list.kind is Kind.NODE or (broker.sees_all_vhosts and top_list.vhost is None):
        return []
    rows = BrokerObject.objects.filter(broker_id=broker.id, kind=top_list.kind.value)
    sees = rights.build_vhost_predicate_for_role(broker.id)
    if top_list.kind is Kind.VHOST:
        return [slot for slot, name in rows.values_list("slot", "name") if sees(name)]
    if top_list.vhost is not None:
        rows = rows.filter(vhost=top_list.vhost) if sees(top_list.vhost) else rows.none()
        return list(rows.values_list("slot", flat=True))
    return [slot for slot, vhost in rows.values_list("slot", "vhost") if sees(vhost)]
