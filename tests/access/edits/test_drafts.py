"""Plan previews: the warnings and errors shown before a plan is applied."""

from dataclasses import replace
from typing import Any

import msgspec
import pytest
from pytest_django import DjangoAssertNumQueries

from brokers.access.plans import plan_storage
from brokers.access.plans.connections import find_affected_connections, list_revoking_steps
from brokers.access.plans.drafts import PlanDraft, build_plan_draft, compute_plan_fingerprint
from brokers.access.plans.edits import EditError, parse_edits
from brokers.access.plans.goal import compute_target_state
from brokers.access.records import Key, RecordKind, UserWithLimits, VhostWithMetadata, build_records
from brokers.access.state import AccessState
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.management.channels import ConnectionInfo
from brokers.rabbitmq.permissions.model import Definitions, build_access_index
from brokers.registry.details import QueueDetail
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

VHOSTS = ("a", "b", "c")
CAN = "The user can read, purge or delete every queue there."
ALL = {"configure": ".*", "write": ".*", "read": ".*"}


def state() -> AccessState:
    """Return a state in which `app` has full permissions in three vhosts and `acting` is the management user."""
    told = {
        "users": [{"name": "app", "tags": ""}, {"name": "acting", "tags": "administrator"}],
        "vhosts": [{"name": name} for name in VHOSTS],
        "permissions": [{"user": user, "vhost": vhost, **ALL} for user in ("app", "acting") for vhost in VHOSTS],
    }
    found = msgspec.convert(told, Definitions)
    users = msgspec.convert(told["users"], tuple[UserWithLimits, ...])
    records = build_records(users, found.vhosts, found.permissions, (), ())
    return AccessState(build_access_index(found, "4.3.6", "29"), records, "acting")


def build_draft(*edits: dict[str, Any]) -> PlanDraft:
    found = build_plan_draft(state(), parse_edits(list(edits)), "watch", lambda _: {})
    assert compute_plan_fingerprint(state(), parse_edits(list(edits)), "watch") == found.fingerprint
    return found


def test_preview_still_warns_about_a_partly_fixed_problem() -> None:
    preview = build_draft({"operation": "clear_permissions", "user": "app", "vhost": "a"}).preview
    assert preview.solved == ()
    assert [one.says for one in preview.warnings] == [f"Remains: app has full permissions in 2 vhosts: b, c. {CAN}"]
    preview = build_draft({"operation": "clear_permissions", "user": "app", "vhost": ["a", "b", "c"]}).preview
    assert preview.solved == (f"app has full permissions in 3 vhosts: a, b, c. {CAN}",)


def test_preview_warns_if_warren_would_lose_vhost_access() -> None:
    preview = build_draft({"operation": "clear_permissions", "user": "acting", "vhost": "a"}).preview
    assert [(one.code, "can't move messages in a" in one.says) for one in preview.warnings] == [("own_user", True)]


def test_clearing_warrens_own_permissions_gives_a_warning() -> None:
    found = build_plan_draft(
        state(),
        parse_edits([{"operation": "clear_permissions", "user": "acting", "vhost": "a"}]),
        "acting",
        lambda _: {},
    )
    assert [(one.code, one.severity) for one in found.preview.warnings] == [("own_user", "warning")]


def test_preview_warns_about_too_many_administrators() -> None:
    people = [{"operation": "add_user", "user": f"root-{number}", "tags": ["administrator"]} for number in range(3)]
    new = ["new_administrator"]
    assert [one.code for one in build_draft(*people[:2]).preview.warnings] == new * 2
    (found,) = (one for one in build_draft(*people).preview.warnings if one.code not in new)
    assert found.says.startswith("4 users are administrators")


def test_warrens_own_password_must_be_changed_separately() -> None:
    edit = {"operation": "change_password", "user": "acting"}
    with pytest.raises(EditError, match="in a separate plan"):
        build_draft(edit, {"operation": "clear_permissions", "user": "app", "vhost": "a"})
    assert len(build_draft(edit).steps) == 1


def test_changing_a_topic_permission_lists_the_affected_connections() -> None:
    edit = {"operation": "set_topic_permissions", "user": "app", "vhost": "a", "exchange": "amq.topic"}
    steps = build_draft({**edit, "write": "^eu", "read": ""}).steps
    connections = [ConnectionInfo(name="one", user="app", vhost="a"), ConnectionInfo(name="two", user="app", vhost="b")]
    (found,) = find_affected_connections(connections, list_revoking_steps(steps), ())
    assert (found.name, "routing keys" in found.why) == ("one", True)
    assert not list_revoking_steps(build_draft({**edit, "write": ".*", "read": ".*"}).steps)


