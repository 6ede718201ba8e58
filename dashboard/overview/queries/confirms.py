"""Defines Overview's publisher confirm chart."""

from __future__ import annotations

import glob
from collections.abc import Sequence

from brokers.metrics.series.metrics import Kind
from brokers.registry.selection import NameSelection
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl, TopRanking
from dashboard.charts.plots.figures import DASHED, DOTTED, Axis, ChartDefinition, Trace
from dashboard.charts.queries.series import ChartTarget
from dashboard.common.links.connections import build_publishers_url
from dashboard.common.metrics.facts import VisibleBrokerState

_RATES = ("publish_rate", "confirm_rate", "nack_rate", "return_rate", "drop_rate")
_NO_NACKS = "RabbitMQ doesn’t count nacks. The estimate requires current rates from the Prometheus plugin."
_NO_UNCONFIRMED = (
    "The total is only available for whole brokers with the Prometheus plugin. Publishers lists each client’s count."
)


def define_confirm_chart(all_facts: Sequence[VisibleBrokerState], broker_id: int | None, vhost: str) -> ChartDefinition:
    url, has_count = build_publishers_url(broker_id, vhost), "unconfirmed" in list_confirm_metrics(all_facts)
    traces = (
        Trace("publish_rate", "Published", "--s-publish"),
        Trace("confirm_rate", "Confirmed", "--s-confirm", DASHED),
        Trace("nack_rate", "Nacked (est.)", "--s-nacked", area="plain", why=_NO_NACKS, url=url),
        Trace("return_rate", "Returned", "--s-returned", area="plain", url=url),
        Trace("drop_rate", "Dropped", "--s-dropped", area="plain", url=url),
        Trace("unconfirmed", "Unconfirmed", "--s-unconfirmed", DOTTED, right=has_count, why=_NO_UNCONFIRMED, url=url),
    )
    right = Axis.STOCK if has_count else None
    return ChartDefinition(
        "confirms", "Publisher confirms", "messages/s", Axis.FLOW, traces, 1, right=right, right_floor=100
    )


def list_confirm_targets(all_facts: Sequence[VisibleBrokerState]) -> list[ChartTarget]:
    """Return what to sum for the chart. Unreachable brokers are left out, or every sum would be unknown."""
    metrics = list_confirm_metrics(all_facts)
    return [
        ChartTarget(facts.id, facts.kind, (0,) if facts.sees_all_vhosts else tuple(facts.vhost_slots.tolist()), metrics)
        for facts in [facts for facts in all_facts if facts.has_fresh_data] or all_facts
        if facts.sees_all_vhosts or len(facts.vhost_slots)
    ]


def build_confirm_chart_url(all_facts: Sequence[VisibleBrokerState], broker_id: int | None, vhost: str) -> ChartUrl:
    """Return the chart for the Charts page. It can't hold six sums, so several brokers or vhosts become lists."""
    metrics = list_confirm_metrics(all_facts)
    if len(all_facts) == 1 and ((facts := all_facts[0]).sees_all_vhosts or len(facts.vhosts) == 1):
        name = "" if facts.sees_all_vhosts else facts.vhosts[0].name
        return ChartUrl(tuple(ChartSeries(metric, facts.kind, facts.id, name) for metric in metrics))
    kind = Kind.BROKER if "unconfirmed" in metrics else Kind.VHOST
    ranked = ("confirm_rate", "nack_rate", "unroutable_rate")
    return ChartUrl(
        tops=tuple(
            TopRanking(3, one, "max", kind, broker_id, selection=NameSelection.from_fields(glob.escape(vhost)))
            for one in ranked
        )
    )


def list_confirm_metrics(all_facts: Sequence[VisibleBrokerState]) -> tuple[str, ...]:
    return (*_RATES, "unconfirmed") if all(facts.sees_all_vhosts for facts in all_facts) else _RATES
