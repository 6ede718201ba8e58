"""Retention of access history and plans."""

import pytest

from brokers.access import tasks
from brokers.access.models import AccessChange, AccessSeen, Plan, PlanState, PlanStep
from brokers.core.clock import now_ms
from brokers.registry.models import Broker
from dashboard.celery import app
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
DAY_MS = 86_400_000


def change(broker: Broker, at_ms: int, plan: Plan | None = None) -> AccessChange:
    return AccessChange.objects.create(broker=broker, kind="user", user="a", since_ms=0, at_ms=at_ms, plan=plan)


def test_cleanup_deletes_expired_changes_and_plans() -> None:
    now, broker = now_ms(), make_broker()
    AccessSeen.objects.create(broker=broker, first_ms=1, at_ms=now)
    plans = {}
    for name, days, applied, until_ms in (
        ("old", 401, True, 0),
        ("applied", 399, True, 0),
        ("at work", 401, True, now + 60_000),
        ("forgotten", 31, False, 0),
        ("new", 29, False, 0),
    ):
        made_ms = now - days * DAY_MS
        plans[name] = Plan.objects.create(
            broker=broker,
            edits=[],
            preview={},
            state=PlanState.APPLIED,
            made_ms=made_ms,
            applied_ms=made_ms if applied else None,
            claimed_until_ms=until_ms,
        )
        PlanStep.objects.create(plan=plans[name], number=1, kind="user", user="a")
    change(broker, now - 401 * DAY_MS)
    kept = change(broker, now - 399 * DAY_MS, plans["old"])
    assert tasks.tidy() == 3
    assert set(Plan.objects.all()) == {plans["applied"], plans["at work"], plans["new"]}
    assert PlanStep.objects.count() == 3
    assert [(row.pk, row.plan) for row in AccessChange.objects.all()] == [(kept.pk, None)]
    assert AccessSeen.objects.get().first_ms > 1
    assert tasks.tidy() == 0


def test_cleanup_limits_the_number_of_stored_changes_per_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "MOST_CHANGES", 3)
    now, busy, other = now_ms(), make_broker(), make_broker()
    for broker in (busy, other):
        AccessSeen.objects.create(broker=broker, first_ms=1, at_ms=now)
    rows = [change(busy, now - number) for number in range(5)]
    change(other, now - 9)
    tasks.tidy()
    assert list(AccessChange.objects.filter(broker=busy).order_by("-at_ms")) == rows[:3]
    assert AccessChange.objects.filter(broker=other).exists()
    assert AccessSeen.objects.get(broker=busy).first_ms == now - 2


def test_cleanup_is_in_the_beat_schedule() -> None:
    assert "brokers.access.tasks.tidy" in {entry["task"] for entry in app.conf.beat_schedule.values()}
