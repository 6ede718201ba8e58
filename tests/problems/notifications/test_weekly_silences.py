"""What a real webhook receiver gets during and after weekly hours."""

import datetime as dt

import pytest

from brokers.alerts.causes import is_message_loss
from brokers.alerts.tasks import tidy
from brokers.findings.faults import ProblemIdentity
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import BrokerSilences, get_active_silences
from brokers.findings.silences.weekly_hours import WEEKDAYS
from brokers.findings.system import SystemKind
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications
from dashboard.accounts.rights import Role
from dashboard.problems.system.self_check import check_faults
from tests.alerts.receivers import http_receiver
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.cluster import Cluster
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.notifying import queue_notifications
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate

NIGHT = {"days": ["sat"], "start_time": "22:00", "end_time": "06:00", "time_zone": "Europe/Berlin"}
SILENCE = {"reason": "Backup", "weekly": NIGHT}


class Site(Cluster):
    def __init__(self, clock, receiver) -> None:
        super().__init__(clock)
        self.receiver = receiver
        self.go_to("03-20 12:00")
        self.channel = make_webhook(url=receiver.url, fallback=True, problems=True)
        self.api = make_api_client(make_user("olga", Role.OPERATOR))

    def go_to(self, utc: str) -> None:
        self.clock.freeze(int(dt.datetime.fromisoformat(f"2027-{utc}Z").timestamp()) * 1000)

    def receive(self, minutes: int) -> list[str]:
        before = len(self.receiver.requests)
        for _ in range(minutes):
            self.poll(60)
            send_due_notifications(self.channel.pk)
        return [one.json["title"].partition(" (")[0] for one in self.receiver.requests[before:]]


@pytest.fixture
def site(db, clock, settings):
    settings.WARREN_REMIND_HOURS = 0
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    with http_receiver() as receiver:
        yield Site(clock, receiver)


@pytest.mark.parametrize(
    ("before_midnight", "before_end", "next_week"),
    [("03-27 22:57", "03-28 03:57", "04-04 03:57"), ("10-30 21:57", "10-31 04:57", "11-07 04:57")],
)
def test_open_problem_notifies_when_the_hours_end_after_clocks_change(site, before_midnight, before_end, next_week):
    assert site.api.status("/alerts/silences", "POST", SILENCE) == 201
    site.faults["pay.a"] = "stopped"
    site.go_to(before_midnight)
    assert site.receive(6) == []
    for time, title in ((before_end, "Warning: No consumers"), (next_week, "Still firing: No consumers")):
        site.go_to(time)
        assert site.receive(2) == []
        assert site.receive(1) == [title]
        assert site.receive(2) == []


def test_loss_is_hidden_only_by_a_weekly_silence_of_that_problem(site):
    site.go_to("03-20 22:00")
    site.api.call("POST", "/alerts/silences", SILENCE)
    make_rule("Drops", measure="losing_messages", above=0)
    make_rule("Long", measure="ready", above=10)
    site.faults = {"pay.a": "losing", "ship.a": "stopped"}
    assert sorted(site.receive(5)) == ["Critical: Full and losing messages", "Warning: Drops"]
    [loss] = site.problems.active
    assert site.api.status(f"/brokers/{site.broker.pk}/problems/{loss.fault.key}/silence", "POST", SILENCE) == 201
    assert not site.problems.active


@pytest.mark.parametrize(("code", "is_silenced"), [("failing", True), ("rejects_lost", False)])
def test_broad_weekly_silence_covers_failures_that_lose_nothing(site, code, is_silenced):
    site.api.call("POST", "/alerts/silences", SILENCE)
    fault = ProblemIdentity(site.broker.pk, "queue", "/", "import", code)
    silences = BrokerSilences(Silence.objects.all(), site.broker)
    assert bool(silences.find_silences_for_problem(fault, is_loss=is_message_loss(fault, None))) == is_silenced


def test_old_clients_see_one_period_and_can_end_the_silence(site):
    created = site.api.call("POST", "/alerts/silences", SILENCE).json()
    assert (created["starts_at"][:16], created["ends_at"][:16]) == ("2027-03-20T21:00", "2027-03-21T05:00")
    site.go_to("03-27 22:00")
    [listed] = site.api.get("/alerts/silences")["items"]
    assert (listed["weekly"], listed["ends_at"][:16]) == (NIGHT, "2027-03-28T04:00")
    assert site.api.status(f"/alerts/silences/{listed['id']}", "DELETE") == 204
    queue_notifications()
    assert site.api.get("/alerts/silences")["items"] == []


