"""What a plan says before it is applied."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec
import pytest
from pytest_django import DjangoAssertNumQueries

from brokers.access.plans import plan_storage
from brokers.access.plans.connections import OpenConnection, at_risk, needs_connections
from brokers.access.plans.drafts import Draft, draft_of, fingerprint
from brokers.access.plans.edits import EditError, edits_of
from brokers.access.plans.goal import goal_of
from brokers.access.records import DescribedVhost, Key, LimitedUser, RecordKind, records_of
from brokers.access.state import AccessState
from brokers.rabbitmq.permissions.model import Definitions, access_of
from brokers.registry.details import QueueDetail
from brokers.series.metrics import Kind
from tests.support.builders import append_snapshot, make_broker, seen_queue

VHOSTS = ("a", "b", "c")
ALL = {"configure": ".*", "write": ".*", "read": ".*"}


def state() -> AccessState:
    """One user has full permissions in three vhosts; Warren changes things as `acting`."""
    told = {
        "users": [{"name": "app", "tags": ""}, {"name": "acting", "tags": "administrator"}],
        "vhosts": [{"name": name} for name in VHOSTS],
        "permissions": [{"user": user, "vhost": vhost, **ALL} for user in ("app", "acting") for vhost in VHOSTS],
    }
    found = msgspec.convert(told, Definitions)
    users = msgspec.convert(told["users"], tuple[LimitedUser, ...])
    records = records_of(users, found.vhosts, found.permissions, (), ())
    return AccessState(access_of(found, "4.3.6", "29"), records, "acting")


def drawn(*edits: dict[str, Any]) -> Draft:
    found = draft_of(state(), edits_of(list(edits)), "watch", lambda _: {})
    assert fingerprint(state(), edits_of(list(edits)), "watch") == found.fingerprint
    return found


def test_a_finding_that_stays_in_part_is_not_solved() -> None:
    preview = drawn({"operation": "clear_permissions", "user": "app", "vhost": "a"}).preview
    assert preview.solved == ()
    assert [one.says for one in preview.warnings] == ["app has full permissions in 2 vhosts: b, c."]
    preview = drawn({"operation": "clear_permissions", "user": "app", "vhost": ["a", "b", "c"]}).preview
    assert preview.solved == ("app has full permissions in 3 vhosts: a, b, c.",)


def test_it_says_when_warren_s_acting_user_loses_a_vhost() -> None:
    preview = drawn({"operation": "clear_permissions", "user": "acting", "vhost": "a"}).preview
    assert [(one.code, "can't move messages in a" in one.says) for one in preview.warnings] == [("own_user", True)]


def test_an_administrator_sees_queues_without_permissions() -> None:
    found = draft_of(
        state(), edits_of([{"operation": "clear_permissions", "user": "acting", "vhost": "a"}]), "acting", lambda _: {}
    )
    assert [(one.code, one.severity) for one in found.preview.warnings] == [("own_user", "warning")]


def test_it_counts_all_administrators() -> None:
    people = [{"operation": "add_user", "user": f"root-{number}", "tags": ["administrator"]} for number in range(3)]
    new = ["new_administrator"]
    assert [one.code for one in drawn(*people[:2]).preview.warnings] == new * 2
    (found,) = (one for one in drawn(*people).preview.warnings if one.code not in new)
    assert found.says.startswith("4 users are administrators")


def test_warren_s_own_password_changes_alone() -> None:
    edit = {"operation": "change_password", "user": "acting"}
    with pytest.raises(EditError, match="in a separate plan"):
        drawn(edit, {"operation": "clear_permissions", "user": "app", "vhost": "a"})
    assert len(drawn(edit).steps) == 1


def test_connections_may_lose_routing_keys() -> None:
    edit = {"operation": "set_topic_permissions", "user": "app", "vhost": "a", "exchange": "amq.topic"}
    steps = drawn({**edit, "write": "^eu", "read": ""}).steps
    assert needs_connections(steps, ())
    (found,) = at_risk([OpenConnection("one", "app", "a"), OpenConnection("two", "app", "b")], steps, ())
    assert (found.vhost, found.count, "routing keys" in found.why) == ("a", 1, True)


def test_topic_permissions_name_an_exchange() -> None:
    edit = {"operation": "set_topic_permissions", "user": "app", "vhost": "a", "exchange": "", "write": "", "read": ""}
    with pytest.raises(EditError, match="have no effect"):
        edits_of([edit])


def test_a_tag_that_rabbitmq_does_not_know_is_named() -> None:
    edit = {"operation": "set_user_tags", "user": "app"}
    (found,) = drawn({**edit, "tags": ["admin", "monitoring"]}).preview.warnings
    assert (found.code, found.says.partition(",")[0]) == ("unknown_tag", "RabbitMQ has no tag admin")
    assert drawn({**edit, "tags": ["monitoring", "impersonator"]}).preview.warnings == ()


def test_a_plan_makes_as_many_passwords_as_one_can_wait_for() -> None:
    people = [{"operation": "add_user", "user": f"user-{number}"} for number in range(201)]
    assert len(edits_of(people[:200])) == 200
    with pytest.raises(EditError, match="200 passwords"):
        edits_of(people)


@pytest.mark.django_db
def test_temporary_queues_take_one_query(django_assert_num_queries: DjangoAssertNumQueries) -> None:
    broker = make_broker()
    detail = QueueDetail(type="classic", durable=False)
    append_snapshot(broker, {Kind.QUEUE: [seen_queue(vhost, "replies", detail=detail) for vhost in VHOSTS]})
    with django_assert_num_queries(1):
        found = plan_storage._temporary(broker, VHOSTS)
    assert found == {vhost: [("queue", "replies")] for vhost in VHOSTS}


def test_a_vhost_is_not_deleted_and_made_anew_in_one_plan() -> None:
    with pytest.raises(EditError, match="Use separate plans"):
        drawn({"operation": "delete_vhost", "vhost": "a"}, {"operation": "add_vhost", "vhost": "a"})


@pytest.mark.parametrize(
    ("pattern", "deleted"),
    [("shop[1]", {"shop[1]"}), ("shop?", {"shop?"}), ("shop*", {"shop1", "shop[1]", "shop?"}), ("*[1]", {"shop[1]"})],
)
def test_only_an_asterisk_is_special_in_a_vhost_pattern(pattern: str, deleted: set[str]) -> None:
    found = replace(state(), records={Key(RecordKind.VHOST, vhost=name): {} for name in ("shop1", "shop[1]", "shop?")})
    edits = edits_of([{"operation": "delete_vhost", "vhost_pattern": pattern}])
    left = goal_of(found.records, edits, found.access, "acting").records
    assert {key.vhost for key in found.records.keys() - left.keys()} == deleted


def test_a_protected_vhost_is_refused_before_anything_changes() -> None:
    vhosts = [DescribedVhost("a"), DescribedVhost("b", protected_from_deletion=True)]
    records = records_of((), vhosts, (), (), ())
    edits = edits_of([{"operation": "delete_vhost", "vhost": ["a", "b"]}])
    with pytest.raises(EditError, match="protected from deletion"):
        goal_of(records, edits, state().access, "acting")
