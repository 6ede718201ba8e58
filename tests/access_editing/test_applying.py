"""Plans at work beside other people: what they change is left alone, and told as theirs."""

from __future__ import annotations

from typing import Any

import pytest
from django.test import Client

from brokers import leases
from brokers.access import history
from brokers.access.models import AccessChange, Plan, PlanState, PlanStep
from brokers.access.plans import plan_runner
from brokers.access.plans.calls import carry_out
from brokers.access.plans.edits import edits_of
from brokers.access.plans.goal import goal_of
from brokers.access.plans.plan_runner import PlanError, StaleError
from brokers.access.plans.rollback import undo
from brokers.access.plans.steps import steps
from brokers.access.records import Key, RecordKind, Records
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.rabbitmq.permissions.model import Definitions, access_of
from dashboard.accounts.models import Role
from tests.access_editing.conftest import Place, apply, told
from tests.support.builders import make_broker, make_user
from tests.support.played_cluster import played

ROW = {"configure": "", "write": "", "read": "^new$"}


def test_it_leaves_alone_what_others_change_meanwhile(any_place: Place) -> None:
    place = any_place
    user, vhosts = place.user("billing"), [place.vhost("a"), place.vhost("b")]
    plan = place.plan({"operation": "set_permissions", "user": user, "vhost": vhosts, **ROW})

    def check(done: int) -> None:
        if done == 1:
            place.permit(user, vhosts[1], read="^theirs$")

    lease = plan_runner.claim(plan, "tester")
    plan_runner.finish(plan, lease, plan_runner.run(plan, lease, lambda *_: None, check=check).problem)
    assert plan.state == PlanState.STOPPED, told(plan)
    assert place.row(user, vhosts[0]) == ROW
    assert place.row(user, vhosts[1]) == {**ROW, "read": "^theirs$"}


