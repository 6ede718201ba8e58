"""Tests for slot assignment and the incrementally refreshed object directory."""

import pytest
from hypothesis import given
from hypothesis import settings as hypothesis_settings
from hypothesis import strategies as st
from hypothesis.extra.django import TestCase

from brokers.registry import slots
from brokers.registry.models import Broker, BrokerObject, ObjectRevision
from brokers.registry.slots import BATCH, ObjectIndex, ObjectName, assign_object_ids, save_object_details_and_deletions
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def load_fresh_directory(broker: Broker) -> ObjectIndex:
    found = ObjectIndex(broker.id, revision=-1)
    found.refresh()
    return found


def test_each_object_type_gets_consecutive_ids() -> None:
    broker, other = make_broker(), make_broker()
    assign_object_ids(broker, "queue", [ObjectName("/", "a"), ObjectName("/", "b")], 1)
    assign_object_ids(broker, "queue", [ObjectName("/", "b"), ObjectName("x", "b"), ObjectName("/", "a")], 2)
    assign_object_ids(broker, "vhost", [ObjectName("", "/")], 3)
    assign_object_ids(other, "queue", [ObjectName("/", "z")], 4)
    found = load_fresh_directory(broker)
    assert found.by_name["queue"] == {ObjectName("/", "a"): 0, ObjectName("/", "b"): 1, ObjectName("x", "b"): 2}
    assert found.get_object_id("vhost", "", "/") == 0
    assert load_fresh_directory(other).get_object_id("queue", "/", "z") == 0
    assert found.get_object_id("queue", "/", "nobody") is None
    assert found.get_object("queue", 99) is None
    assert found.by_slot["queue"][2].first_seen_ms == 2


def test_ids_are_assigned_in_batches() -> None:
    broker = make_broker()
    names = [ObjectName("/", f"q{number}") for number in range(2 * BATCH + 3)]
    assign_object_ids(broker, "queue", names, 1)
    found = load_fresh_directory(broker)
    assert sorted(found.by_slot["queue"]) == list(range(len(names)))
    assert ObjectRevision.objects.get(broker=broker).value == 3


def test_redeclared_queue_keeps_its_id() -> None:
    broker = make_broker()
    assign_object_ids(broker, "queue", [ObjectName("/", "a"), ObjectName("/", "b")], 1)
    save_object_details_and_deletions(broker, "queue", {}, {0: 500})
    assert load_fresh_directory(broker).by_slot["queue"][0].gone_ms == 500
    assign_object_ids(broker, "queue", [ObjectName("/", "c")], 2)
    save_object_details_and_deletions(broker, "queue", {0: b'{"type":"quorum"}'}, {0: None})
    found = load_fresh_directory(broker)
    assert found.get_object_id("queue", "/", "a") == 0
    assert (found.by_slot["queue"][0].gone_ms, found.by_slot["queue"][0].detail) == (None, b'{"type":"quorum"}')
    assert found.get_object_id("queue", "/", "c") == 2


def test_only_changed_objects_are_written() -> None:
    broker = make_broker()
    assign_object_ids(broker, "queue", [ObjectName("/", name) for name in "abc"], 1)
    assert save_object_details_and_deletions(broker, "queue", {0: b'{"type":"classic"}', 1: b"{}"}, {2: None}) == 1
    before = ObjectRevision.objects.get(broker=broker).value
    assert save_object_details_and_deletions(broker, "queue", {0: b'{"type":"classic"}'}, {}) == 0
    assert save_object_details_and_deletions(broker, "queue", {77: b"{}"}, {78: 1}) == 0
    assert ObjectRevision.objects.get(broker=broker).value == before
    assert BrokerObject.objects.filter(broker=broker, revision=before).count() == 1


def test_refresh_loads_only_changed_objects() -> None:
    broker = make_broker()
    assign_object_ids(broker, "queue", [ObjectName("/", "a"), ObjectName("/", "b")], 1)
    found = load_fresh_directory(broker)
    untouched = found.by_slot["queue"][1]
    assert not found.refresh()
    save_object_details_and_deletions(broker, "queue", {0: b'{"type":"stream"}'}, {})
    assert found.refresh()
    assert found.by_slot["queue"][0].detail == b'{"type":"stream"}'
    assert found.by_slot["queue"][1] is untouched


