"""Tests for servers that implement only part of the management API."""

import math
from typing import Any

import pytest
from django.test import Client

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling import poll
from brokers.polling.models import PollState
from brokers.polling.responses import costs
from brokers.polling.state import Condition, get_broker_state
from brokers.problems.broker_problems import load_broker_problems
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import Poll, load_detail, load_directory, load_latest_snapshot
from tests.support.builders import make_broker, make_user
from tests.support.simulated.misbehaving import Behaviour, misbehaving_server, respond_with, route_by_path
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)

# A LavinMQ-style response: its own version field, no Prometheus listener and fewer fields.
OVERVIEW: dict[str, Any] = {
    "lavinmq_version": "2.4.1",
    "node": "hare",
    "listeners": [{"ip_address": "::", "port": 5672, "protocol": "amqp"}],
    "object_totals": {"channels": 2, "connections": 1, "consumers": 3, "exchanges": 9, "queues": 2},
    "queue_totals": {"messages": 12, "messages_ready": 10, "messages_unacked": 2},
    "message_stats": {"publish": 40, "ack": 30, "deliver": 35},
}
QUEUES: list[dict[str, Any]] = [
    {
        "name": "orders",
        "vhost": "/",
        "durable": True,
        "arguments": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "graveyard"},
        "messages_ready": 7,
        "messages_unacknowledged": 2,
        "consumers": 3,
        "state": "running",
        "message_stats": {"publish": 20, "ack": 15},
    },
    {"name": "graveyard", "vhost": "/", "messages_ready": 3, "messages_unacknowledged": 0, "consumers": 0},
]


def build_api_routes(**paths: Any) -> Behaviour:
    """Answer these parts of the API, and 404 for all others."""
    return route_by_path(
        {f"/api/{name.replace('_', '-')}": one if callable(one) else respond_with(one) for name, one in paths.items()}
    )


LIKE_LAVINMQ: dict[str, Any] = {
    "overview": OVERVIEW,
    "queues": QUEUES,
    "vhosts": [{"name": "/"}],
    "exchanges": [{"name": name, "vhost": "/", "type": "direct"} for name in ("", "amq.direct")],
    "policies": [],
    "bindings": [],
}


def make_broker_at(url: str) -> Broker:
    return make_broker("hare", management_url=url)


def test_lavinmq_metrics_are_collected(tick: Poll) -> None:
    with misbehaving_server(build_api_routes(**LIKE_LAVINMQ)) as there:
        row = make_broker_at(there.url)
        assert tick(row) == poll.PollOutcome.STORED
        snapshot = load_latest_snapshot(row)
        slots = load_directory(row).by_name[Kind.QUEUE]
        state = PollState.objects.get(broker=row)
        orders = {slot for name, slot in slots.items() if name.name == "orders"}.pop()

        queue = snapshot.table(Kind.QUEUE)
        assert [queue.value(orders, name) for name in ("ready", "unacked", "consumers")] == [7, 2, 3]
        assert (queue.value(orders, "published"), queue.value(orders, "acknowledged")) == (20, 15)
        # An unreported metric is unknown, not zero.
        assert math.isnan(queue.value(orders, "redelivered"))
        assert math.isnan(snapshot.table(Kind.VHOST).value(0, "published"))
        total = snapshot.table(Kind.BROKER)
        assert [total.value(0, name) for name in ("ready", "unacked", "queues", "connections")] == [10, 2, 2, 1]
        assert state.unknown["queue.redelivered"] == "LavinMQ does not report this metric."
        assert "Not found on" in state.unknown["node.memory_used"]
        assert "no Prometheus endpoint" in state.unknown["broker.dead_lettered"]
        assert any("LavinMQ" in detail for detail in costs.decode_costs(state.measures).plan)


def test_unsupported_endpoint_is_requested_only_once(tick: Poll) -> None:
    with misbehaving_server(build_api_routes(**LIKE_LAVINMQ)) as there:
        row = make_broker_at(there.url)
        for _ in range(3):
            assert tick(row) == poll.PollOutcome.STORED
        assert there.paths.count("/api/nodes") == 1
        assert "node.memory_used" in PollState.objects.get(broker=row).unknown


def test_definitions_are_stored_even_if_some_endpoints_are_missing(tick: Poll, read: Poll) -> None:
    with misbehaving_server(build_api_routes(**LIKE_LAVINMQ)) as there:
        row = make_broker_at(there.url)
        tick(row)
        assert read(row) == poll.PollOutcome.STORED
        state = PollState.objects.get(broker=row)
        assert "did not report its operator policies" in state.definitions_error
        assert "did not report its nodes" in state.definitions_error
        assert load_detail(row, Kind.QUEUE, "/", "graveyard").dead_letters_of == ("orders",)
        assert load_detail(row, Kind.VHOST, "", "/").readable is True


