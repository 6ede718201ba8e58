"""What a new broker already had is a question, unless it is an outage."""

import pytest

from brokers.core.severity import Severity
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.silences.models import Origin, Silence
from brokers.teams.models import Team
from dashboard.accounts.models import Grant, Role
from tests.support.builders import make_user
from tests.support.warren.detectors import store_findings
from tests.support.warren.notifying import store_occurrence
from tests.support.warren.pages import Page, signed_in


@pytest.fixture(autouse=True)
def _new_broker(shop):
    shop.add_to_warren_now()


@pytest.mark.gate
def test_standing_conditions_are_one_warning_until_they_get_worse(shop):
    shop.drop_rate = 20 / 60
    shop.ready = 1200
    shop.consumers = 0
    assert shop.wait(240) == []
    assert sorted(one["code"] for one in shop.list_questions()) == ["no_consumer", "unroutable"]
    assert shop.wait(60) == ["Warning"]
    assert "Messages were already being lost" in shop.sent[0].title
    shop.publish_rate = 1
    assert shop.wait(180) == ["Warning"]
    assert "Worse than when the broker was added" in shop.sent[0].text


@pytest.mark.slow
def test_the_answer_no_creates_a_problem_and_is_not_asked_again(shop):
    shop.max_length = shop.ready = 50
    shop.publish_rate = 5
    assert shop.wait(90) == []
    page = Page.open(shop.client, "/recommendations")
    assert "Silence…" in page.links
    page.press("Treat as a problem")
    assert shop.wait(120) == ["Critical"]
    assert shop.list_questions() == []


@pytest.mark.slow
def test_a_growing_queue_without_consumers_notifies(shop):
    shop.ready = 100_000
    shop.publish_rate = 0.2
    shop.consumers = 0
    assert shop.wait(240) == ["Warning"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", [{"drop_rate": 1}, {"consumers": 0, "ready": 2}, {"max_length": 50, "ready": 50, "publish_rate": 5}]
)
def test_a_fault_that_begins_after_two_minutes_is_new(shop, fault):
    shop.dropped = 7
    shop.wait(150)
    vars(shop).update(fault)
    assert len(shop.wait(240)) == 1
    assert not Silence.expectations.exists()


@pytest.mark.slow
def test_an_upgrade_keeps_an_open_problem(shop, clock):
    fault = ProblemIdentity(shop.broker.pk, "queue", "/", "work", "backlog")
    store_occurrence(fault, source="health", severity="warning", started_ms=clock.now_ms)
    shop.ready = 1200
    shop.consumers = 0
    shop.wait(60)
    assert [one["code"] for one in shop.list_problems()] == ["no_consumer"]


@pytest.mark.slow
def test_similar_questions_are_answered_together_at_their_own_levels(shop):
    shop.wait(30)
    common = {"code": "odd", "kind": "exchange", "vhost": "/", "title": "Odd", "may_be_intended": True}
    levels = range(10, 80, 10)
    findings = [Finding(name=f"x{level}", level=level, severity=Severity.WARNING, **common) for level in levels]
    store_findings(shop.broker, "timeouts", *findings)
    Page.open(shop.client, "/recommendations").follow("Silence…").press("Silence", similar="on")
    assert shop.list_questions() == []
    assert sorted(one["up_to"] for one in shop.api.get("/expectations")["items"]) == [2 * level for level in levels]


@pytest.mark.slow
def test_team_member_answers_only_the_teams_similar_questions(shop):
    shop.wait(30)
    user, team = make_user(), Team.objects.create(name="Payments", queues=[{"name": "pay.*"}])
    Grant.objects.create(user=user, role=Role.OPERATOR, team=team)
    common = {"code": "odd", "kind": "queue", "vhost": "/", "title": "Odd", "may_be_intended": True}
    findings = [Finding(name=name, severity=Severity.WARNING, **common) for name in ("pay.a", "pay.b", "ship")]
    store_findings(shop.broker, "timeouts", *findings)
    key = findings[0].get_identity(shop.broker.pk).key
    dialog = Page.open(signed_in(user), f"/brokers/{shop.broker.pk}/problems/{key}/expect")
    assert "Also silence 1 similar problem" in dialog.text
    dialog.press("Silence", similar="on")
    assert sorted(Silence.expectations.filter(origin=Origin.USER).values_list("name", flat=True)) == ["pay.a", "pay.b"]


@pytest.mark.slow
@pytest.mark.parametrize("code", ["expiring", "losing_messages"])
def test_a_cache_is_one_question_and_still_reports_growth(shop, code):
    shop.ready = 60
    shop.consumers = 0
    shop.wait(30)
    drops = Finding(
        code=code, kind="queue", vhost="/", name="work", severity=Severity.CRITICAL, title="Drops", may_be_intended=True
    )
    store_findings(shop.broker, "timeouts", drops)
    assert [one["code"] for one in shop.list_questions()] == [code]
    Page.open(shop.client, "/recommendations").follow("Silence…").press("Silence")
    assert shop.wait(150) == shop.list_questions() == []
    shop.ready = 5000
    assert shop.wait(120) == ["Warning"]


@pytest.mark.slow
def test_a_fault_that_follows_a_change_is_new_even_in_the_first_minute(shop):
    shop.wait(30)
    near = Finding(
        code="near", kind="broker", severity=Severity.WARNING, title="Near", may_be_intended=True, follows_change=True
    )
    store_findings(shop.broker, "timeouts", near)
    assert shop.wait(180) == ["Warning"]
