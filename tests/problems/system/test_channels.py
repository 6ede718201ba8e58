"""A channel that rejects messages is a system problem."""

import json

import pytest

from brokers.alerts.models import Channel
from brokers.core.clock import now_ms
from brokers.notifications.channels import services
from brokers.notifications.delivery import send_test
from brokers.teams.models import Team
from dashboard.problems.system.heartbeat import beat
from tests.alerts.receivers import status
from tests.alerts.rows import make_alerts, make_rule
from tests.problems.system.support import Installation, list_payloads, list_titles
from tests.support.builders import make_broker
from tests.support.warren.notifying import queue_notifications

pytestmark = pytest.mark.gate


def fire_alert(warren: Installation) -> None:
    make_alerts(make_rule("Lag", severity="critical", notify=["pager"]), make_broker("shop"), "q", fired_ms=now_ms())
    warren.run(1, queue_notifications)


def test_heartbeat_stops_while_the_only_channel_rejects_everything(warren: Installation) -> None:
    pager = warren.add_channel("pager", fallback=True)
    pager.answer = status(410)
    fire_alert(warren)
    assert not warren.run(2, minutes=3)
    assert list_titles() == ["Notification channel pager is failing"]
    pager.answer = status(204)
    send_test(Channel.objects.get())
    assert warren.run(2)
    assert not list_titles()


def test_fallback_gets_the_failure_and_its_resolution(warren: Installation) -> None:
    warren.add_channel("pager").answer = status(410)
    mail = warren.add_channel("mail", fallback=True, least="critical", problems=False)
    fire_alert(warren)
    assert warren.run(4, minutes=3)
    services.delete_channel(Channel.objects.get(name="pager"))
    warren.run(2)
    failure, resolution = list_payloads(mail)
    assert (failure["status"], failure["title"]) == ("channel", "Notification channel pager is failing")
    assert "Not delivered so far:\nCritical: Lag (q on shop)" in failure["text"]
    assert resolution["status"] == "channel"
    assert resolution["title"].startswith("Resolved: ")


def test_other_channels_are_the_last_resort_and_get_no_details(warren: Installation) -> None:
    warren.add_channel("pager", fallback=True).answer = status(410)
    team = warren.add_channel("team")
    threshold = warren.add_channel("threshold")
    Team(name="Billing", notify=["team"]).save()
    fire_alert(warren)
    assert warren.run(2, minutes=3)
    for receiver in (team, threshold):
        [payload] = list_payloads(receiver)
        assert "shop" not in json.dumps(payload)


def test_failed_test_is_no_problem(warren: Installation) -> None:
    warren.add_channel("pager").answer = status(410)
    assert not send_test(Channel.objects.get()).is_delivered
    assert warren.run(1, minutes=60)
    assert not list_titles()


def test_heartbeat_allows_time_to_report_a_failing_channel(warren: Installation) -> None:
    warren.add_channel("pager")
    warren.add_channel("mail", fallback=True)
    Channel.objects.filter(name="pager").update(failing_since_ms=now_ms())
    warren.is_delivering = False
    warren.clock.advance(301)
    assert beat()
    assert warren.run(2)
    assert not warren.run(1)