def test_topic_permissions_require_an_exchange() -> None:
    edit = {"operation": "set_topic_permissions", "user": "app", "vhost": "a", "exchange": "", "write": "", "read": ""}
    with pytest.raises(EditError, match="have no effect"):
        parse_edits([edit])


def test_preview_warns_about_unknown_tags() -> None:
    edit = {"operation": "set_user_tags", "user": "app"}
    (found,) = build_draft({**edit, "tags": ["admin", "monitoring"]}).preview.warnings
    assert (found.code, found.says.partition(",")[0]) == ("unknown_tag", "RabbitMQ has no tag admin")
    assert build_draft({**edit, "tags": ["monitoring", "impersonator"]}).preview.warnings == ()


def test_plan_is_limited_to_200_new_passwords() -> None:
    people = [{"operation": "add_user", "user": f"user-{number}"} for number in range(201)]
    assert len(parse_edits(people[:200])) == 200
    with pytest.raises(EditError, match="200 passwords"):
        parse_edits(people)


@pytest.mark.django_db
def test_temporary_queues_are_loaded_in_one_query(django_assert_num_queries: DjangoAssertNumQueries) -> None:
    broker = make_broker()
    detail = QueueDetail(type="classic", durable=False)
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue(vhost, "replies", detail=detail) for vhost in VHOSTS]})
    with django_assert_num_queries(1):
        found = plan_storage._load_non_durable_objects(broker, VHOSTS)
    assert found == {vhost: [("queue", "replies")] for vhost in VHOSTS}


def test_plan_cannot_delete_and_recreate_a_vhost() -> None:
    with pytest.raises(EditError, match="Use separate plans"):
        build_draft({"operation": "delete_vhost", "vhost": "a"}, {"operation": "add_vhost", "vhost": "a"})


@pytest.mark.parametrize(
    ("pattern", "deleted"),
    [("shop[1]", {"shop[1]"}), ("shop?", {"shop?"}), ("shop*", {"shop1", "shop[1]", "shop?"}), ("*[1]", {"shop[1]"})],
)
def test_asterisk_is_the_only_wildcard_in_vhost_patterns(pattern: str, deleted: set[str]) -> None:
    found = replace(state(), records={Key(RecordKind.VHOST, vhost=name): {} for name in ("shop1", "shop[1]", "shop?")})
    edits = parse_edits([{"operation": "delete_vhost", "vhost_pattern": pattern}])
    left = compute_target_state(found.records, edits, found.access, "acting").records
    assert {key.vhost for key in found.records.keys() - left.keys()} == deleted


def test_a_protected_vhost_is_refused_before_anything_changes() -> None:
    vhosts = [VhostWithMetadata("a"), VhostWithMetadata("b", protected_from_deletion=True)]
    records = build_records((), vhosts, (), (), ())
    edits = parse_edits([{"operation": "delete_vhost", "vhost": ["a", "b"]}])
    with pytest.raises(EditError, match="protected from deletion"):
        compute_target_state(records, edits, state().access, "acting")


def test_administrator_tag_does_not_resolve_full_permissions() -> None:
    assert build_draft({"operation": "set_user_tags", "user": "app", "tags": ["administrator"]}).preview.solved == ()


def test_copy_has_everything_of_its_source_except_protection() -> None:
    found = state()
    own = {
        Key(RecordKind.USER, "app"): {"tags": ["management", "protected"]},
        Key(RecordKind.USER_LIMITS, "app"): {"max-channels": 5},
        Key(RecordKind.TOPIC_PERMISSIONS, "app", "a", "amq.topic"): {"write": "^{username}", "read": ""},
    }
    edits = parse_edits([{"operation": "copy_user", "user": "app", "new_user": "app-2"}])
    draft = build_plan_draft(replace(found, records=found.records | own), edits, "watch", lambda _: {})

    expected = {key: value for key, value in (found.records | own).items() if key.user == "app"}
    expected[Key(RecordKind.USER, "app")] = {"tags": ["management"]}
    assert {step.key._replace(user="app"): step.change.after for step in draft.steps} == expected
    assert [step.key for step in draft.steps if step.password] == [Key(RecordKind.USER, "app-2")]
    assert "username_variable" in [warning.code for warning in draft.preview.warnings]


def test_copy_needs_an_existing_source_and_a_free_name() -> None:
    copy = {"operation": "copy_user", "user": "app", "new_user": "app-2"}
    assert not any(step.password for step in build_draft({**copy, "without_password": True}).steps)
    for wrong, field in (({"user": "nobody"}, "user"), ({"new_user": "acting"}, "new_user")):
        with pytest.raises(EditError) as raised:
            build_draft(copy | wrong)
        assert raised.value.field == field
