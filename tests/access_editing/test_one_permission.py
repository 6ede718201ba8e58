"""Edits that give some expressions alone: the others stay as the broker has them."""

from __future__ import annotations

from dataclasses import replace

from brokers.access.plans.drafts import draft_of, fingerprint
from brokers.access.plans.edits import edits_of
from brokers.access.plans.goal import goal_of
from brokers.access.plans.rollback import edits_back
from brokers.access.records import Key, RecordKind
from tests.access_editing.test_drawing import ALL, state

ROW = {"configure": "", "write": "^a$", "read": "^a$"}
ONLY_READ = {"operation": "set_permissions", "user": "app", "vhost_pattern": "*", "read": "^c$"}


def key(vhost: str) -> Key:
    return Key(RecordKind.PERMISSIONS, "app", vhost)


def test_the_others_stay_as_they_are_in_each_vhost() -> None:
    found = state()
    records = {**found.records, key("a"): ROW}
    del records[key("b")]
    made = goal_of(records, edits_of([ONLY_READ]), found.access, "acting").records
    assert [made[key(vhost)] for vhost in "abc"] == [
        {**ROW, "read": "^c$"},
        {"configure": "", "write": "", "read": "^c$"},
        {**ALL, "read": "^c$"},
    ]


def test_without_topic_permissions_every_routing_key_stays_allowed() -> None:
    edit = {"operation": "set_topic_permissions", "user": "app", "vhost": "a", "exchange": "amq.topic", "read": "^eu"}
    found = state()
    made = goal_of(found.records, edits_of([edit]), found.access, "acting").records
    assert made[Key(RecordKind.TOPIC_PERMISSIONS, "app", "a", "amq.topic")] == {"write": ".*", "read": "^eu"}


def test_planning_again_keeps_what_others_changed_meanwhile() -> None:
    before, edits = state(), edits_of([ONLY_READ])
    first = draft_of(before, edits, "watch", lambda _: {})
    now = replace(before, records={**before.records, key("a"): ROW})
    assert fingerprint(now, edits, "watch") != first.fingerprint
    again = {step.key: step.change.after for step in draft_of(now, edits, "watch", lambda _: {}).steps}
    assert again[key("a")] == {**ROW, "read": "^c$"}


def test_undo_gives_back_only_what_was_changed() -> None:
    steps = draft_of(state(), edits_of([ONLY_READ]), "watch", lambda _: {}).steps
    back = edits_back(steps, "acting")
    assert {(edit.configure, edit.write, edit.read) for edit in back} == {(None, None, ".*")}
