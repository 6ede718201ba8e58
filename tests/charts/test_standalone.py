"""The replay and flow probe charts render their points and limits."""

import html
import json
import re
from typing import Any

import pytest
from django.template import Context, Template
from django.urls import reverse

from brokers.cluster.probe.models import ProbeRound
from brokers.core.clock import DAY_MS, HOUR_MS, now_ms
from dashboard.accounts.models import Role
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.cluster.queries.probe.page import _build_duration_chart
from dashboard.messages.queries.replays.rate_chart import build_rate_chart
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import signed_in


def render_config(chart: StandaloneChart | None) -> Any:
    markup = Template("{% load charts %}{% plot chart %}").render(Context({"chart": chart}))
    return json.loads(html.unescape(re.findall(r'<div id="chart-\w+" hidden>(.*?)</div>', markup)[0]))


def test_replay_chart_shows_the_rate_limit() -> None:
    config = render_config(build_rate_chart([4, 5, 3], 1000, 5000, 5))
    assert config["points"] == {"times": [1000, 3000, 5000], "values": {"sent": [4, 5, 3]}}
    assert config["figure"]["thresholds"] == [{"value": 5, "text": "Limit 5/s", "tone": ""}]


def test_failed_probes_leave_a_gap() -> None:
    rounds = [ProbeRound(at_ms=hour * HOUR_MS, took_ms=7, failed=step) for hour, step in enumerate(("", "connect", ""))]
    assert render_config(_build_duration_chart(rounds, DAY_MS, ""))["points"]["values"]["median"] == [7, None, 7]


@pytest.mark.django_db
def test_probe_chart_can_be_added_to_a_dashboard() -> None:
    broker, client = make_broker("eu"), signed_in(make_user(None, Role.VIEWER))
    for hours in (2, 1):
        ProbeRound.objects.create(broker=broker, at_ms=now_ms() - hours * HOUR_MS, vhost="/", took_ms=7)
    page = client.get(reverse("pages:flow_probe", args=[broker.pk])).text
    [url] = re.findall(r'href="(/dashboards/add-panel\?s=probe_time[^"]+)', page)
    assert client.post(html.unescape(url), {"name": "Probe"}).status_code == 302
