"""The plan page for running, interrupted and finished plans."""

import pytest

from brokers.access.models import Plan, PlanState, PlanStep, StepOutcome
from brokers.core.clock import now_ms
from dashboard.access.queries.edits.plan import format_plan_title
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db


def test_page_shows_progress_and_offers_to_resume() -> None:
    now = now_ms()
    plan = Plan.objects.create(
        broker=make_broker("shop"),
        edits=[],
        preview={},
        state=PlanState.APPLYING,
        made_ms=now,
        applied_ms=now,
        applied_by="root",
        claimed_until_ms=now + 60_000,
    )
    for number, outcome in enumerate((StepOutcome.DONE, StepOutcome.FAILED, StepOutcome.NONE), 1):
        PlanStep.objects.create(
            plan=plan, number=number, kind="vhost", vhost=f"v{number}", after={}, outcome=outcome, detail="Too long."
        )
    browser = make_api_client(None).client
    browser.force_login(make_user("root", Role.ADMINISTRATOR))
    page = f"/brokers/{plan.broker_id}/access/plans/{plan.pk}"
    shown = read_html(browser.get(page))
    assert 'hx-trigger="every 2s"' in shown
    assert "1 of 3 changes applied" in shown
    assert "remaining change" not in shown

    Plan.objects.filter(pk=plan.pk).update(claimed_until_ms=now - 1)
    shown = read_html(browser.get(page))
    assert "hx-trigger" not in shown
    assert "Apply 2 remaining changes" in shown
    assert "Undo 1 change" in shown
    assert "Failed: Too long." in shown


def test_undo_title_mentions_the_original_plan() -> None:
    broker = make_broker("shop")
    plans: list[Plan] = []
    for before, after in (({"tags": []}, None), (None, {"tags": []}), ({"tags": []}, None)):
        plan = Plan.objects.create(broker=broker, edits=[], preview={}, made_ms=1, undo_of=plans[-1] if plans else None)
        PlanStep.objects.create(plan=plan, number=1, kind="user", user="billing", before=before, after=after)
        plans.append(plan)
    assert [format_plan_title(plan) for plan in plans] == [
        "Delete user billing",
        "Undo: delete user billing",
        "Redo: delete user billing",
    ]


def test_page_links_to_the_new_users_permissions() -> None:
    broker = make_broker("shop")
    plan = Plan.objects.create(
        broker=broker, edits=[], preview={}, made_ms=1, applied_ms=1, applied_by="root", state=PlanState.APPLIED
    )
    PlanStep.objects.create(
        plan=plan, number=1, kind="user", user="billing", after={"tags": []}, outcome=StepOutcome.DONE
    )
    browser = make_api_client(None).client
    browser.force_login(make_user("root", Role.ADMINISTRATOR))
    shown = read_html(browser.get(f"/brokers/{broker.pk}/access/plans/{plan.pk}"))
    assert "operation=set_permissions&amp;user=billing" in shown
