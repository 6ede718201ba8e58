"""Tests for the separate poll that reads a broker's definitions."""

from collections.abc import Iterator

import pytest

from brokers.core import by_broker
from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling import claims, poll
from brokers.polling.models import PollState
from brokers.polling.responses import costs
from brokers.rabbitmq.http.session import Limits
from brokers.registry import connections, services
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.settings import BrokerInput
from tests.brokers.polling.conftest import Poll, get_gone_ms, load_detail, load_directory, load_latest_snapshot
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.misbehaving import (
    Behaviour,
    misbehaving_server,
    never_respond,
    respond_with,
    route_by_path,
)
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def watched(broker: TestBroker, watcher: tuple[str, str]) -> Broker:
    """The real broker, registered with a monitoring user that can access the test's vhost."""
    return services.add_broker(
        BrokerInput(name="shop", management_url=broker.management, username=watcher[0], password=watcher[1])
    )


@pytest.fixture
def closed_vhost(broker: TestBroker) -> Iterator[str]:
    """A vhost in which the monitoring user has no permissions."""
    name = broker.make_vhost("closed")
    yield name
    broker.delete_vhost(name)


def declare(broker: TestBroker, vhost: str, name: str, **arguments: object) -> None:
    broker.api(
        "PUT",
        f"queues/{vhost}/{name}",
        {"durable": True, "arguments": {key.replace("_", "-"): value for key, value in arguments.items()}},
    )


def test_declared_objects_and_policies_are_stored(
    broker: TestBroker, vhost: str, watched: Broker, tick: Poll, read: Poll
) -> None:
    declare(broker, vhost, "orders", x_queue_type="quorum", x_dead_letter_exchange="dlx")
    declare(broker, vhost, "orders.dead", x_queue_type="classic")
    declare(broker, vhost, "orders.wait", x_message_ttl=1000, x_dead_letter_exchange="", x_dead_letter_routing_key="o")
    broker.api("PUT", f"exchanges/{vhost}/dlx", {"type": "topic", "durable": True})
    broker.api("POST", f"bindings/{vhost}/e/dlx/q/orders.dead", {"routing_key": "#"})
    limits = {"pattern": "^orders$", "apply-to": "queues", "definition": {"max-length": 9, "message-ttl": 60000}}
    broker.api("PUT", f"policies/{vhost}/limits", limits)
    broker.api(
        "PUT",
        f"operator-policies/{vhost}/house",
        {"pattern": ".*", "apply-to": "queues", "definition": {"max-length": 5}},
    )
    # A node that has just started doesn't report its plugins yet.
    wait_until(lambda: broker.api("GET", "nodes")[0].get("enabled_plugins"), 30, "the node tells its plugins")
    tick(watched)

    assert read(watched) == poll.PollOutcome.STORED

    orders = load_detail(watched, Kind.QUEUE, vhost, "orders")
    assert (orders.type, orders.durable, orders.state) == ("quorum", True, "running")
    assert orders.arguments["x-dead-letter-exchange"] == "dlx"
    assert (orders.policy, orders.operator_policy) == ("limits", "house")
    assert orders.effective_policy == {"max-length": 5, "message-ttl": 60000}
    assert orders.node in {node["name"] for node in broker.nodes}
    assert orders.members == (orders.node,)
    dead = load_detail(watched, Kind.QUEUE, vhost, "orders.dead")
    assert (dead.type, dead.dead_letters_of, dead.dead_letter_sources) == ("classic", ("orders",), 1)
    assert (dead.policy, dead.operator_policy, dead.effective_policy) == (None, "house", {"max-length": 5})
    assert dead.named_like_dlq
    waits = load_detail(watched, Kind.QUEUE, vhost, "orders.wait")
    assert (waits.waits, waits.dead_letters_of, dead.waits, orders.waits) == (True, (), False, False)
    assert load_detail(watched, Kind.EXCHANGE, vhost, "dlx").type == "topic"
    seen = load_detail(watched, Kind.VHOST, "", vhost)
    assert seen.readable is True
    assert [one.name for one in seen.policies] == ["limits"]
    assert [one.definition for one in seen.operator_policies] == [{"max-length": 5}]
    node = load_detail(watched, Kind.NODE, "", orders.node)
    assert node.rabbitmq_version.startswith(broker.version)
    assert "rabbitmq_management" in node.plugins
    state = PollState.objects.get(broker=watched)
    assert state.definitions_error == ""
    assert state.definitions_ms > 0
    assert state.definitions_due_ms >= state.definitions_ms + 60_000
    assert (state.definitions_claim, state.definitions_claimed_until_ms) == ("", 0)
    cost = costs.decode_costs(state.definitions_measures)
    assert cost.rows["queue"] >= 2
    assert any("queues" in call.what and call.bytes for call in cost.calls)


