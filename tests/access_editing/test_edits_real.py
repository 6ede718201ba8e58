"""Each edit on real brokers: what it does, what it leaves alone, and the way back."""

from __future__ import annotations

import pytest

from brokers.access.models import PlanState
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import EditError, edits_of
from brokers.access.plans.plan_runner import PlanError
from brokers.access.plans.plan_storage import make, preview_in
from brokers.access.plans.rollback import undo
from brokers.registry.services import BrokerInput, add
from tests.access_editing.conftest import Place, apply, told

PASSWORDS = ("pa$$word", "a#b", " with spaces ", "smile 😀 ключ", "quote\"'`\\")


@pytest.mark.parametrize("password", PASSWORDS)
def test_it_keeps_the_password_when_tags_change(place: Place, password: str) -> None:
    user, vhost = place.user("billing", password), place.vhost("shop")
    place.permit(user, vhost)
    plan, passwords = place.apply({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    assert (plan.state, passwords) == (PlanState.APPLIED, {})
    assert place.signs_in(user, password, vhost)
    assert place.whoami(user, password) == 200
    apply(undo(plan, "tester"))
    assert place.signs_in(user, password, vhost)
    assert place.whoami(user, password) == 401


def test_it_keeps_a_user_without_a_password_so(place: Place) -> None:
    user, vhost = place.name("certificate"), place.vhost("shop")
    place.real.api("PUT", f"users/{user}", {"password_hash": "", "tags": ""})
    place.permit(user, vhost)
    place.apply({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    assert place.real.api("GET", f"users/{user}")["password_hash"] == ""
    assert not place.signs_in(user, "", vhost)


def test_a_new_user_gets_the_password_that_was_chosen_or_none(place: Place) -> None:
    user, vhost = place.name("billing"), place.vhost("shop")
    plan = place.plan({"operation": "add_user", "user": user})
    lease = plan_runner.claim(plan, "tester")
    plan_runner.finish(plan, lease, plan_runner.run(plan, lease, lambda *_: None, password="my own").problem)
    place.permit(user, vhost)
    assert place.signs_in(user, "my own", vhost)

    bare = place.name("certificate")
    _, passwords = place.apply(
        {"operation": "add_user", "user": bare, "without_password": True, "tags": ["management"]}
    )
    assert passwords == {}
    assert place.real.api("GET", f"users/{bare}")["password_hash"] == ""


def test_it_sets_permissions_and_says_what_opens(place: Place) -> None:
    user, vhost = place.user("billing"), place.vhost("shop")
    for queue in ("orders", "old-orders-x", "mails"):
        place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
    place.permit(user, vhost, read="orders")
    row = {"configure": "", "write": "^mails$", "read": "^orders$"}
    plan = place.plan({"operation": "set_permissions", "user": user, "vhost": vhost, **row})
    (effect,) = preview_in(plan).effects
    assert [(one.permission, one.names) for one in effect.gains] == [("write", ("queue mails",))]
    assert [(one.permission, one.names) for one in effect.losses] == [("read", ("queue old-orders-x",))]
    assert any("old-orders-x" in says for says in preview_in(plan).solved)
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "orders"}
    plan, _ = apply(plan)
    assert place.row(user, vhost) == row
    apply(undo(plan, "tester"))
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "orders"}


def test_it_leaves_other_topic_permissions_as_they_were(place: Place) -> None:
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
    apply(undo(plan, "tester"))
    assert rows() == before
    plan, _ = place.apply({"operation": "clear_topic_permissions", "user": user, "vhost": vhost, "exchange": "events"})
    assert rows() == before - {(vhost, "events", "a")}
    apply(undo(plan, "tester"))
    assert rows() == before


def test_it_makes_users_and_vhosts_and_takes_them_back(place: Place) -> None:
    user, vhost = place.name("new"), place.name("tenant")
    plan, passwords = place.apply(
        {"operation": "add_vhost", "vhost": vhost, "description": "A tenant", "default_queue_type": "quorum"},
        {"operation": "add_user", "user": user, "tags": ["management"]},
        {"operation": "set_permissions", "user": user, "vhost": vhost, "configure": "", "write": ".*", "read": ".*"},
        {"operation": "set_vhost_limits", "vhost": vhost, "limits": {"max-queues": 5}},
        {"operation": "set_user_limits", "user": user, "limits": {"max-connections": 3, "max-channels": 9}},
    )
    assert plan.state == PlanState.APPLIED, told(plan)
    assert place.signs_in(user, passwords[user], vhost)
    assert place.whoami(user, passwords[user]) == 200
    assert place.real.api("GET", f"vhost-limits/{vhost}")[0]["value"] == {"max-queues": 5}
    made = place.real.api("GET", f"vhosts/{vhost}")
    assert (made["description"], made["default_queue_type"]) == ("A tenant", "quorum")
    plan, _ = apply(undo(plan, "tester"))
    assert plan.state == PlanState.APPLIED, told(plan)
    assert place.real.api("GET", f"users/{user}", expect=(404,)) is None
    assert place.real.api("GET", f"vhosts/{vhost}", expect=(404,)) is None


def test_undoing_a_deletion_gives_a_new_password_and_all_permissions(place: Place) -> None:
    user, vhost = place.user("billing", tags="management"), place.vhost("shop")
    place.permit(user, vhost, read="^orders$")
    place.real.api("PUT", f"user-limits/{user}/max-channels", {"value": 7})
    place.real.api("DELETE", f"permissions/{vhost}/{place.real.username}")
    plan, _ = place.apply({"operation": "delete_user", "user": user}, {"operation": "delete_vhost", "vhost": vhost})
    assert plan.state == PlanState.APPLIED, told(plan)
    back, passwords = apply(undo(plan, "tester"))
    assert back.state == PlanState.APPLIED, told(back)
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "^orders$"}
    assert place.row(place.real.username, vhost) is None
    assert place.real.api("GET", f"user-limits/{user}")[0]["value"] == {"max-channels": 7}
    assert place.signs_in(user, passwords[user], vhost)
    assert not place.signs_in(user, "first", vhost)


def test_undo_takes_back_what_a_crash_left_unwritten_and_leaves_out_what_can_t_come_back(place: Place) -> None:
    user, vhost, gone = place.user("billing"), place.vhost("shop"), place.vhost("gone")
    for where in (vhost, gone):
        place.permit(user, where, read="^orders$")
    clear = {"operation": "clear_permissions", "user": user}
    plan, _ = place.apply({**clear, "vhost": vhost}, {**clear, "vhost": gone})
    last = plan.steps.order_by("number").last()
    plan.steps.filter(pk=last.pk).update(outcome="")
    place.real.api("DELETE", f"vhosts/{gone}")
    back = undo(plan, "tester")
    assert any(one.code == "left_out" and gone in one.says for one in preview_in(back).warnings)
    apply(back)
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "^orders$"}
    plan, _ = place.apply({**clear, "vhost": vhost})
    place.real.api("DELETE", f"users/{user}")
    with pytest.raises(PlanError, match="None of these changes can be undone"):
        undo(plan, "tester")


