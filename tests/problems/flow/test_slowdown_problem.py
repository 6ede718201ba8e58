"""A slowdown's cause, and the changes before its onset, reach its page, its notification and the API."""

import pytest

from brokers.detection.analysis.slowdowns import read_recent_activity
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.links import get_problem_url
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.rights import Role
from dashboard.accounts.tokens import create_token
from dashboard.problems.queries.details import build_problem_details
from dashboard.reports.queries.report import build_report
from dashboard.reports.queries.selection import ReportSelection
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.cluster import Cluster
from tests.problems.support import list_problem_rows
from tests.support.builders import EVERYTHING, make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]

STEP_S = 15
CAUSE = (
    "Input is unchanged. Each consumer now takes 1.2 s per message instead of at most 500 ms. "
    "At this pace, 3 consumers would keep up."
)


class Shop(Cluster):
    """One queue that gets two messages a second. Like a real one, it is reported after falling behind for 90 s."""

    def __init__(self, clock) -> None:
        super().__init__(clock, ("pay.a",))
        self.handling_s, self._published, self._acked, self._behind_s = 0.02, 0, 0, 0

    def add_note(self, text: str) -> None:
        Annotation.objects.create(at_ms=self.clock.now_ms + 1000, text=text, kind="deploy", broker=self.broker)

    def build_objects(self, step: int):
        is_blocked = "a" in self.faults
        objects = super().build_objects(0 if is_blocked else 2 * step)
        self._acked = min(self._published, self._acked + step / self.handling_s)
        ready = self._published - self._acked
        self._behind_s = (self._behind_s + step) * (ready > 0 and not is_blocked)
        objects[Kind.QUEUE][0].figures.update(
            published=self._published,
            delivered=self._acked,
            acknowledged=self._acked,
            ready=ready,
            consumer_state=ConsumerState.FALLING_BEHIND if self._behind_s > 45 else ConsumerState.OK,
            tentative=self._behind_s < 90,
        )
        return objects


def slow_down(clock) -> tuple[Shop, list]:
    """Deploy a slow consumer, add a note 30 s later, and return the notifications."""
    make_webhook(fallback=True)
    shop = Shop(clock)
    shop.run(120, STEP_S)
    shop.add_note("worker v2")
    shop.handling_s = 1.2
    shop.run(30, STEP_S)
    shop.add_note("unrelated v7")
    return shop, shop.run(210, STEP_S)["on-call"]


def test_cause_reaches_the_notification_the_page_and_the_api(clock, client):
    shop, [message] = slow_down(clock)
    assert CAUSE in message.text
    assert message.advice.startswith("Check the consumers’ dependencies")
    user, fault = make_user("ada", Role.ADMINISTRATOR), ProblemIdentity(shop.broker.pk, "queue", "/", "pay.a", BACKLOG)
    page = Page.open(signed_in(user), get_problem_url(fault)).text
    assert CAUSE in page
    assert message.advice in page
    headers = {"Authorization": f"Bearer {create_token(user, 'script')[0]}"}
    problem = client.get(f"/api/v1/brokers/{shop.broker.pk}/problems/{fault.key}", headers=headers).json()
    assert problem["detail"].startswith(CAUSE)
    assert problem["advice"] == message.advice


@pytest.mark.parametrize("has_rule", [False, True], ids=["detected", "after an alert that fired later than the note"])
def test_note_after_the_onset_is_not_blamed(clock, has_rule):
    if has_rule:
        make_rule("Long", measure="ready", above=80)
    _, messages = slow_down(clock)
    assert "before: Deploy: worker v2" in messages[-1].text
    assert "unrelated v7" not in messages[-1].text
    [row] = list_problem_rows()
    details = build_problem_details(EVERYTHING, row, clock.now_ms)
    assert [event.title for event in details.before] == ["Deploy: worker v2"]
    assert [event.title for event in details.since] == ["Deploy: unrelated v7"]


def test_cause_outlasts_the_period_that_is_compared(clock):
    shop, _ = slow_down(clock)
    shop.run(900, 60)
    [row] = list_problem_rows()
    assert row.detail.startswith(CAUSE)


def test_report_counts_back_from_the_onset_of_a_resolved_problem(clock):
    make_rule("Long", measure="ready", above=80)
    shop, _ = slow_down(clock)
    shop.handling_s = 0.02
    shop.run(900, 60)
    [problem] = build_report(ReportSelection(EVERYTHING, 1, clock.now_ms), clock.now_ms).problems.worst
    assert (bool(problem.row.ended_ms), problem.change.title) == (True, "Deploy: worker v2")


def test_many_lagging_queues_take_turns(clock):
    shop, _ = slow_down(clock)
    snapshot = get_latest_snapshot(shop.broker.pk)
    onsets = dict.fromkeys(range(450), snapshot.at_ms - 60_000)
    recent, stale_counts = dict.fromkeys(onsets, "stale"), []
    for _ in range(3):
        recent = read_recent_activity(snapshot, onsets, recent, (0, 0))
        stale_counts.append([*recent.values()].count("stale"))
    assert (stale_counts, recent.keys()) == ([250, 50, 0], onsets.keys())


def test_alarm_is_no_recovery_and_no_change_of_input(clock):
    shop, _ = slow_down(clock)
    shop.faults["a"] = "alarm"
    titles = shop.run_for_titles(150, STEP_S)["on-call"]
    shop.faults.clear()
    for _ in range(16):
        titles += shop.run_for_titles(STEP_S, STEP_S).get("on-call", [])
        [row] = [one for one in list_problem_rows() if one.problem.fault.name == "pay.a"]
        assert row.detail.startswith(CAUSE)
    assert [title for title in titles if "behind" in title] == []
    report = build_report(ReportSelection(EVERYTHING, 1, clock.now_ms), clock.now_ms)
    assert [one.row.problem.fault.code for one in report.problems.worst] == ["memory", BACKLOG]
