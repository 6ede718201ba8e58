"""Tests for advice on a vhost's declared topology."""

from typing import Any

from brokers.detection.advice.text import describe_advice
from brokers.rabbitmq.management.structs import Exchange, Policy, Queue
from brokers.topology.advice import Advice, get_topology_advice
from brokers.topology.reading import Topology
from brokers.topology.retry import plan_retry
from dashboard.demo.topology import SHOP_EXCHANGES, SHOP_QUEUES
from tests.support.simulated.topologies import build_topology
from tests.topology.test_journey import bound


def queue(name: str, policy: str | None = None, **arguments: Any) -> Queue:
    declared = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
    return Queue(name=name, type="classic", arguments=declared, policy=policy)


def test_well_configured_vhost_gets_no_advice() -> None:
    queues = [
        Queue(name=one.name, type=one.arguments.get("x-queue-type", "classic"), arguments=one.arguments)
        for one in SHOP_QUEUES
    ]
    exchanges = [Exchange(name=name, type=kind) for name, kind in SHOP_EXCHANGES.items()]
    bindings = [bound(source, one.name, key) for one in SHOP_QUEUES for source, key in one.routes]
    assert get_topology_advice(build_topology(queues, exchanges, bindings, "4.3.6")) == ()
    built = plan_retry(build_topology([queue("work")], [], [], "4.3.6"), "v", "work", [100, 200], "work.dlq")
    assert get_topology_advice(built.after) == ()


def test_common_misconfigurations_are_reported() -> None:
    queues = [
        queue("work", dead_letter_exchange="", dead_letter_routing_key="wait"),
        queue("wait", message_ttl=1000, dead_letter_exchange="", dead_letter_routing_key="work"),
        queue("lost", dead_letter_exchange="gone"),
        queue("old", "first", max_retries=3),
    ]
    policies = [
        Policy(name="first", pattern="^old", apply_to="queues", priority=2, definition={"max-length": 9}),
        Policy(name="second", pattern="^old", apply_to="queues", priority=1, definition={"max-length": 5}),
    ]
    found = get_topology_advice(
        Topology({one.name: one for one in queues}, {}, (), {one.name: one for one in policies}, version="4.3")
    )
    assert [(one.advice, one.queues[0], one.name) for one in found] == [
        (Advice.LOST, "lost", ""),
        (Advice.ENDLESS, "work", ""),
        (Advice.IDLE_ARGUMENT, "old", "x-max-retries"),
        (Advice.IDLE_POLICY, "old", "second"),
    ]
    assert describe_advice(found[1])[1] == "Messages are retried indefinitely"
    assert all(describe_advice(one)[2].endswith(".") for one in found)


def test_reports_deprecated_features() -> None:
    queues = {name: Queue(name=name, durable=False, exclusive=name == "reply") for name in ("reply", "events")}
    advice = get_topology_advice(Topology(queues, {}, (), {"ha": Policy(name="ha", definition={"ha-mode": "all"})}))
    assert [(each.advice, each.queues) for each in advice] == [(Advice.MIRRORED, ()), (Advice.TRANSIENT, ("events",))]