def test_undo_leaves_what_others_changed_in_the_same_row(any_place: Place) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    place.permit(user, vhost, write="^a$", read="^a$")
    edit = {"operation": "set_permissions", "user": user, "vhost": vhost, "read": "^b$"}
    plan, _ = place.apply(edit, {"operation": "set_user_limits", "user": user, "limits": {"max-connections": 5}})
    place.permit(user, vhost, write="^theirs$", read="^b$")
    place.real.api("PUT", f"user-limits/{user}/max-channels", {"value": 7})
    back = undo(plan, "tester")
    assert "changed_since" not in {one.code for one in preview_in(back).warnings}
    apply(back)
    assert place.row(user, vhost) == {"configure": "", "write": "^theirs$", "read": "^a$"}
    assert place.real.api("GET", f"user-limits/{user}")[0]["value"] == {"max-channels": 7}

    plan, _ = place.apply({**edit, "write": "^b$"})
    place.permit(user, vhost, write="^again$", read="^b$")
    back = undo(plan, "tester")
    assert "changed_since" in {one.code for one in preview_in(back).warnings}
    apply(back)
    assert place.row(user, vhost) == {"configure": "", "write": "^again$", "read": "^a$"}


def test_warren_s_own_permissions_in_a_vhost_come_back(place: Place) -> None:
    vhost, own = place.vhost("shop"), place.real.username
    place.permit(own, vhost, read="^orders$")
    plan, _ = place.apply({"operation": "delete_vhost", "vhost": vhost})
    back, _ = apply(undo(plan, "tester"))
    assert back.state == PlanState.APPLIED, told(back)
    assert place.row(own, vhost) == {"configure": "", "write": "", "read": "^orders$"}


def test_it_changes_a_password(place: Place) -> None:
    user, vhost = place.user("billing", tags="management"), place.vhost("shop")
    place.permit(user, vhost)
    _, passwords = place.apply({"operation": "change_password", "user": user})
    assert place.signs_in(user, passwords[user], vhost)
    assert not place.signs_in(user, "first", vhost)
    assert place.whoami(user, passwords[user]) == 200


def test_it_refuses_what_the_broker_would(place: Place) -> None:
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
def test_it_edits_as_a_user_with_any_password(place: Place, password: str) -> None:
    acting, user, vhost = place.user("acting", password, "administrator"), place.user("billing"), place.vhost("shop")
    given = BrokerInput(name=place.name("as"), management_url=place.real.management, username=acting, password=password)
    edit = {"operation": "set_permissions", "user": user, "vhost": vhost, "configure": "", "write": "", "read": "a"}
    plan, _ = apply(make(add(given), edits_of([edit]), "tester"))
    assert plan.state == PlanState.APPLIED, told(plan)
