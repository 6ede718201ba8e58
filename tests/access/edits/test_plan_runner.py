"""Applying plans while others change the broker: their changes are preserved and attributed to them."""

from typing import Any

import pytest
from django.test import Client

from brokers.access import history
from brokers.access.models import AccessChange, Plan, PlanState, PlanStep
from brokers.access.plans import plan_runner
from brokers.access.plans.calls import execute_step
from brokers.access.plans.edits import parse_edits
from brokers.access.plans.goal import compute_target_state
from brokers.access.plans.plan_runner import PlanError, StalePlanError
from brokers.access.plans.rollback import create_undo_plan
from brokers.access.plans.steps import compute_plan_steps
from brokers.access.records import Key, RecordKind, Records
from brokers.core.clock import now_ms
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.rabbitmq.permissions.model import Definitions, build_access_index
from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox, apply, describe_plan, finish_plan
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import simulated_cluster
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate

ROW = {"configure": "", "write": "", "read": "^new$"}


def test_plan_preserves_concurrent_changes(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhosts = place.user("billing"), [place.vhost("a"), place.vhost("b")]
    plan = place.plan({"operation": "set_permissions", "user": user, "vhost": vhosts, **ROW})

    def check(done: int) -> None:
        if done == 1:
            place.permit(user, vhosts[1], read="^theirs$")

    lease = plan_runner.claim_plan(plan, "tester")
    finish_plan(plan, lease, plan_runner.run_plan(plan, lease, lambda *_: None, check=check).problem)
    assert plan.state == PlanState.STOPPED, describe_plan(plan)
    assert place.row(user, vhosts[0]) == ROW
    assert place.row(user, vhosts[1]) == {**ROW, "read": "^theirs$"}


def test_first_edit_is_recorded_in_history(any_place: BrokerSandbox) -> None:
    user = any_place.user("billing")
    any_place.apply({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    assert AccessChange.objects.get(user=user).by_whom == "tester"


def test_password_change_is_recorded_once(any_place: BrokerSandbox) -> None:
    plan, _ = any_place.apply({"operation": "change_password", "user": any_place.user("billing")})
    finish_plan(plan, plan_runner.take_over_plan(plan))
    assert AccessChange.objects.filter(plan=plan).count() == 1


def test_resuming_does_not_delete_a_vhost_in_use(any_place: BrokerSandbox) -> None:
    place = any_place
    vhosts = [place.vhost("a"), place.vhost("b")]
    plan = place.plan({"operation": "delete_vhost", "vhost": vhosts})

    def check(done: int) -> None:
        if done == 1:
            raise PlanError("The broker went away.")

    lease = plan_runner.claim_plan(plan, "tester")
    finish_plan(plan, lease, plan_runner.run_plan(plan, lease, lambda *_: None, check=check).problem)
    assert plan.state == PlanState.STOPPED, describe_plan(plan)
    (left,) = [name for name in vhosts if place.has_vhost(name)]
    place.real.api("PUT", f"queues/{left}/payments", {"durable": True})
    with pytest.raises(StalePlanError, match="The queues or exchanges in vhost"):
        plan_runner.claim_plan(plan, "tester")
    place.real.api("DELETE", f"queues/{left}/payments")
    apply(plan, "another")
    assert plan.state == PlanState.APPLIED, describe_plan(plan)
    assert not place.has_vhost(left)
    assert list(plan.steps.filter(kind=RecordKind.VHOST).order_by("at_ms").values_list("by_whom", flat=True)) == [
        "tester",
        "another",
    ]


def test_plan_cannot_resume_if_it_would_remove_new_permissions(any_place: BrokerSandbox) -> None:
    place = any_place
    gone, stays = (place.user("old"), place.vhost("old")), (place.user("new"), place.vhost("new"))
    place.permit(*gone, read="^a$")
    edits = ({"operation": "delete_user", "user": gone[0]}, {"operation": "delete_vhost", "vhost": gone[1]})
    plan = place.plan(*edits)

    def check(_: int) -> None:
        raise PlanError("The broker went away.")

    lease = plan_runner.claim_plan(plan, "tester")
    finish_plan(plan, lease, plan_runner.run_plan(plan, lease, lambda *_: None, check=check).problem)
    for user, vhost, says in ((gone[0], stays[1], "User"), (stays[0], gone[1], "Vhost")):
        place.permit(user, vhost, read="^payments$")
        with pytest.raises(StalePlanError, match=f"permissions or limits of {says.lower()} .old-.* have changed"):
            plan_runner.claim_plan(plan, "tester")
        place.real.api("DELETE", f"permissions/{vhost}/{user}")
    apply(plan)
    assert plan.state == PlanState.APPLIED, describe_plan(plan)


@pytest.mark.parametrize(("kind", "arrives"), [(ErrorKind.REFUSED, False), (ErrorKind.TOO_SLOW, True)])
def test_resuming_keeps_an_existing_users_password(
    any_place: BrokerSandbox, monkeypatch: pytest.MonkeyPatch, kind: ErrorKind, arrives: bool
) -> None:
    place = any_place
    user = place.name("billing")
    plan = place.plan({"operation": "add_user", "user": user, "tags": ["management"]})

    def cut_off(*call: Any) -> None:
        if arrives:
            execute_step(*call)
        raise UnreachableError(kind, "The broker is away.", "")

    with monkeypatch.context() as patch:
        patch.setattr(plan_runner, "execute_step", cut_off)
        apply(plan)
    if arrives:
        _, passwords = apply(plan)
        assert place.whoami(user, passwords[user]) == 200
        return
    place.user("billing", "theirs", "management")
    with pytest.raises(PlanError, match="changed nothing"):
        create_undo_plan(plan, "tester")
    for _ in range(2):
        assert apply(plan) == (plan, {})
        assert plan.state == PlanState.STOPPED, describe_plan(plan)
        assert place.whoami(user, "theirs") == 200


def test_password_change_is_recorded_before_the_plan_finishes(any_place: BrokerSandbox) -> None:
    user = any_place.user("billing")
    plan = any_place.plan({"operation": "change_password", "user": user})
    plan_runner.run_plan(plan, plan_runner.claim_plan(plan, "tester"), lambda *_: None)
    row = AccessChange.objects.get(user=user)
    assert (row.password, row.by_whom, row.plan) == (True, "tester", plan)


@pytest.mark.django_db
def test_external_change_is_not_attributed_to_crashed_plan() -> None:
    broker, key = make_broker("shop"), Key(RecordKind.PERMISSIONS, "billing", "/")
    plan = Plan.objects.create(
        broker=broker, edits=[], preview={}, state=PlanState.APPLYING, made_ms=1, applied_ms=2, applied_by="root"
    )
    PlanStep.objects.create(plan=plan, number=1, **key._asdict(), before=None, after=ROW)
    history.record_access_changes(broker, {})
    history.record_access_changes(broker, {key: ROW})
    assert AccessChange.objects.get().by_whom == ""


@pytest.mark.django_db
def test_running_plan_cannot_be_undone() -> None:
    now = now_ms()
    plan = Plan.objects.create(
        broker=make_broker("shop"),
        edits=[],
        preview={},
        state=PlanState.APPLYING,
        made_ms=now,
        claimed_until_ms=now + 9000,
    )
    with pytest.raises(PlanError, match="being applied"):
        create_undo_plan(plan, "tester")


def test_oauth_user_is_not_granted_permissions_on_new_vhosts() -> None:
    found: Records = {Key(RecordKind.USER, "billing"): {"tags": []}}
    edits = parse_edits([{"operation": "add_vhost", "vhost": "shop"}])
    goal = compute_target_state(found, edits, build_access_index(Definitions(), "4.3.6", "29"), "somebody of OAuth")
    assert [step.key.kind for step in compute_plan_steps(found, goal, "somebody of OAuth")] == [RecordKind.VHOST]


@pytest.mark.django_db
def test_pages_show_changes_applied_by_another_process() -> None:
    row = {"user": "billing", "vhost": "/", "configure": "", "write": "", "read": ""}
    told = {"users": [{"name": "billing", "tags": ""}], "vhosts": [{"name": "/"}], "permissions": []}
    browser = Client()
    browser.force_login(make_user("olga", Role.OPERATOR))
    with simulated_cluster() as cluster:
        cluster.refuses["/api/definitions"] = (200, told)
        cluster.refuses["/api/connections"] = (200, [])
        broker = make_broker("depot", management_url=cluster.url())
        asked = f"/brokers/{broker.pk}/access?operation=connect&user=billing&vhost=/"
        assert "No." in read_html(browser.get(asked))
        told["permissions"].append(row)
        now = now_ms()
        Plan.objects.create(broker=broker, edits=[], preview={}, state=PlanState.APPLIED, made_ms=now, ended_ms=now)
        assert "Yes." in read_html(browser.get(asked))
