"""For generated teams, rules, channels and silences, pages name exactly the channels that real receivers get."""

import datetime as dt
import re
from collections import defaultdict
from random import Random

import pytest

from brokers.alerts.models import Channel, Rule
from brokers.core.clock import HOUR_MS
from brokers.findings.silences.periods import create_silence
from brokers.findings.silences.weekly_hours import WeeklyHours
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications
from brokers.registry.selection import NameSelection
from brokers.teams.models import Team
from dashboard.accounts.rights import Role
from tests.alerts.receivers import Receiver, http_receiver
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.cluster import Cluster
from tests.support.builders import make_user
from tests.support.warren.pages import signed_in

QUEUES = ("pay1.a", "pay2.b", "ship.a", "other.b")
PATTERNS = ("*", "pay*", "ship*", "other*")
SEVERITIES = ("notice", "warning", "critical")
START = dt.datetime(2027, 3, 20, 23, 50, tzinfo=dt.UTC)
# The first covers the start, and the second doesn't.
HOURS = [WeeklyHours(days=[day], start_time="23:00", end_time="00:10", time_zone="UTC") for day in ("sat", "sun")]
SEEDS = [pytest.param(seed, marks=pytest.mark.gate if seed < 3 else pytest.mark.slow) for seed in range(20)]


def generate_routing(random: Random, receiver: Receiver) -> None:
    names = [f"hook{number}" for number in range(random.randint(1, 6))]

    def pick_channels() -> list[str]:
        return random.sample(names, random.randint(0, min(2, len(names))))

    for name in names:
        make_webhook(
            name,
            f"http://127.0.0.1:{receiver.port}/{name}",
            enabled=random.random() < 0.9,
            fallback=random.random() < 0.2,
            problems=random.random() < 0.8,
            least=random.choices(SEVERITIES, (3, 2, 1))[0],
        )
    escalation = {"escalate_after_ms": HOUR_MS}
    for name in random.sample(("pay", "pay1", "ship"), random.randint(0, 3)):
        queues = [{"name": f"{name}*"}]
        Team.objects.create(name=name, queues=queues, notify=pick_channels(), escalate_to=pick_channels(), **escalation)
    for number in range(random.randint(1, 4)):
        make_rule(
            f"Rule {number}",
            measure="ready",
            above=10 + number,
            object=random.choice(PATTERNS),
            severity=random.choice(SEVERITIES),
            notify=pick_channels(),
            notify_owners=random.random() < 0.6,
            escalate_to=pick_channels(),
            **escalation,
        )


