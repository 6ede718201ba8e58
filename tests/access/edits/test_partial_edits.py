"""Edits that set only some of the three permissions and leave the others unchanged."""

from dataclasses import replace

from brokers.access.plans.drafts import build_plan_draft, compute_plan_fingerprint
from brokers.access.plans.edits import parse_edits
from brokers.access.plans.goal import compute_target_state
from brokers.access.plans.rollback import build_undo_edits
from brokers.access.records import Key, RecordKind
from tests.access.edits.test_drafts import ALL, state

ROW = {"configure": "", "write": "^a$", "read": "^a$"}
ONLY_READ = {"operation": "set_permissions", "user": "app", "vhost_pattern": "*", "read": "^c$"}


def key(vhost: str) -> Key:
    return Key(RecordKind.PERMISSIONS, "app", vhost)


def test_omitted_permissions_stay_unchanged_in_each_vhost() -> None:
    found = state()
    records = {**found.records, key("a"): ROW}
    del records[key("b")]
    made = compute_target_state(records, parse_edits([ONLY_READ]), found.access, "acting").records
    assert [made[key(vhost)] for vhost in "abc"] == [
        {**ROW, "read": "^c$"},
        {"configure": "", "write": "", "read": "^c$"},
        {**ALL, "read": "^c$"},
    ]


def test_omitted_topic_pattern_defaults_to_all_routing_keys() -> None:
    edit = {"operation": "set_topic_permissions", "user": "app", "vhost": "a", "exchange": "amq.topic", "read": "^eu"}
    found = state()
    made = compute_target_state(found.records, parse_edits([edit]), found.access, "acting").records
    assert made[Key(RecordKind.TOPIC_PERMISSIONS, "app", "a", "amq.topic")] == {"write": ".*", "read": "^eu"}


def test_partial_edit_keeps_permissions_changed_by_someone_else() -> None:
    before, edits = state(), parse_edits([ONLY_READ])
    first = build_plan_draft(before, edits, "watch", lambda _: {})
    now = replace(before, records={**before.records, key("a"): ROW})
    assert compute_plan_fingerprint(now, edits, "watch") != first.fingerprint
    again = {step.key: step.change.after for step in build_plan_draft(now, edits, "watch", lambda _: {}).steps}
    assert again[key("a")] == {**ROW, "read": "^c$"}


def test_undo_restores_only_the_changed_permission() -> None:
    steps = build_plan_draft(state(), parse_edits([ONLY_READ]), "watch", lambda _: {}).steps
    back = build_undo_edits(steps, "acting")
    assert {(edit.configure, edit.write, edit.read) for edit in back} == {(None, None, ".*")}