def test_known_objects_are_kept_if_listing_them_fails(tick: Poll, read: Poll) -> None:
    with misbehaving_server(build_api_routes(**LIKE_LAVINMQ)) as there:
        row = make_broker_at(there.url)
        tick(row)
        read(row)
    broken = {**LIKE_LAVINMQ, "queues": respond_with("oops", 500), "bindings": respond_with("oops", 500)}
    with misbehaving_server(build_api_routes(**broken)) as there:
        Broker.objects.filter(id=row.id).update(management_url=there.url, revision=2)
        row.refresh_from_db()
        assert read(row) == poll.PollOutcome.STORED
    assert all(known.gone_ms is None for known in load_directory(row).by_slot[Kind.QUEUE].values())
    assert load_detail(row, Kind.QUEUE, "/", "graveyard").dead_letters_of == ("orders",)
    assert "did not report its queues" in PollState.objects.get(broker=row).definitions_error


def test_missing_monitoring_tag_is_reported(tick: Poll) -> None:
    refused = respond_with({"error": "not_authorised", "reason": "Not monitor user"}, 401)
    overview = {
        **OVERVIEW,
        "lavinmq_version": None,
        "rabbitmq_version": "4.0.5",
        "rates_mode": "basic",
        "listeners": None,
    }
    with misbehaving_server(build_api_routes(**{**LIKE_LAVINMQ, "overview": overview, "nodes": refused})) as there:
        row = make_broker_at(there.url)
        assert tick(row) == poll.PollOutcome.STORED
        assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "ready") == 10
        assert "requires the monitoring tag" in PollState.objects.get(broker=row).unknown["node.memory_used"]


def test_totals_are_unknown_if_a_queue_depth_is_missing(tick: Poll) -> None:
    silent = [QUEUES[0], {"name": "graveyard", "vhost": "/"}]
    overview = {**OVERVIEW, "queue_totals": {}}
    with misbehaving_server(build_api_routes(**{**LIKE_LAVINMQ, "queues": silent, "overview": overview})) as there:
        row = make_broker_at(there.url)
        assert tick(row) == poll.PollOutcome.STORED
        snapshot = load_latest_snapshot(row)
        assert math.isnan(snapshot.table(Kind.VHOST).value(0, "ready"))
        assert math.isnan(snapshot.table(Kind.BROKER).value(0, "ready"))


def test_poll_fails_only_if_no_response_is_usable(tick: Poll) -> None:
    with misbehaving_server(build_api_routes(overview=OVERVIEW)) as there:
        row = make_broker_at(there.url)
        overview_alone = tick(row)
        assert overview_alone == poll.PollOutcome.STORED
        assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "ready") == 10
    with misbehaving_server(
        respond_with("<html><title>Router login</title></html>", content_type="text/html")
    ) as there:
        Broker.objects.filter(id=row.id).update(management_url=there.url, revision=2)
        row.refresh_from_db()
        assert tick(row) == poll.PollOutcome.FAILED
        assert "Router login" in PollState.objects.get(broker=row).error_detail


def test_server_that_returns_the_overview_for_every_path_is_not_live(tick: Poll) -> None:
    with misbehaving_server(respond_with(OVERVIEW)) as there:
        row = make_broker_at(there.url)
        assert {tick(row) for _ in range(3)} == {poll.PollOutcome.FAILED}
    state = get_broker_state(Broker.objects.get(), now_ms())
    assert state.condition is Condition.UNREACHABLE
    assert "is not a RabbitMQ management API" in state.reason


@pytest.mark.parametrize("status", [404, 504])
def test_unreadable_queue_list_is_a_problem_with_its_reason(tick: Poll, client: Client, status: int) -> None:
    with misbehaving_server(build_api_routes(**LIKE_LAVINMQ | {"queues": respond_with("", status)})) as there:
        row = make_broker_at(there.url)
        for _ in range(2):
            assert tick(row) is poll.PollOutcome.STORED
            assert str(status) in get_broker_state(Broker.objects.get(), now_ms()).reason
    problems = load_broker_problems(Broker.objects.get(), now_ms()).problems
    assert [problem.fault.code for problem in problems] == ["queues_unreadable"]
    client.force_login(make_user("viewer", Role.VIEWER))
    page = read_html(client.get("/", follow=True))
    assert "Queue metrics unavailable" in page
    assert "No problems" not in page


def test_zero_capacity_on_4_3_is_unknown_until_the_queue_is_known_to_be_classic(tick: Poll, read: Poll) -> None:
    def poll_unknown() -> set[str]:
        assert tick(row) is poll.PollOutcome.STORED
        table, slots = load_latest_snapshot(row).table(Kind.QUEUE), load_directory(row).by_name[Kind.QUEUE]
        return {name.name for name, slot in slots.items() if math.isnan(table.value(slot, "capacity"))}

    overview = OVERVIEW | {"lavinmq_version": None, "rabbitmq_version": "4.3.6"}
    queues = [QUEUES[0] | {"name": kind, "type": kind, "consumer_capacity": 0} for kind in ("classic", "quorum")]
    with misbehaving_server(build_api_routes(**LIKE_LAVINMQ | {"overview": overview, "queues": queues})) as there:
        row = make_broker_at(there.url)
        assert poll_unknown() == {"classic", "quorum"}
        read(row)
        assert poll_unknown() == {"quorum"}
