"""Tests for the dry run's warning that a replayed message would be lost if rejected again."""

from typing import Any

from brokers.messages.jobs.preview.target_warnings import describe_rejection_risk
from brokers.rabbitmq.management.structs import Binding, Exchange, Policy, Queue
from brokers.topology.reading import Topology
from tests.support.cases import all_cases

DLX = {"x-dead-letter-exchange": "dlx"}
AT_LEAST_ONCE = {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}


def get_loss_warning(arguments: dict[str, Any], binding: str = "orders", kind: str = "classic", **policy: str) -> str:
    """Return the warning for the queue `work`, given an exchange `dlx` that routes one key to `dead`."""
    queues = [Queue(name="work", type=kind, arguments=arguments, policy="letters"), Queue(name="dead")]
    to_dead = Binding(source="dlx", destination="dead", destination_type="queue", routing_key=binding)
    messages = Policy(name="letters", definition={name.replace("_", "-"): value for name, value in policy.items()})
    exchanges = {"dlx": Exchange(name="dlx", type="topic")}
    return describe_rejection_risk(
        "work", Topology({one.name: one for one in queues}, exchanges, (to_dead,), {"letters": messages})
    )


@all_cases(
    ("arguments", "key"),
    [(DLX, "work"), (DLX | {"x-dead-letter-routing-key": "other"}, "other")],
)
def test_warning_names_the_unbound_routing_key(arguments: dict[str, Any], key: str) -> None:
    assert get_loss_warning(arguments).startswith(
        f"work dead-letters to exchange dlx, which has no binding for the routing key {key}."
    )


def test_finds_dead_letter_exchange_set_by_policy() -> None:
    assert "exchange dlx" in get_loss_warning({}, dead_letter_exchange="dlx")
    assert not get_loss_warning({}, dead_letter_exchange="dlx", dead_letter_routing_key="orders")


def test_warning_names_the_missing_queue() -> None:
    assert get_loss_warning({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "gone"}).endswith(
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
def test_routing_that_loses_nothing_causes_no_warning(arguments: dict[str, Any], binding: str, kind: str) -> None:
    assert not get_loss_warning(arguments, binding, kind)
