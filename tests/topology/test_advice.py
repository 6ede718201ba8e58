"""Advice on how a vhost is declared: true where it is given, and none for a vhost that is declared well."""

from __future__ import annotations

from typing import Any

from brokers.rabbitmq.structs import Exchange, Policy, Queue
from brokers.topology.advice import Advice, advise
from brokers.topology.reading import Topology, topology
from brokers.topology.retry import plan_retry
from dashboard.demo.topology import SHOP_EXCHANGES, SHOP_QUEUES
from dashboard.pages.advice_words import note
from tests.topology.test_journey import bound


def queue(name: str, policy: str | None = None, **arguments: Any) -> Queue:
    declared = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
    return Queue(name=name, type="classic", arguments=declared, policy=policy)


def test_a_vhost_that_is_declared_well_gets_none() -> None:
    queues = [
        Queue(name=one.name, type=one.arguments.get("x-queue-type", "classic"), arguments=one.arguments)
        for one in SHOP_QUEUES
    ]
    exchanges = [Exchange(name=name, type=kind) for name, kind in SHOP_EXCHANGES.items()]
    bindings = [bound(source, one.name, key) for one in SHOP_QUEUES for source, key in one.routes]
    assert advise(topology(queues, exchanges, bindings, "4.3.6")) == ()
    built = plan_retry(topology([queue("work")], [], [], "4.3.6"), "v", "work", [100, 200], "work.dlq")
    assert advise(built.after) == ()


def test_it_names_what_has_no_effect_and_what_never_ends() -> None:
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
    found = advise(
        Topology({one.name: one for one in queues}, {}, (), {one.name: one for one in policies}, version="4.3")
    )
    assert [(one.advice, one.queues[0], one.name) for one in found] == [
        (Advice.LOST, "lost", ""),
        (Advice.ENDLESS, "work", ""),
        (Advice.IDLE_ARGUMENT, "old", "x-max-retries"),
        (Advice.IDLE_POLICY, "old", "second"),
    ]
    assert note(found[1]).title == "work retries messages indefinitely"
    assert all(note(one).reason.endswith(".") for one in found)


def test_it_names_deprecated_features() -> None:
    queues = {name: Queue(name=name, durable=False, exclusive=name == "reply") for name in ("reply", "events")}
    advice = advise(Topology(queues, {}, (), {"ha": Policy(name="ha", definition={"ha-mode": "all"})}))
    assert [(each.advice, each.queues) for each in advice] == [(Advice.MIRRORED, ()), (Advice.TRANSIENT, ("events",))]
