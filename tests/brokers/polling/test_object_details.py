"""Tests for the queue details derived from definitions: dead-letter sources, retry queues and state."""

import msgspec
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.polling.definitions.object_details import convert_definitions_to_object_details
from brokers.rabbitmq.management.structs import Binding, Policy, Queue
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject, ObjectName
from brokers.status.details import get_queue_traits
from tests.support.cases import all_cases

CATCH_ALL = Policy(
    vhost="v",
    name="dead",
    pattern=".*",
    apply_to="queues",
    definition={"dead-letter-exchange": "", "dead-letter-routing-key": "dlq"},
)


def derive_details(
    declared: BrokerDefinitions, known: dict[ObjectName, KnownObject] | None = None
) -> dict[str, QueueDetail]:
    found = convert_definitions_to_object_details(declared, {Kind.QUEUE: known or {}}).details[Kind.QUEUE]
    return {name.name: msgspec.json.decode(raw, type=QueueDetail) for name, raw in found.items()}


def make_queue(name: str, kind: str = "classic", **arguments: object) -> Queue:
    return Queue(name=name, vhost="v", type=kind, policy="dead", arguments=arguments)


def make_definitions(*queues: Queue) -> BrokerDefinitions:
    return BrokerDefinitions(
        policies=[CATCH_ALL], exchanges=[], queues=list(queues), bindings=[], bindings_wanted=True, closed=frozenset()
    )


def test_streams_are_not_listed_as_feeding_a_dlq() -> None:
    found = derive_details(make_definitions(make_queue("orders"), make_queue("log", "stream"), make_queue("dlq")))
    assert (found["dlq"].dead_letters_of, found["dlq"].dead_letter_sources) == (("orders",), 1)


@pytest.mark.parametrize(
    ("name", "is_expiring", "stored", "waits"),
    [
        ("taskiq.delay", False, QueueDetail(), True),
        ("later", True, QueueDetail(), True),
        ("later", False, QueueDetail(), False),
        ("later", False, QueueDetail(waits=True), True),
        ("later", False, QueueDetail(waits=True, arguments={"x-message-ttl": 5000}), False),
        ("taskiq.delay", True, QueueDetail(last_clients=("worker",)), False),
    ],
)
def test_delay_queue_without_a_ttl_of_its_own(name, is_expiring, stored, waits):
    route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders"}
    declared = make_definitions(make_queue("orders"), make_queue(name, **route), make_queue("dlq"))
    known = {
        ObjectName("v", queue): KnownObject(slot, "v", queue, msgspec.json.encode(detail), 0, None)
        for slot, (queue, detail) in enumerate({name: stored, "orders": QueueDetail(last_clients=("worker",))}.items())
    }
    found = convert_definitions_to_object_details(declared, {Kind.QUEUE: known}, is_expiring=lambda _: is_expiring)
    assert msgspec.json.decode(found.details[Kind.QUEUE][ObjectName("v", name)], type=QueueDetail).waits == waits


def test_queue_details_are_kept_if_bindings_cannot_be_fetched() -> None:
    retry = {"x-message-ttl": 5000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders"}
    whole = make_definitions(make_queue("orders"), make_queue("orders.retry", **retry), make_queue("dlq"))
    before = derive_details(whole)
    assert (before["orders.retry"].waits, before["orders"].waits, before["dlq"].waits) == (True, False, False)
    known = {
        ObjectName("v", name): KnownObject(slot, "v", name, msgspec.json.encode(detail), 0, None)
        for slot, (name, detail) in enumerate(before.items())
    }
    whole.bindings = None
    assert derive_details(whole, known) == before


@all_cases(
    ("state", "members", "online", "told"),
    [
        ("live", None, None, "running"),
        ("live", ["a", "b", "c"], ["a", "b"], "running"),
        ("live", ["a", "b", "c"], ["c"], "minority"),
        ("live", ["a", "b", "c"], [], "down"),
        ("down", ["a", "b", "c"], ["a", "b"], "running"),  # only the last leader is offline
        ("down", ["a", "b", "c"], [], "down"),
        ("down", None, None, "down"),
        ("crashed", ["a"], ["a"], "crashed"),
        ("minority", ["a", "b", "c"], ["a", "b"], "minority"),
        (None, None, None, None),
    ],
)
def test_replicated_queue_needs_a_majority_online(
    state: str | None, members: list[str] | None, online: list[str] | None, told: str | None
) -> None:
    seen = Queue(name="orders", vhost="v", type="quorum", state=state, members=members, online=online)
    assert derive_details(make_definitions(seen))["orders"].state == told


def test_possible_dlq_needs_no_consumer_while_exchanges_are_unreadable() -> None:
    declared = make_definitions(make_queue("orders", **{"x-dead-letter-exchange": "dlx"}), make_queue("parking"))
    declared.exchanges = None
    declared.bindings = [Binding(vhost="v", source="dlx", destination="parking", destination_type="queue")]
    known: dict[ObjectName, KnownObject] = {}
    for _ in range(2):
        known = {
            ObjectName("v", name): KnownObject(0, "v", name, msgspec.json.encode(detail), 0, None)
            for name, detail in derive_details(declared, known).items()
        }
        assert [queue.name for queue in known.values() if get_queue_traits(queue).needs_consumer] == ["orders"]
