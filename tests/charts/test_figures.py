"""Tests that chart definitions use only stored metrics and existing styles."""

import re
from pathlib import Path

from brokers.metrics.series.metrics import RATES, Kind, list_readable_metric_names
from dashboard.charts.plots.figures import (
    Axis,
    ChartDefinition,
    get_broker_chart_definitions,
    get_queue_chart_definitions,
    list_metrics_in_charts,
)
from dashboard.charts.plots.plotly_styles import get_style_ids
from tests.support.cases import all_cases

ROOT = Path(__file__).resolve().parents[2]
ALL = [
    *((Kind.QUEUE, figure) for figure in get_queue_chart_definitions()),
    *((kind, figure) for kind in (Kind.BROKER, Kind.VHOST) for figure in get_broker_chart_definitions(kind)),
]
IDS = [f"{kind}-{figure.key}" for kind, figure in ALL]


@all_cases(("kind", "figure"), ALL, ids=IDS)
def test_charts_use_only_stored_metrics(kind: Kind, figure: ChartDefinition) -> None:
    assert figure.traces
    assert set(figure.metrics) <= set(list_readable_metric_names(kind))


@all_cases(("kind", "figure"), ALL, ids=IDS)
def test_gauges_and_rates_never_share_an_axis(kind: Kind, figure: ChartDefinition) -> None:
    assert {metric in RATES for metric in figure.metrics} == {figure.axis is Axis.FLOW}


@all_cases(("kind", "figure"), ALL, ids=IDS)
def test_line_colors_refer_to_existing_css_variables(kind: Kind, figure: ChartDefinition) -> None:
    tokens = (ROOT / "static/css/tokens.css").read_text()
    for trace in figure.traces:
        assert re.search(rf"{trace.token}:\s+(light-dark|var)", tokens)


@all_cases(("kind", "figure"), ALL, ids=IDS)
def test_traces_have_distinct_styles_and_names(kind: Kind, figure: ChartDefinition) -> None:
    looks = {(trace.token, trace.dash, trace.area) for trace in figure.traces}
    assert len(looks) == len(figure.traces) == len({trace.name for trace in figure.traces})


def test_vhost_charts_omit_connection_metrics() -> None:
    limited = list_metrics_in_charts(get_broker_chart_definitions(Kind.VHOST))
    assert "confirm_rate" in limited
    assert not [metric for metric in limited if metric.startswith(("connection", "channel"))]
    assert "confirm_rate" in list_metrics_in_charts(get_broker_chart_definitions(Kind.BROKER))


def test_plotly_style_ids_are_found() -> None:
    first, *digests = get_style_ids()
    assert first == "plotly.js-style-global"
    assert digests
    assert all(re.fullmatch("[0-9a-f]{64}", one) for one in digests)
