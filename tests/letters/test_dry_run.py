"""Whether a letter that was sent to one queue is lost when its consumer rejects it again."""

from __future__ import annotations

from typing import Any

from brokers.messages.replay.dry_run import lost_if_rejected
from brokers.rabbitmq.structs import Binding, Exchange, Policy, Queue
from brokers.topology.reading import Topology
from tests.support.cases import all_cases

DLX = {"x-dead-letter-exchange": "dlx"}
AT_LEAST_ONCE = {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}


def lost(arguments: dict[str, Any], binding: str = "orders", kind: str = "classic", **policy: str) -> str:
    """Ask for a queue `work`. Its letters may go to the exchange `dlx`, which sends one key to the queue `dead`."""
    queues = [Queue(name="work", type=kind, arguments=arguments, policy="letters"), Queue(name="dead")]
    to_dead = Binding(source="dlx", destination="dead", destination_type="queue", routing_key=binding)
    letters = Policy(name="letters", definition={name.replace("_", "-"): value for name, value in policy.items()})
    exchanges = {"dlx": Exchange(name="dlx", type="topic")}
    return lost_if_rejected(
        "work", Topology({one.name: one for one in queues}, exchanges, (to_dead,), {"letters": letters})
    )


@all_cases(
    ("arguments", "key"),
    [(DLX, "work"), (DLX | {"x-dead-letter-routing-key": "other"}, "other")],
)
def test_it_names_the_key_that_has_no_binding(arguments: dict[str, Any], key: str) -> None:
    assert lost(arguments).startswith(
        f"work dead-letters to exchange dlx, which has no binding for the routing key {key}."
    )


def test_it_finds_a_dead_letter_exchange_that_a_policy_sets() -> None:
    assert "exchange dlx" in lost({}, dead_letter_exchange="dlx")
    assert not lost({}, dead_letter_exchange="dlx", dead_letter_routing_key="orders")


def test_it_names_the_queue_that_the_default_exchange_needs() -> None:
    assert lost({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "gone"}).endswith(
        "Declare a queue named gone first."
    )


@all_cases(
    ("arguments", "binding", "kind"),
    [
        ({}, "orders", "classic"),
        (DLX, "work", "classic"),
        (DLX, "#", "classic"),
        (DLX | {"x-dead-letter-routing-key": "orders"}, "orders", "classic"),
        (DLX | AT_LEAST_ONCE, "orders", "quorum"),
        (DLX, "orders", "stream"),
    ],
)
def test_it_says_nothing_where_no_letter_is_lost_for_its_key(
    arguments: dict[str, Any], binding: str, kind: str
) -> None:
    assert not lost(arguments, binding, kind)