def test_silence_in_an_unknown_time_zone_is_reported_and_breaks_nothing(site):
    site.api.call("POST", "/alerts/silences", SILENCE)
    Silence.objects.update(weekly=NIGHT | {"time_zone": "Mars/Olympus"}, version=1)
    site.api.call("POST", "/alerts/silences", SILENCE | {"object": "ship.*"})
    site.go_to("03-27 22:00")
    client = signed_in(make_user("mara", Role.OPERATOR))
    assert Page.open(client, "/problems").status == 200
    assert len(site.api.get("/alerts/silences")["items"]) == 1
    site.faults = {"pay.a": "stopped", "ship.a": "stopped"}
    check_faults(SystemKind.SILENCE, site.clock.now_ms)
    broken = Silence.objects.earliest("pk")
    assert site.receive(5) == [f"Warning: Silence {broken.pk} can’t be applied", "Warning: No consumers"]
    assert "Not applied" in Page.open(client, "/silenced").text
    Page.open(client, f"/alerts/silences/{broken.pk}/delete").press("Delete silence")
    assert "Not applied" not in Page.open(client, "/silenced").text


def test_invalid_hours_are_rejected(site):
    always = {"days": ["mon", "tue", "wed", "thu", "fri", "sat", "sun"], "end_time": "22:00"}
    wrong = ({"days": []}, {"days": ["x"]}, {"start_time": "24:00"}, {"time_zone": "Berlin"}, always)
    for body in ({"weekly": None}, {"ends": "2027-04-01T00:00Z"}, *({"weekly": NIGHT | one} for one in wrong)):
        assert site.api.status("/alerts/silences", "POST", SILENCE | body) == 422, body
    assert not Silence.objects.exists()


def test_both_dialogs_create_weekly_silences_that_the_list_can_end(site):
    client = signed_in(make_user("mara", Role.OPERATOR))
    site.faults["pay.a"] = "stopped"
    site.poll(60)
    entered = NIGHT | {"period": "weekly", "reason": "Backup"}
    dialogs = [Page.open(client, "/problems").follow("Silence…"), Page.open(client, "/silenced").follow("New silence…")]
    for dialog in dialogs:
        for wrong, error in (
            ({"days": []}, "Select at least one day."),
            ({"start_time": ""}, "Enter a time such as 22:00."),
            ({"time_zone": "Berlin"}, "Select a time zone."),
            ({"days": WEEKDAYS, "end_time": "22:00"}, "These hours would never end."),
        ):
            refused = dialog.press("Silence", **entered | wrong)
            assert (refused.status, error in refused.text) == (422, True), wrong
        dialog.press("Silence", **entered)
    assert [one.weekly for one in Silence.objects.all()] == [NIGHT, NIGHT]
    site.go_to("03-27 22:00")
    for _ in range(2):
        listed = Page.open(client, "/silenced")
        assert "Silenced 2" in listed.text
        assert "Sat 22:00–06:00 (Europe/Berlin)" in listed.text
        listed.press("End now")
    assert get_active_silences(site.clock.now_ms) == []
    site.go_to("04-03 22:00")
    client = signed_in(make_user(None, Role.ADMINISTRATOR))
    for count in (2, 1):
        assert len(get_active_silences(site.clock.now_ms)) == count
        listed = Page.open(client, "/silenced")
        listed.follow(next(label for label in listed.links if label.startswith("Delete"))).press("Delete silence")
    assert get_active_silences(site.clock.now_ms + 7 * 86_400_000) == []


def test_cleanup_keeps_a_weekly_silence_from_an_old_backup(site, clock):
    site.api.call("POST", "/alerts/silences", SILENCE)
    site.api.call("POST", "/alerts/silences", {"reason": "Once", "ends": "2027-03-21T00:00Z"})
    clock.advance(1000 * 86_400)
    tidy()
    assert [one.reason for one in Silence.objects.all()] == ["Backup"]