def generate_silences(random: Random, now_ms: int) -> None:
    for _ in range(random.randint(0, 3)):
        period = {"weekly": random.choice(HOURS)} if random.random() < 0.6 else {"ends_ms": now_ms + HOUR_MS // 3}
        rule = random.choice([None, None, *Rule.objects.order_by("pk")])
        selection = NameSelection((random.choice(PATTERNS),))
        create_silence(reason="Test", by_whom="test", rule=rule, selection=selection, **period)


def read_rows(html: str) -> list[str]:
    return re.findall(r"<tr data-(?:key|row)=.*?</tr>", html, re.DOTALL)


def read_channels(row: str, *roles: str) -> set[str]:
    """Return the channels that a row shows in these roles, including those in a tooltip."""
    shown = re.findall(r'data-goes="(\w+)"(.*?)(?=data-goes=|</td>)', row, re.DOTALL)
    return {name for role, html in shown if role in roles for name in re.findall(r"hook\d", html)}


class Site(Cluster):
    def __init__(self, clock, receiver: Receiver) -> None:
        super().__init__(clock, QUEUES)
        clock.freeze(int(START.timestamp()) * 1000)
        self.receiver = receiver
        self.client = signed_in(make_user("mara", Role.ADMINISTRATOR))

    def deliver(self, minutes: int) -> dict[str, set[str]]:
        """Return the channels that have been notified so far, by queue and by rule or title."""
        for _ in range(minutes):
            self.poll(60)
            for channel in Channel.objects.all():
                send_due_notifications(channel.pk)
        received = defaultdict(set)
        for request in self.receiver.requests:
            for subject in (request.json["rule"], *(one["name"] for one in request.json["objects"])):
                received[subject].add(request.path.removeprefix("/"))
        return received

    def read_problems(self, *roles: str) -> dict[str, set[str]]:
        rows = read_rows(self.client.get("/problems").text + self.client.get("/problems?status=silenced").text)
        assert len(rows) == len(QUEUES)
        shown = {}
        for row in rows:
            [queue] = [name for name in QUEUES if f">{name}<" in row]
            shown[queue] = read_channels(row, *roles)
            assert ("Goes to nobody" in row) == (not read_channels(row, "first", "later"))
        return shown

    def read_rules(self, *roles: str) -> dict[str, set[str]]:
        rows = read_rows(self.client.get("/alerts/rules").text)
        return {found[0]: read_channels(row, *roles) for row in rows if (found := re.search(r"Rule \d", row))}

    def read_built_in_rule(self) -> set[str]:
        [row] = [row for row in read_rows(self.client.get("/alerts/rules").text) if "built-in.queues" in row]
        return read_channels(row, "first")


def assert_equal(shown: dict[str, set[str]], received: dict[str, set[str]]) -> None:
    assert shown == {subject: received[subject] for subject in shown}


@pytest.mark.parametrize("seed", SEEDS)
def test_pages_name_the_channels_that_receive(db, clock, settings, seed):
    settings.WARREN_REMIND_HOURS = 0
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    random = Random(seed)
    with http_receiver() as receiver:
        site = Site(clock, receiver)
        generate_routing(random, receiver)
        generate_silences(random, clock.now_ms)
        site.deliver(1)
        # The list of rules is a promise, so read it before anything fires.
        promised = site.read_rules("first")
        promised_with_escalation = site.read_rules("first", "escalation")
        built_in = site.read_built_in_rule()

        site.faults = dict.fromkeys(QUEUES, "stopped")
        received = site.deliver(5)
        assert_equal(site.read_problems("first"), received)
        after_silences = site.read_problems("first", "later")

        clock.advance(20 * 60)
        received = site.deliver(4)
        assert_equal(site.read_problems("first"), received)
        assert_equal(promised, received)
        # A channel that got a queue's problem from a rule doesn't get it again from detection.
        assert received["No consumers"] <= built_in <= received["No consumers"].union(*promised.values())
        assert all(channels <= received[queue] for queue, channels in after_silences.items())
        # An acknowledgment ends the escalation.
        acknowledged = random.sample(site.problems.active, random.randint(0, 2))
        for problem in acknowledged:
            site.client.post(f"/brokers/{site.broker.pk}/problems/{problem.fault.key}/acknowledge")
        with_escalation = site.read_problems("first", "escalation")

        clock.advance(3600)
        received = site.deliver(3)
        assert_equal(with_escalation, received)
        if not acknowledged:
            assert_equal(promised_with_escalation, received)


@pytest.mark.parametrize("seed", SEEDS)
def test_built_in_rule_names_the_channels_that_receive(db, clock, settings, seed):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    with http_receiver() as receiver:
        site = Site(clock, receiver)
        generate_routing(Random(seed), receiver)
        Rule.objects.all().delete()
        site.deliver(1)
        shown = site.read_built_in_rule()
        site.faults = dict.fromkeys(QUEUES, "stopped")
        assert site.deliver(5)["No consumers"] == shown


@pytest.mark.gate
def test_fix_opens_the_channel_whose_minimum_severity_is_the_cause(db, clock):
    channel = make_webhook("pager", least="critical")
    Team.objects.create(name="Pay", queues=[{"name": "pay*"}], notify=["pager"])
    make_rule("Long", measure="ready", above=10, object="pay*", notify=[], notify_owners=True)
    cluster = Cluster(clock, QUEUES)
    cluster.faults = {"pay1.a": "stopped"}
    for _ in range(4):
        cluster.poll(30)
    client = signed_in(make_user(None, Role.ADMINISTRATOR))
    for path, subject in (("/alerts/rules", "Long"), ("/problems", "pay1.a")):
        [row] = [row for row in read_rows(client.get(path, follow=True).text) if subject in row]
        assert f'<a href="/settings/notifications/{channel.pk}">Fix</a>' in row
