"""The replay and flow probe charts render their points and limits."""

import html
import json
import re
from typing import Any

from django.template import Context, Template

from brokers.clock import DAY_MS, HOUR_MS
from brokers.probe.models import ProbeRound
from dashboard.charts.standalone import StandaloneChart
from dashboard.queries.probe.page import _build_duration_chart
from dashboard.queries.replays.rate_chart import build_rate_chart


def render_config(chart: StandaloneChart | None) -> Any:
    markup = Template("{% load charts %}{% plot chart %}").render(Context({"chart": chart}))
    return json.loads(html.unescape(re.findall(r'<div id="chart-\w+" hidden>(.*?)</div>', markup)[0]))


def test_replay_chart_shows_the_rate_limit() -> None:
    config = render_config(build_rate_chart([4, 5, 3], 1000, 5000, 5))
    assert config["points"] == {"times": [1000, 3000, 5000], "values": {"sent": [4, 5, 3]}}
    assert config["threshold"] == {"value": 5, "text": "Limit 5/s"}


def test_failed_probes_leave_a_gap() -> None:
    rounds = [ProbeRound(at_ms=hour * HOUR_MS, took_ms=7, failed=step) for hour, step in enumerate(("", "connect", ""))]
    assert render_config(_build_duration_chart(rounds, DAY_MS))["points"]["values"]["median"] == [7, None, 7]