def test_deleted_objects_are_evicted_from_memory() -> None:
    broker = make_broker()
    assign_object_ids(broker, "queue", [ObjectName("/", "a"), ObjectName("/", "b"), ObjectName("/", "c")], 1)
    save_object_details_and_deletions(broker, "queue", {}, {0: 500})
    found = ObjectIndex(broker.id)
    found.refresh()
    assert sorted(found.by_slot["queue"]) == [1, 2]  # deleted before this process started
    save_object_details_and_deletions(broker, "queue", {}, {1: 1000})
    found.refresh()
    assert found.list_evictable_object_ids("queue", 1000) == []  # kept until its readers have seen the deletion
    assert found.list_evictable_object_ids("queue", 1_000_000) == [1]
    found.evict_objects("queue", [1])
    assert (found.by_slot["queue"].keys(), found.by_name["queue"]) == ({2}, {ObjectName("/", "c"): 2})
    assign_object_ids(broker, "queue", [ObjectName("/", "a"), ObjectName("/", "b")], 2)
    found.refresh()
    assert found.by_name["queue"] == {ObjectName("/", "a"): 0, ObjectName("/", "b"): 1, ObjectName("/", "c"): 2}


def test_objects_with_unusual_names_get_distinct_ids() -> None:
    broker = make_broker()
    names = [ObjectName("/", name) for name in ("", " ", "<script>", "a/b%2F", "é🐇\u202e", "x" * 255, "A", "a", "a ")]
    assign_object_ids(broker, "exchange", names, 1)
    found = load_fresh_directory(broker)
    assert [found.get_object_id("exchange", *name) for name in names] == list(range(len(names)))


NAMES = st.lists(st.builds(ObjectName, st.sampled_from(["/", "v"]), st.sampled_from(["a", "b", "c", "d"])), max_size=6)


class TestSlots(TestCase):  # type: ignore[misc]
    @hypothesis_settings(max_examples=25, deadline=None)
    @given(st.lists(NAMES, max_size=5))
    def test_object_ids_are_unique_and_stable(self, rounds: list[list[ObjectName]]) -> None:
        broker = make_broker()
        first: dict[ObjectName, int] = {}
        for number, names in enumerate(rounds):
            assign_object_ids(broker, "queue", names, number)
            found = load_fresh_directory(broker).by_name.get("queue", {})
            assert {name: found[name] for name in first} == first
            first = dict(found)
        assert sorted(first.values()) == list(range(len(first)))


def test_concurrent_update_is_not_overwritten(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    assign_object_ids(broker, "queue", [ObjectName("/", "orders")], 1)
    plain = slots._lock_revision_row

    def lock_after_concurrent_write(broker: Broker) -> ObjectRevision:
        # Another process held the lock until now, and marked the object as gone.
        monkeypatch.setattr(slots, "_lock_revision_row", plain)
        save_object_details_and_deletions(broker, "queue", {}, {0: 5})
        return plain(broker)

    monkeypatch.setattr(slots, "_lock_revision_row", lock_after_concurrent_write)
    save_object_details_and_deletions(broker, "queue", {0: b'{"a":1}'}, {})
    row = BrokerObject.objects.get(broker=broker, slot=0)
    assert (bytes(row.detail), row.gone_ms) == (b'{"a":1}', 5)


def test_changing_a_copy_does_not_affect_the_original() -> None:
    broker = make_broker()
    assign_object_ids(broker, "queue", [ObjectName("/", "a")], 1)
    directory = load_fresh_directory(broker)
    copy = directory.copy()
    assert (copy.revision, copy.by_slot, copy.by_name) == (directory.revision, directory.by_slot, directory.by_name)
    assign_object_ids(broker, "queue", [ObjectName("/", "b")], 2)
    copy.refresh()
    assert copy.get_object_id("queue", "/", "b") == 1
    assert directory.get_object_id("queue", "/", "b") is None
    assert directory.refresh()
    assert (copy.revision, copy.by_slot, copy.by_name) == (directory.revision, directory.by_slot, directory.by_name)
