"""Tests for note and alert markers on the Charts page."""

import html
import json
import re
from typing import Any

import pytest
from django.test import Client

from brokers.alerts.models import Alert, Rule
from brokers.registry.models import Broker
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.models import AuditEntry, Role
from tests.charts.conftest import signed_in
from tests.charts.test_explore_page import DAY_MS, build_chart_url, format_series, make_polled_broker, now
from tests.support.builders import make_user
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def parse_marks(content: str) -> list[dict[str, Any]]:
    found = re.search(r'<script id="chart-marks" type="application/json">(.*?)</script>', content, re.DOTALL)
    assert found
    marks: list[dict[str, Any]] = json.loads(found[1])
    return marks


def build_alert(broker: Broker, rule: Rule, at_ms: int, ended_ms: int | None) -> Alert:
    state = "ended" if ended_ms else "firing"
    about = {"broker": broker, "kind": "queue", "slot": 0, "vhost": "mine", "object": "orders"}
    return Alert(rule=rule, severity="warning", state=state, began_ms=at_ms, fired_ms=at_ms, ended_ms=ended_ms, **about)


def test_old_alerts_are_shown_even_if_many_newer_exist(viewer: Client) -> None:
    broker, then = make_polled_broker(), now() - 30 * DAY_MS
    rule = Rule.objects.create(name="Backlog", measure="ready", kind="queue", above=1, changed_ms=0)
    hours = [then + number * 3_600_000 for number in range(700)]
    Alert.objects.bulk_create(build_alert(broker, rule, at_ms, at_ms + 60_000) for at_ms in hours)
    Annotation.objects.bulk_create(Annotation(at_ms=at_ms, text="v1", kind="deploy", who="ci") for at_ms in hours)
    window = {"from": str(then - 600_000), "to": str(then + 600_000)}
    series = format_series("ready", "queue", broker, "mine", "orders")
    shown = parse_marks(read_html(viewer.get(build_chart_url("", series, **window))))
    assert {mark["summary"] for mark in shown if mark["at"] == then} == {"Backlog", "v1"}


def test_firing_alert_is_marked_as_ongoing(viewer: Client) -> None:
    broker = make_polled_broker()
    rule = Rule.objects.create(name="Backlog", measure="ready", kind="queue", above=1, changed_ms=0)
    build_alert(broker, rule, now() - 7_200_000, None).save()
    build_alert(broker, rule, now() - 9_000_000, now() - 8_000_000).save()
    series = format_series("ready", "queue", broker, "mine", "orders")
    shown = parse_marks(read_html(viewer.get(build_chart_url("", series, range="1h"))))
    assert [mark.get("lasts", False) for mark in shown] == [True, False]


def test_new_note_appears_on_all_charts() -> None:
    broker = make_polled_broker()
    client = signed_in(make_user("op", (Role.OPERATOR, broker, "mine")))
    series = format_series("ready", "queue", broker, "mine", "orders")
    fields = {"kind": "deploy", "text": "v1 <b>&", "at": "", "end": "", "scope": f"{broker.pk}:mine"}
    answer = client.post(build_chart_url("", series, range="5m"), fields)
    assert answer.status_code == 302
    assert answer.headers["Location"] == build_chart_url("", series, range="5m")
    shown = read_html(client.get(answer.headers["Location"]))
    assert "<b>&" not in shown
    assert [mark["summary"] for mark in parse_marks(shown)] == ["v1 <b>&"]
    for path in ("queue/points?vhost=mine&name=orders&", "points?"):
        markers = client.get(f"/brokers/{broker.pk}/{path}part=markers").json()["markers"]
        assert [(mark["label"], mark["summary"]) for mark in markers] == [("Deploy", "v1 <b>&")]
    [note] = Annotation.objects.all()
    assert (note.vhost, note.who, note.broker_id) == ("mine", "op", broker.pk)
    stranger = signed_in(make_user("x", (Role.VIEWER, broker, "theirs")))
    assert stranger.get(f"/brokers/{broker.pk}/points?part=markers").json()["markers"] == []
    assert stranger.post(f"/charts/notes/{note.pk}/remove").status_code == 404
    assert client.post(f"/charts/notes/{note.pk}/remove?range=5m").headers["Location"] == "/charts?range=5m"
    assert not Annotation.objects.exists()
    assert AuditEntry.objects.filter(action="annotation.remove", outcome="done").count() == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "status", "says"),
    [
        ({"text": " "}, 422, "Describe what happened."),
        ({"kind": "party"}, 422, "Choose one of: deploy, rollback, incident, note."),
        ({"at": "soon"}, 422, "Enter a time between"),
        ({"at": "2026-01-01T10:00", "end": "2026-01-01T09:00"}, 422, "The end must be after the start"),
        ({"scope": "all"}, 403, "This requires the operator role on all brokers"),
        ({"scope": "999"}, 404, "This broker doesn"),
        ({"scope": "nonsense"}, 404, "This broker doesn"),
    ],
)
def test_invalid_note_is_rejected_with_a_reason(change: dict[str, str], status: int, says: str) -> None:
    broker = make_polled_broker()
    client = signed_in(make_user("op", (Role.OPERATOR, broker)))
    fields = {"kind": "note", "text": "kept text", "at": "", "end": "", "scope": str(broker.pk), **change}
    answer = client.post(build_chart_url("", format_series("ready", "queue", broker, "mine", "orders")), fields)
    assert answer.status_code == status
    content = html.unescape(read_html(answer))
    assert says in content
    if status == 422 and "text" not in change:
        assert 'value="kept text"' in content
    assert not Annotation.objects.exists()


def test_note_can_span_a_daylight_saving_time_change() -> None:
    broker = make_polled_broker()
    client = signed_in(make_user("op", (Role.OPERATOR, broker)))
    client.cookies["tz"] = "Europe/Berlin"
    fields = {"kind": "incident", "text": "outage", "at": "2026-10-25T02:50", "end": "2026-10-25T02:10"}
    assert client.post("/charts", {**fields, "scope": str(broker.pk)}).status_code == 302
    [note] = Annotation.objects.all()
    assert note.end_ms == note.at_ms + 20 * 60_000