def test_node_is_recorded_for_every_queue_type(
    broker: TestBroker, vhost: str, watched: Broker, tick: Poll, read: Poll
) -> None:
    for kind in ("classic", "quorum", "stream"):
        declare(broker, vhost, kind, x_queue_type=kind)
    tick(watched)
    read(watched)
    nodes = {node["name"] for node in broker.nodes}
    for kind in ("classic", "quorum", "stream"):
        found = load_detail(watched, Kind.QUEUE, vhost, kind)
        assert (found.type, found.state, found.exclusive) == (kind, "running", False)
        assert found.node in nodes


def test_queue_removed_from_the_broker_is_marked_as_deleted(
    broker: TestBroker, vhost: str, watched: Broker, tick: Poll, read: Poll
) -> None:
    declare(broker, vhost, "orders")
    declare(broker, vhost, "parcels")
    tick(watched)
    read(watched)
    slot = load_directory(watched).get_object_id(Kind.QUEUE, vhost, "orders")

    broker.api("DELETE", f"queues/{vhost}/orders")
    tick(watched)
    read(watched)
    assert get_gone_ms(watched, Kind.QUEUE, vhost, "orders") is not None
    assert get_gone_ms(watched, Kind.QUEUE, vhost, "parcels") is None

    declare(broker, vhost, "orders")
    tick(watched)
    read(watched)
    assert get_gone_ms(watched, Kind.QUEUE, vhost, "orders") is None
    assert load_directory(watched).get_object_id(Kind.QUEUE, vhost, "orders") == slot


def test_objects_in_a_deleted_vhost_are_marked_as_deleted(
    broker: TestBroker, vhost: str, watched: Broker, tick: Poll, read: Poll
) -> None:
    declare(broker, vhost, "orders")
    tick(watched)
    read(watched)

    broker.delete_vhost(vhost)
    tick(watched)
    read(watched)

    assert get_gone_ms(watched, Kind.VHOST, "", vhost) is not None
    assert get_gone_ms(watched, Kind.QUEUE, vhost, "orders") is not None
    assert get_gone_ms(watched, Kind.EXCHANGE, vhost, "amq.topic") is not None


def test_inaccessible_vhost_is_marked_unreadable(
    broker: TestBroker, vhost: str, closed_vhost: str, watched: Broker, tick: Poll, read: Poll
) -> None:
    declare(broker, closed_vhost, "hidden")
    tick(watched)
    assert read(watched) == poll.PollOutcome.STORED

    assert load_detail(watched, Kind.VHOST, "", closed_vhost).readable is False
    assert load_detail(watched, Kind.VHOST, "", closed_vhost).policies is None
    assert load_detail(watched, Kind.VHOST, "", vhost).readable is True
    # Prometheus reports the queue but the management API doesn't, so it exists with an unknown type.
    assert get_gone_ms(watched, Kind.QUEUE, closed_vhost, "hidden") is None
    assert load_detail(watched, Kind.QUEUE, closed_vhost, "hidden").type is None

    broker.api("PUT", f"permissions/{closed_vhost}/{watched.username}", {"configure": "", "write": "", "read": ""})
    read(watched)
    assert load_detail(watched, Kind.VHOST, "", closed_vhost).readable is True
    assert load_detail(watched, Kind.QUEUE, closed_vhost, "hidden").type == "classic"


def test_only_changed_objects_are_written(
    broker: TestBroker, vhost: str, watched: Broker, tick: Poll, read: Poll
) -> None:
    for name in ("a", "b", "c"):
        declare(broker, vhost, name)
    tick(watched)
    read(watched)
    before = dict(BrokerObject.objects.filter(vhost=vhost, kind="queue").values_list("name", "revision"))

    broker.api(
        "PUT", f"policies/{vhost}/one", {"pattern": "^b$", "apply-to": "queues", "definition": {"max-length": 1}}
    )
    read(watched)

    after = dict(BrokerObject.objects.filter(vhost=vhost, kind="queue").values_list("name", "revision"))
    assert {name for name in after if after[name] != before[name]} == {"b"}


