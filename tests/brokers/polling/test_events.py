"""Tests for detecting node and alarm events between polls."""

from itertools import pairwise
from typing import Any

import pytest

from brokers.polling import poll
from brokers.polling.models import BrokerEvent
from brokers.polling.snapshot.events import (
    Event,
    EventKind,
    PolledBroker,
    PolledNode,
    detect_broker_events,
    merge_broker_status,
)
from tests.brokers.polling.conftest import Poll
from tests.support.builders import make_broker
from tests.support.simulated.misbehaving import Behaviour, misbehaving_server, respond_with, route_by_path

UP, DOWN = PolledNode(running=True), PolledNode(running=False)
ALARMED = PolledNode(running=True, memory_alarm=True)


def detect_events(*polls: PolledBroker) -> list[list[Event]]:
    """Return the events of each poll after the first, compared with the merged earlier polls."""
    merged = [polls[0]]
    for one in polls[1:]:
        merged.append(merge_broker_status(merged[-1], one))
    return [detect_broker_events(before, after) for (before, _), after in zip(pairwise(merged), polls[1:], strict=True)]


def list_kinds(events: list[Event]) -> list[tuple[EventKind, str]]:
    return [(event.kind, event.node) for event in events]


def test_unknown_partition_status_creates_no_events() -> None:
    apart, whole = PolledNode(running=True, partitions=("b",)), PolledNode(running=True, partitions=())
    polls = [PolledBroker("4.3.6", {"a": one}) for one in (whole, apart, UP, DOWN, apart, whole)]
    assert [[kind for kind, _ in list_kinds(events)] for events in detect_events(*polls)] == [
        [EventKind.PARTITION],
        [],
        [EventKind.NODE_DOWN],
        [EventKind.NODE_UP],
        [EventKind.PARTITION_HEALED],
    ]


def test_node_changes_are_reported() -> None:
    both, one = PolledBroker("4.3.6", {"a": UP, "b": UP}), PolledBroker("4.3.6", {"a": UP})
    half = PolledBroker("4.3.6", {"a": UP, "b": DOWN})
    found = detect_events(both, half, half, both, one, one, both)
    assert [list_kinds(events) for events in found] == [
        [(EventKind.NODE_DOWN, "b")],
        [],
        [(EventKind.NODE_UP, "b")],
        [(EventKind.NODE_LEFT, "b")],
        [],
        [(EventKind.NODE_JOINED, "b")],
    ]


def test_restart_is_reported_even_between_polls() -> None:
    def make_poll(seconds: int, uptime_s: int) -> PolledBroker:
        node = PolledNode(running=True, started_ms=(seconds - uptime_s) * 1000, said_ms=seconds * 1000)
        return PolledBroker("4.3.6", {"a": node})

    down = PolledBroker("4.3.6", {"a": DOWN})
    # The reported uptime may be a few seconds old.
    found = detect_events(
        make_poll(1000, 600),
        make_poll(1005, 600),
        make_poll(1015, 4),
        make_poll(1020, 9),
        make_poll(1025, 9),
        down,
        make_poll(1060, 2),
    )
    assert [list_kinds(events) for events in found] == [
        [],
        [(EventKind.NODE_RESTARTED, "a")],
        [],
        [],
        [(EventKind.NODE_DOWN, "a")],
        [(EventKind.NODE_RESTARTED, "a")],
    ]


def test_each_restart_in_a_crash_loop_is_reported() -> None:
    node = [PolledNode(running=True, started_ms=at_ms - 6000, said_ms=at_ms) for at_ms in range(0, 100_000, 20_000)]
    found = detect_events(*(PolledBroker("4.3.6", {"a": one}) for one in node))
    assert [list_kinds(events) for events in found] == [[(EventKind.NODE_RESTARTED, "a")]] * 4


@pytest.mark.parametrize("seen", [{}, {"a": UP}])
def test_missing_node_list_causes_no_membership_events(seen: dict[str, PolledNode]) -> None:
    """If the node list request fails, only nodes whose Prometheus endpoint responded are known."""
    both = PolledBroker("4.3.6", {"a": UP, "b": UP})
    unlisted = PolledBroker("4.3.6", seen, listed=False)
    assert detect_events(both, unlisted, unlisted, both) == [[], [], []]
    # Nor is a node new that was not listed in the very first poll.
    assert detect_events(unlisted, both, both) == [[], []]


def test_ongoing_alarm_is_reported_once_even_if_data_is_missing() -> None:
    alarmed, blind = PolledBroker("", {"a": ALARMED}), PolledBroker("", {"a": PolledNode()})
    calm = PolledBroker("", {"a": PolledNode(running=True, memory_alarm=False)})
    found = detect_events(calm, alarmed, blind, alarmed, PolledBroker("", {}, listed=False), alarmed, calm)
    assert [list_kinds(events) for events in found] == [
        [(EventKind.MEMORY_ALARM, "a")],
        [],
        [],
        [],
        [],
        [(EventKind.MEMORY_ALARM_OVER, "a")],
    ]


@pytest.mark.django_db(transaction=True)
def test_single_failure_to_list_nodes_creates_no_events(tick: Poll) -> None:
    nodes: list[dict[str, Any]] = [{"name": name, "running": True} for name in ("a@h", "b@h")]
    paths: dict[str, Behaviour] = {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5"}),
        "/api/queues": respond_with([]),
        "/api/exchanges": respond_with([]),
        "/api/nodes": respond_with(nodes),
    }
    with misbehaving_server(route_by_path(paths)) as management:
        row = make_broker(management_url=management.url)
        assert tick(row) is poll.PollOutcome.STORED
        for answer in (respond_with("oops", 500), respond_with(nodes)):
            paths["/api/nodes"] = answer
            assert tick(row) is poll.PollOutcome.STORED
        assert [event.title for event in BrokerEvent.objects.filter(broker_id=row.id)] == []
