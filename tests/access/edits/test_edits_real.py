"""Each access edit on real brokers: its effect, the settings it preserves, and its undo."""

import pytest

from brokers.access.models import PlanState
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import EditError, parse_edits
from brokers.access.plans.plan_runner import PlanError
from brokers.access.plans.plan_storage import create_access_plan, load_plan_preview
from brokers.access.plans.rollback import create_undo_plan
from brokers.registry.services import add_broker
from brokers.registry.settings import BrokerInput
from tests.access.edits.conftest import BrokerSandbox, apply, describe_plan, finish_plan

PASSWORDS = ("pa$$word", "a#b", " with spaces ", "smile 😀 ключ", "quote\"'`\\")


@pytest.mark.parametrize("password", PASSWORDS)
def test_changing_tags_keeps_the_password(place: BrokerSandbox, password: str) -> None:
    user, vhost = place.user("billing", password), place.vhost("shop")
    place.permit(user, vhost)
    plan, passwords = place.apply({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    assert (plan.state, passwords) == (PlanState.APPLIED, {})
    assert place.can_sign_in(user, password, vhost)
    assert place.whoami(user, password) == 200
    apply(create_undo_plan(plan, "tester"))
    assert place.can_sign_in(user, password, vhost)
    assert place.whoami(user, password) == 401


def test_changing_tags_keeps_a_user_passwordless(place: BrokerSandbox) -> None:
    user, vhost = place.name("certificate"), place.vhost("shop")
    place.real.api("PUT", f"users/{user}", {"password_hash": "", "tags": ""})
    place.permit(user, vhost)
    place.apply({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    assert place.real.api("GET", f"users/{user}")["password_hash"] == ""
    assert not place.can_sign_in(user, "", vhost)


def test_new_user_gets_the_chosen_password_or_none(place: BrokerSandbox) -> None:
    user, vhost = place.name("billing"), place.vhost("shop")
    plan = place.plan({"operation": "add_user", "user": user})
    lease = plan_runner.claim_plan(plan, "tester")
    finish_plan(plan, lease, plan_runner.run_plan(plan, lease, lambda *_: None, password="my own").problem)
    place.permit(user, vhost)
    assert place.can_sign_in(user, "my own", vhost)

    bare = place.name("certificate")
    _, passwords = place.apply(
        {"operation": "add_user", "user": bare, "without_password": True, "tags": ["management"]}
    )
    assert passwords == {}
    assert place.real.api("GET", f"users/{bare}")["password_hash"] == ""


def test_preview_shows_gained_and_lost_access(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing"), place.vhost("shop")
    for queue in ("orders", "old-orders-x", "mails"):
        place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
    place.permit(user, vhost, read="orders")
    row = {"configure": "", "write": "^mails$", "read": "^orders$"}
    plan = place.plan({"operation": "set_permissions", "user": user, "vhost": vhost, **row})
    (effect,) = load_plan_preview(plan).effects
    assert [(one.permission, one.names) for one in effect.gains] == [("write", ("queue mails",))]
    assert [(one.permission, one.names) for one in effect.losses] == [("read", ("queue old-orders-x",))]
    assert any("old-orders-x" in says for says in load_plan_preview(plan).solved)
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "orders"}
    plan, _ = apply(plan)
    assert place.row(user, vhost) == row
    apply(create_undo_plan(plan, "tester"))
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "orders"}


def test_editing_a_topic_permission_preserves_the_other_entries(place: BrokerSandbox) -> None:
    user, vhost, other = place.user("mqtt"), place.vhost("shop"), place.vhost("other")
    for name in ("events", "more"):
        place.real.api("PUT", f"exchanges/{vhost}/{name}", {"type": "topic"})
        place.real.api("PUT", f"exchanges/{other}/{name}", {"type": "topic"})
        for where in (vhost, other):
            place.real.api("PUT", f"topic-permissions/{where}/{user}", {"exchange": name, "write": "a", "read": "b"})

    def rows() -> set[tuple[str, str, str]]:
        found = place.real.api("GET", f"users/{user}/topic-permissions")
        return {(one["vhost"], one["exchange"], one["write"]) for one in found}

    before = rows()
    change = {"operation": "set_topic_permissions", "user": user, "vhost": vhost, "exchange": "events"}
    plan, _ = place.apply({**change, "write": "^x", "read": ""})
    assert rows() == before - {(vhost, "events", "a")} | {(vhost, "events", "^x")}
    apply(create_undo_plan(plan, "tester"))
    assert rows() == before
    plan, _ = place.apply({"operation": "clear_topic_permissions", "user": user, "vhost": vhost, "exchange": "events"})
    assert rows() == before - {(vhost, "events", "a")}
    apply(create_undo_plan(plan, "tester"))
    assert rows() == before


def test_undo_removes_created_users_and_vhosts(place: BrokerSandbox) -> None:
    user, vhost = place.name("new"), place.name("tenant")
    plan, passwords = place.apply(
        {"operation": "add_vhost", "vhost": vhost, "description": "A tenant", "default_queue_type": "quorum"},
        {"operation": "add_user", "user": user, "tags": ["management"]},
        {"operation": "set_permissions", "user": user, "vhost": vhost, "configure": "", "write": ".*", "read": ".*"},
        {"operation": "set_vhost_limits", "vhost": vhost, "limits": {"max-queues": 5}},
        {"operation": "set_user_limits", "user": user, "limits": {"max-connections": 3, "max-channels": 9}},
    )
    assert plan.state == PlanState.APPLIED, describe_plan(plan)
    assert place.can_sign_in(user, passwords[user], vhost)
    assert place.whoami(user, passwords[user]) == 200
    assert place.real.api("GET", f"vhost-limits/{vhost}")[0]["value"] == {"max-queues": 5}
    made = place.real.api("GET", f"vhosts/{vhost}")
    assert (made["description"], made["default_queue_type"]) == ("A tenant", "quorum")
    plan, _ = apply(create_undo_plan(plan, "tester"))
    assert plan.state == PlanState.APPLIED, describe_plan(plan)
    assert place.real.api("GET", f"users/{user}", expect=(404,)) is None
    assert place.real.api("GET", f"vhosts/{vhost}", expect=(404,)) is None


def test_undo_restores_a_deleted_user(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing", tags="management"), place.vhost("shop")
    place.permit(user, vhost, read="^orders$")
    place.real.api("PUT", f"user-limits/{user}/max-channels", {"value": 7})
    place.real.api("DELETE", f"permissions/{vhost}/{place.real.username}")
    plan, _ = place.apply({"operation": "delete_user", "user": user}, {"operation": "delete_vhost", "vhost": vhost})
    assert plan.state == PlanState.APPLIED, describe_plan(plan)
    back, passwords = apply(create_undo_plan(plan, "tester"))
    assert back.state == PlanState.APPLIED, describe_plan(back)
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "^orders$"}
    assert place.row(place.real.username, vhost) is None
    assert place.real.api("GET", f"user-limits/{user}")[0]["value"] == {"max-channels": 7}
    assert place.can_sign_in(user, passwords[user], vhost)
    assert not place.can_sign_in(user, "first", vhost)


def test_undo_skips_steps_that_cannot_be_reverted(place: BrokerSandbox) -> None:
    user, vhost, gone = place.user("billing"), place.vhost("shop"), place.vhost("gone")
    for where in (vhost, gone):
        place.permit(user, where, read="^orders$")
    clear = {"operation": "clear_permissions", "user": user}
    plan, _ = place.apply({**clear, "vhost": vhost}, {**clear, "vhost": gone})
    last = plan.steps.order_by("number").last()
    plan.steps.filter(pk=last.pk).update(outcome="")
    place.real.api("DELETE", f"vhosts/{gone}")
    back = create_undo_plan(plan, "tester")
    assert any(one.code == "left_out" and gone in one.says for one in load_plan_preview(back).warnings)
    apply(back)
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "^orders$"}
    plan, _ = place.apply({**clear, "vhost": vhost})
    place.real.api("DELETE", f"users/{user}")
    with pytest.raises(PlanError, match="None of these changes can be undone"):
        create_undo_plan(plan, "tester")


def test_undo_preserves_external_changes_to_the_same_entry(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    place.permit(user, vhost, write="^a$", read="^a$")
    edit = {"operation": "set_permissions", "user": user, "vhost": vhost, "read": "^b$"}
    plan, _ = place.apply(edit, {"operation": "set_user_limits", "user": user, "limits": {"max-connections": 5}})
    place.permit(user, vhost, write="^theirs$", read="^b$")
    place.real.api("PUT", f"user-limits/{user}/max-channels", {"value": 7})
    back = create_undo_plan(plan, "tester")
    assert "changed_since" not in {one.code for one in load_plan_preview(back).warnings}
    apply(back)
    assert place.row(user, vhost) == {"configure": "", "write": "^theirs$", "read": "^a$"}
    assert place.real.api("GET", f"user-limits/{user}")[0]["value"] == {"max-channels": 7}

    plan, _ = place.apply({**edit, "write": "^b$"})
    place.permit(user, vhost, write="^again$", read="^b$")
    back = create_undo_plan(plan, "tester")
    assert "changed_since" in {one.code for one in load_plan_preview(back).warnings}
    apply(back)
    assert place.row(user, vhost) == {"configure": "", "write": "^again$", "read": "^a$"}


def test_undo_restores_warrens_access_to_a_deleted_vhost(place: BrokerSandbox) -> None:
    vhost, own = place.vhost("shop"), place.real.username
    place.permit(own, vhost, read="^orders$")
    plan, _ = place.apply({"operation": "delete_vhost", "vhost": vhost})
    back, _ = apply(create_undo_plan(plan, "tester"))
    assert back.state == PlanState.APPLIED, describe_plan(back)
    assert place.row(own, vhost) == {"configure": "", "write": "", "read": "^orders$"}


def test_change_password_replaces_the_old_password(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing", tags="management"), place.vhost("shop")
    place.permit(user, vhost)
    _, passwords = place.apply({"operation": "change_password", "user": user})
    assert place.can_sign_in(user, passwords[user], vhost)
    assert not place.can_sign_in(user, "first", vhost)
    assert place.whoami(user, passwords[user]) == 200


def test_invalid_edits_are_rejected_during_planning(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing"), place.vhost("shop")
    for edit, said in (
        ({"operation": "set_permissions", "vhost": vhost, "configure": "(", "write": "", "read": ""}, "regular"),
        ({"operation": "set_permissions", "vhost": "none", "configure": "", "write": "", "read": ""}, "no vhost"),
        ({"operation": "add_user"}, "already"),
        ({"operation": "set_user_tags", "tags": []}, "Nothing would change"),
    ):
        with pytest.raises(EditError, match=said):
            place.plan({"user": user, **edit})


@pytest.mark.parametrize("password", PASSWORDS)
def test_management_user_password_may_contain_special_characters(place: BrokerSandbox, password: str) -> None:
    acting, user, vhost = place.user("acting", password, "administrator"), place.user("billing"), place.vhost("shop")
    given = BrokerInput(name=place.name("as"), management_url=place.real.management, username=acting, password=password)
    edit = {"operation": "set_permissions", "user": user, "vhost": vhost, "configure": "", "write": "", "read": "a"}
    plan, _ = apply(create_access_plan(add_broker(given), parse_edits([edit]), "tester"))
    assert plan.state == PlanState.APPLIED, describe_plan(plan)