def test_definitions_are_fetched_only_from_responsive_brokers(watched: Broker, tick: Poll) -> None:
    now = now_ms()
    assert claims.list_broker_ids_due_for_poll(now, claims.PollType.DEFINITIONS) == []
    tick(watched)
    assert claims.list_broker_ids_due_for_poll(now, claims.PollType.DEFINITIONS) == [watched.id]
    PollState.objects.update(failures=1)
    assert claims.list_broker_ids_due_for_poll(now, claims.PollType.DEFINITIONS) == []


def test_editing_a_broker_discards_definitions_being_fetched(
    watched: Broker, tick: Poll, monkeypatch: pytest.MonkeyPatch
) -> None:
    tick(watched)
    claimed = claims.claim_poll(watched.id, now_ms(), claims.PollType.DEFINITIONS)
    assert claimed is not None
    from brokers.polling.definitions import refresh as definitions  # noqa: PLC0415

    real = definitions.fetch_definitions

    def read_then_edit(clients: object, **options: object) -> object:
        found = real(clients, **options)  # type: ignore[arg-type]
        Broker.objects.filter(id=watched.id).update(revision=99)
        return found

    monkeypatch.setattr(definitions, "fetch_definitions", read_then_edit)
    assert definitions.refresh_definitions(watched.id, claimed.token) == poll.PollOutcome.LOST
    assert PollState.objects.get(broker=watched).definitions_ms == 0


def test_new_queue_missing_from_definitions_is_not_marked_deleted(
    broker: TestBroker, vhost: str, watched: Broker, tick: Poll, read: Poll, monkeypatch: pytest.MonkeyPatch
) -> None:
    declare(broker, vhost, "orders")
    tick(watched)
    read(watched)
    tick(watched)
    slot = load_directory(watched).get_object_id(Kind.QUEUE, vhost, "orders")
    assert slot is not None
    assert load_latest_snapshot(watched).table(Kind.QUEUE).value(slot, "ready") == 0
    from brokers.rabbitmq.management.client import Management  # noqa: PLC0415

    real = Management.list_queue_definitions
    monkeypatch.setattr(
        Management, "list_queue_definitions", lambda api: [one for one in real(api) if one.name != "orders"]
    )
    read(watched)
    assert get_gone_ms(watched, Kind.QUEUE, vhost, "orders") is None  # it is new, and the list may be older


def test_deleted_queue_is_dropped_even_if_metrics_remain(
    broker: TestBroker, vhost: str, watched: Broker, tick: Poll, read: Poll, monkeypatch: pytest.MonkeyPatch
) -> None:
    declare(broker, vhost, "orders")
    tick(watched)
    read(watched)
    BrokerObject.objects.filter(name="orders", vhost=vhost).update(first_seen_ms=0)
    by_broker.clear_broker_caches()
    slot = load_directory(watched).get_object_id(Kind.QUEUE, vhost, "orders")
    from brokers.rabbitmq.management.client import Management  # noqa: PLC0415

    real = Management.list_queue_definitions
    with monkeypatch.context() as patched:
        patched.setattr(
            Management, "list_queue_definitions", lambda api: [one for one in real(api) if one.name != "orders"]
        )
        read(watched)
    assert get_gone_ms(watched, Kind.QUEUE, vhost, "orders") is not None
    tick(watched)
    assert slot not in load_latest_snapshot(watched).table(Kind.QUEUE).slots
    read(watched)
    tick(watched)
    assert slot in load_latest_snapshot(watched).table(Kind.QUEUE).slots


def test_definitions_timeout_is_reported_and_retried(monkeypatch: pytest.MonkeyPatch, tick: Poll, read: Poll) -> None:
    monkeypatch.setattr(connections, "LIST_LIMITS", Limits(connect=1, read=0.8, total=0.9))
    paths: dict[str, Behaviour] = {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5", "queue_totals": {}}),
        "/api/queues": respond_with([]),
        "/api/exchanges": respond_with([]),
    }
    with misbehaving_server(route_by_path(paths)) as there:
        row = make_broker(management_url=there.url)
        assert tick(row) is poll.PollOutcome.STORED
        paths["/api/overview"] = never_respond
        began = now_ms()
        assert read(row) is poll.PollOutcome.FAILED
    state = PollState.objects.get(broker=row)
    assert "did not finish responding" in state.definitions_error
    assert began <= state.definitions_due_ms - 60_000 <= now_ms()
