"""Each time on a page, in History and on the timeline is that of the event that it names."""

import csv
import io

import pytest

from brokers.alerts.models import Channel
from brokers.core.severity import Severity
from brokers.core.text.formats import format_time_of_day
from brokers.findings.models import Occurrence
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications
from brokers.teams.models import Team
from dashboard.accounts.models import Role
from tests.alerts.receivers import http_receiver, status
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.lifecycle.site import parse_ms
from tests.problems.notifications.scene import Scene, build_finding, make_chat
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


@pytest.fixture
def scene(clock):
    return Scene(clock)


@pytest.fixture
def api():
    return make_api_client(make_user("ada", Role.ADMINISTRATOR))


def open_page(path, **query):
    return Page.open(signed_in(make_user(None, Role.ADMINISTRATOR)), path, **query)


def begin(scene, seconds, **faults) -> int:
    """Return the time of the first poll with these faults."""
    scene.faults = {name.replace("_", "."): fault for name, fault in faults.items()}
    start_ms = scene.clock.now_ms + 30_000
    scene.run(seconds)
    return start_ms


def test_no_consumers_is_dated_from_when_the_consumer_left(scene, api):
    slow_ms, stopped_ms = begin(scene, 240, pay_a="slow"), begin(scene, 60, pay_a="stopped")
    [problem] = api.get("/problems?recommendation=false")["items"]
    assert [parse_ms(problem[name]) // 1000 for name in ("started_at", "symptom_started_at")] == [
        slow_ms // 1000,
        stopped_ms // 1000,
    ]
    text = open_page(problem["url"]).text
    assert f"Since {format_time_of_day(stopped_ms)}" in text
    assert f"First symptom at {format_time_of_day(slow_ms)}" in text
    begin(scene, 120)
    assert Occurrence.objects.values_list("title", "since_ms").get() == ("No consumers", stopped_ms)


def test_deletion_is_dated_from_the_deletion_and_not_from_the_rule(scene, api):
    make_rule("Long", measure="ready", above=10)
    begin(scene, 600, pay_a="slow")
    fields = {"severity": Severity.CRITICAL, "is_event": True, "is_loss": True, "since_ms": scene.clock.now_ms}
    scene.report(build_finding("deleted_with_messages", "Queue deleted", **fields))
    scene.run(30)
    [problem] = api.get("/problems?q=deleted")["items"][:1]
    assert f"At {format_time_of_day(fields['since_ms'])}" in open_page(problem["url"]).text


def test_new_owner_gets_the_whole_duration(scene):
    make_chat()
    make_chat("pay", fallback=False)
    make_rule("Long", measure="ready", above=10, notify=["chat"])
    begin(scene, 480, pay_a="stopped")
    Team.objects.create(name="Pay", queues=[{"name": "pay.*"}], notify=["pay"])
    scene.run(120)
    scene.faults = {}
    [resolved] = scene.run(300)["pay"]
    assert "resolved after 10 min" in resolved.text


def test_page_shows_when_a_notification_was_delivered(scene, api, settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    make_rule("Long", measure="ready", above=10)
    scene.faults = {"pay.a": "slow"}
    with http_receiver() as receiver:
        channel = make_webhook(url=receiver.url, fallback=True)
        for code, polls in ((503, 8), (204, 0)):
            receiver.answer = status(code)
            for _ in range(polls):
                scene.poll(30)
            scene.clock.advance(600 * (code == 204))
            send_due_notifications(channel.pk)
    [problem] = api.get("/problems?q=Long")["items"]
    assert f"Notified “on-call” at {format_time_of_day(scene.clock.now_ms)}." in open_page(problem["url"]).text


def test_page_says_that_a_webhook_gets_each_symptom(scene, api):
    make_webhook(fallback=True)
    make_rule("Long", measure="ready", above=10)
    begin(scene, 240, pay_a="slow")
    begin(scene, 240, pay_a="stopped")
    [problem] = api.get("/problems?recommendation=false")["items"]
    assert "Each alert and symptom goes to “on-call” separately" in open_page(problem["url"]).text
    Channel.objects.update(kind="apprise")
    assert "separately" not in open_page(problem["url"]).text


def test_history_has_a_time_range_and_an_export(scene, api):
    first_ms = begin(scene, 120, pay_a="stopped")
    ended_ms = begin(scene, 600)
    second_ms = begin(scene, 120, ship_a="stopped")
    begin(scene, 30, b="high")  # The tracker has yet to end the second one.

    def list_names(query):
        return [one["name"] for one in api.get(f"/problems?recommendation=false&{query}")["items"]]

    assert list_names("status=resolved") == ["ship.a", "pay.a"]
    assert list_names(f"from={second_ms // 1000}") == ["rabbit@b", "ship.a"]
    assert list_names(f"from={first_ms // 1000 + 60}&to={second_ms // 1000 - 60}") == ["pay.a"]
    assert api.status(f"/problems?from={second_ms // 1000}&to={first_ms // 1000}") == 422

    client = signed_in(make_user(None, Role.VIEWER))
    page = Page.open(client, "/history", to=second_ms - 60_000)
    assert ("pay.a" in page.text, "ship.a" in page.text) == (True, False)
    response = client.get(next(link for link in page.links.values() if "problems.csv" in link))
    [row] = csv.DictReader(io.StringIO(response.getvalue().decode("utf-8-sig")))
    shown = row["name"], row["title"], parse_ms(row["started_at"]), parse_ms(row["resolved_at"])
    assert shown == ("pay.a", "No consumers", first_ms, ended_ms)


def test_timeline_shows_detected_problems(scene, api):
    began_ms = begin(scene, 180, pay_a="losing")
    ended_ms = begin(scene, 900)
    events = {one["title"]: one for one in api.get("/timeline?type=problems")["items"]}
    loss = events["Full and losing messages"]
    assert began_ms - 30_000 <= parse_ms(loss["at"]) <= began_ms + 60_000
    assert (loss["detail"], parse_ms(loss["end"]) >= ended_ms - 1000) == ("pay.a", True)
    assert "Full and losing messages" in open_page("/timeline").text
