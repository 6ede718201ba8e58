"""What an on-call engineer gets. Requests go over HTTP to a receiver that handles keys as the services document it."""

from functools import partial

import pytest
from msgspec.structs import replace

from brokers.alerts.models import Channel, Notification, Recipient
from brokers.core.severity import Severity
from brokers.findings.silences.periods import create_silence
from brokers.notifications.channels.services import create_channel
from brokers.notifications.delivery import send_due_notifications
from brokers.registry.selection import NameSelection
from dashboard import schedule
from tests.alerts.receivers import Receiver, status
from tests.alerts.rows import make_rule
from tests.alerts.test_channel_formats import service  # noqa: F401 - a fixture
from tests.problems.notifications.scene import FAILING, LOSS, Scene
from tests.problems.system.conftest import warren  # noqa: F401 - a fixture
from tests.problems.system.support import record_run

pytestmark = pytest.mark.gate
REMINDER_S = 360


class Pager:
    """An event with an open incident's key is added to that incident. Any other key opens an incident, and pages."""

    def __init__(self, receiver: Receiver, scheme: str = "pagerduty") -> None:
        receiver.answer = status(202, b'{"requestId": "r1"}')
        self.receiver = receiver
        self.channel = create_channel("pager", "apprise", {"url": f"{scheme}://{'a' * 32}"}, fallback=True)
        self.open: set[str] = set()

    def receive(self) -> list[str]:
        """Deliver the due notifications, and return what each request did."""
        send_due_notifications(self.channel.pk)
        effects = []
        for request in self.receiver.requests:
            key = request.json.get("dedup_key") or request.json.get("alias") or request.path.split("/")[-2]
            if request.json.get("event_action") == "resolve" or "/close" in request.path:
                self.open.remove(key)
                effects.append("closed")
            else:
                effects.append("added" if key in self.open else "paged")
                self.open.add(key)
        self.receiver.requests.clear()
        return effects

    def watch(self, scene: Scene, seconds: int) -> list[str]:
        effects = []
        for _ in range(seconds // 60):
            scene.poll(60)
            effects += self.receive()
        return effects


@pytest.fixture(autouse=True)
def _remind_soon(settings) -> None:
    settings.WARREN_REMIND_HOURS = REMINDER_S / 3600


@pytest.fixture
def pager(db, service) -> Pager:  # noqa: F811
    return Pager(service)


@pytest.mark.parametrize("scheme", ["pagerduty", "opsgenie", "jira"])
def test_reminders_page_only_once_and_a_higher_severity_pages_again(scene, service, scheme):  # noqa: F811
    pager = Pager(service, scheme)
    scene.report(FAILING)
    assert pager.watch(scene, 240 + 2 * REMINDER_S) == ["paged", "added", "added"]
    scene.report(replace(FAILING, severity=Severity.CRITICAL))
    assert pager.watch(scene, 120 + REMINDER_S) == ["paged", "added"]
    scene.report()
    assert pager.watch(scene, 300) == ["closed", "closed"]
    assert not pager.open


@pytest.mark.parametrize("least", ["warning", "critical"])
def test_problem_that_is_critical_again_pages_again(scene, pager, settings, least):
    settings.WARREN_REMIND_HOURS = 4
    Channel.objects.update(least=least)
    for severity, effects in ((Severity.CRITICAL, ["paged"]), (Severity.WARNING, []), (Severity.CRITICAL, ["paged"])):
        scene.report(replace(FAILING, severity=severity))
        assert pager.watch(scene, 240) == effects
    scene.report()
    assert pager.watch(scene, 300) == ["closed", "closed"]


def test_escalation_to_the_same_pager_pages_again(scene, pager):
    make_rule(measure="ready", above=10, severity="critical", escalate_to=["pager"], escalate_after_ms=120_000)
    scene.values["ready"] = 20
    assert pager.watch(scene, 180 + REMINDER_S) == ["paged", "paged", "added"]
    scene.values.clear()
    assert pager.watch(scene, 300) == ["closed", "closed"]


def test_new_queue_pages_and_its_incident_closes_with_it(scene, pager):
    make_rule(measure="ready", above=10)
    scene.values["ready"] = 20
    assert pager.watch(scene, 180) == ["paged"]
    [first] = pager.open
    scene.faults["ship.a"] = "slow"
    assert pager.watch(scene, 180).count("paged") == 1
    assert set(pager.watch(scene, 2 * REMINDER_S)) == {"added"}
    del scene.faults["ship.a"]
    pager.watch(scene, 600)
    assert first in pager.open
    scene.values.clear()
    pager.watch(scene, 300)
    assert not pager.open


def test_reminder_reopens_an_incident_that_was_resolved_in_the_pager(scene, pager):
    scene.report(FAILING)
    assert pager.watch(scene, 240) == ["paged"]
    pager.open.clear()
    assert pager.watch(scene, REMINDER_S) == ["paged"]
    scene.report()
    assert pager.watch(scene, 180) == ["closed"]


def test_end_of_a_silence_reuses_the_incident(scene, pager, clock):
    scene.report(FAILING)
    assert pager.watch(scene, 240) == ["paged"]
    create_silence(reason="Deploy", ends_ms=clock.now_ms + 90_000, by_whom="ada", selection=NameSelection(("pay.a",)))
    assert pager.watch(scene, 180) == ["added"]


def test_loss_that_returns_pages_again(scene, pager):
    scene.report(LOSS)
    assert pager.watch(scene, 120) == ["paged"]
    Recipient.objects.update(hold="acknowledged")  # Only more loss removes an acknowledgment.
    assert pager.watch(scene, 60) == ["paged"]


def test_every_incident_of_a_recipient_is_closed(scene, pager):
    scene.report(FAILING)
    pager.watch(scene, 240)
    row = Recipient.objects.get()
    row.incidents += ["warren-reminder-1", "warren-reminder-2"]
    row.save()
    pager.open = set(row.incidents)
    assert pager.watch(scene, REMINDER_S) == ["added"]
    scene.report()
    assert pager.watch(scene, 180) == ["closed"] * 3


@pytest.mark.planted_fault
def test_reminders_of_a_system_problem_reuse_its_incident(warren, pager):  # noqa: F811
    fail = partial(record_run, schedule.NOTIFY.label)
    warren.run(3 + 2 * REMINDER_S // 60, fail)
    assert pager.receive() == ["paged", "added", "added"]
    warren.run(4, partial(fail, function=lambda: None))
    assert pager.receive() == ["closed"]
    assert not Notification.objects.exclude(outcome="sent").exists()