def test_the_first_edit_is_in_the_history(any_place: Place) -> None:
    user = any_place.user("billing")
    any_place.apply({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    assert AccessChange.objects.get(user=user).by_whom == "tester"


def test_a_new_password_is_told_once(any_place: Place) -> None:
    plan, _ = any_place.apply({"operation": "change_password", "user": any_place.user("billing")})
    plan_runner.finish(plan, plan_runner.take_over(plan))
    assert AccessChange.objects.filter(plan=plan).count() == 1


def test_a_plan_that_stopped_deletes_no_vhost_that_is_in_use_by_now(any_place: Place) -> None:
    place = any_place
    vhosts = [place.vhost("a"), place.vhost("b")]
    plan = place.plan({"operation": "delete_vhost", "vhost": vhosts})

    def check(done: int) -> None:
        if done == 1:
            raise PlanError("The broker went away.")

    lease = plan_runner.claim(plan, "tester")
    plan_runner.finish(plan, lease, plan_runner.run(plan, lease, lambda *_: None, check=check).problem)
    assert plan.state == PlanState.STOPPED, told(plan)
    (left,) = [name for name in vhosts if place.is_there(name)]
    place.real.api("PUT", f"queues/{left}/payments", {"durable": True})
    with pytest.raises(StaleError, match="The queues or exchanges in vhost"):
        plan_runner.claim(plan, "tester")
    place.real.api("DELETE", f"queues/{left}/payments")
    apply(plan, "another")
    assert plan.state == PlanState.APPLIED, told(plan)
    assert not place.is_there(left)
    assert list(plan.steps.filter(kind=RecordKind.VHOST).order_by("at_ms").values_list("by_whom", flat=True)) == [
        "tester",
        "another",
    ]


def test_a_plan_that_stopped_takes_no_permissions_that_were_given_since(any_place: Place) -> None:
    place = any_place
    gone, stays = (place.user("old"), place.vhost("old")), (place.user("new"), place.vhost("new"))
    place.permit(*gone, read="^a$")
    edits = ({"operation": "delete_user", "user": gone[0]}, {"operation": "delete_vhost", "vhost": gone[1]})
    plan = place.plan(*edits)

    def check(_: int) -> None:
        raise PlanError("The broker went away.")

    lease = plan_runner.claim(plan, "tester")
    plan_runner.finish(plan, lease, plan_runner.run(plan, lease, lambda *_: None, check=check).problem)
    for user, vhost, says in ((gone[0], stays[1], "User"), (stays[0], gone[1], "Vhost")):
        place.permit(user, vhost, read="^payments$")
        with pytest.raises(StaleError, match=f"permissions or limits of {says.lower()} .old-.* have changed"):
            plan_runner.claim(plan, "tester")
        place.real.api("DELETE", f"permissions/{vhost}/{user}")
    apply(plan)
    assert plan.state == PlanState.APPLIED, told(plan)


@pytest.mark.parametrize(("kind", "arrives"), [(ErrorKind.REFUSED, False), (ErrorKind.TOO_SLOW, True)])
def test_going_on_gives_no_password_to_a_user_that_somebody_else_added(
    any_place: Place, monkeypatch: pytest.MonkeyPatch, kind: ErrorKind, arrives: bool
) -> None:
    place = any_place
    user = place.name("billing")
    plan = place.plan({"operation": "add_user", "user": user, "tags": ["management"]})

    def cut_off(*call: Any) -> None:
        if arrives:
            carry_out(*call)
        raise UnreachableError(kind, "The broker is away.", "")

    with monkeypatch.context() as patch:
        patch.setattr(plan_runner, "carry_out", cut_off)
        apply(plan)
    if arrives:
        _, passwords = apply(plan)
        assert place.whoami(user, passwords[user]) == 200
        return
    place.user("billing", "theirs", "management")
    with pytest.raises(PlanError, match="changed nothing"):
        undo(plan, "tester")
    for _ in range(2):
        assert apply(plan) == (plan, {})
        assert plan.state == PlanState.STOPPED, told(plan)
        assert place.whoami(user, "theirs") == 200


def test_a_new_password_is_in_the_history_though_the_plan_never_ended(any_place: Place) -> None:
    user = any_place.user("billing")
    plan = any_place.plan({"operation": "change_password", "user": user})
    plan_runner.run(plan, plan_runner.claim(plan, "tester"), lambda *_: None)
    row = AccessChange.objects.get(user=user)
    assert (row.password, row.by_whom, row.plan) == (True, "tester", plan)


@pytest.mark.django_db
def test_what_others_change_is_not_told_as_a_plan_s_that_died() -> None:
    broker, key = make_broker("shop"), Key(RecordKind.PERMISSIONS, "billing", "/")
    plan = Plan.objects.create(
        broker=broker, edits=[], preview={}, state=PlanState.APPLYING, made_ms=1, applied_ms=2, applied_by="root"
    )
    PlanStep.objects.create(plan=plan, number=1, **key._asdict(), before=None, after=ROW)
    history.record(broker, {})
    history.record(broker, {key: ROW})
    assert AccessChange.objects.get().by_whom == ""


@pytest.mark.django_db
def test_a_plan_at_work_is_not_undone() -> None:
    now = leases.now_ms()
    plan = Plan.objects.create(
        broker=make_broker("shop"),
        edits=[],
        preview={},
        state=PlanState.APPLYING,
        made_ms=now,
        claimed_until_ms=now + 9000,
    )
    with pytest.raises(PlanError, match="being applied"):
        undo(plan, "tester")


def test_a_vhost_made_with_a_token_expects_no_permissions_for_it() -> None:
    found: Records = {Key(RecordKind.USER, "billing"): {"tags": []}}
    edits = edits_of([{"operation": "add_vhost", "vhost": "shop"}])
    goal = goal_of(found, edits, access_of(Definitions(), "4.3.6", "29"), "somebody of OAuth")
    assert [step.key.kind for step in steps(found, goal, "somebody of OAuth")] == [RecordKind.VHOST]


@pytest.mark.django_db
def test_pages_show_what_another_process_applied() -> None:
    row = {"user": "billing", "vhost": "/", "configure": "", "write": "", "read": ""}
    told = {"users": [{"name": "billing", "tags": ""}], "vhosts": [{"name": "/"}], "permissions": []}
    browser = Client()
    browser.force_login(make_user("olga", Role.OPERATOR))
    with played() as cluster:
        cluster.refuses["/api/definitions"] = (200, told)
        broker = make_broker("depot", management_url=cluster.url())
        asked = f"/brokers/{broker.pk}/access?operation=connect&user=billing&vhost=/"
        assert "No." in browser.get(asked).content.decode()
        told["permissions"].append(row)
        now = leases.now_ms()
        Plan.objects.create(broker=broker, edits=[], preview={}, state=PlanState.APPLIED, made_ms=now, ended_ms=now)
        assert "Yes." in browser.get(asked).content.decode()
