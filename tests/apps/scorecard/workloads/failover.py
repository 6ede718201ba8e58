"""Incidents on three nodes behind a load balancer. Each one ends, and must be resolved once."""

import signal
from contextlib import suppress
from functools import partial

from pika.exceptions import NackError

from tests.apps.scorecard.application import CLASSIC, PERSISTENT, Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import Setup, Suite

FAILOVER = Suite(Setup("failover", nodes=3, has_balancer=True, duration_s=2100))
_add_outage = partial(FAILOVER.add, reconnects=True, unowned=True, to_fallback=True)


@_add_outage("ledger", fault_s=150, recovers_s=420, until_s=900, cause=("node down", "-2@localhost"))
def frozen_node(app: Application) -> None:
    """The node leads a queue with 30 ready messages, and one with 600 unacked. Later, another node crashes briefly."""
    cluster = app.environment.cluster
    app.node = 2
    app.send(app.declare("kept.dlq"), 30)
    app.send(held := app.declare("held.dlq"), 600)
    app.consume(held, lambda _: None, at=app.fault_s - 20, until=app.fault_s + 10, prefetch=600)
    app.sleep_until(app.fault_s)
    cluster.send_signal(2, signal.SIGSTOP)
    app.node = 1
    app.consume(held, lambda one: one.ack(0.2), at=app.fault_s + 100, until=600)
    app.sleep_until(app.workload.recovers_s)
    cluster.send_signal(2, signal.SIGCONT)
    app.sleep_until(540)
    cluster.kill(3)
    cluster.restart(3)


@FAILOVER.add(
    "mailer", fault_s=150, recovers_s=480, until_s=900, cause=("no consumers",), forbidden=("polled",), reconnects=True
)
def consumer_dies_with_its_node(app: Application) -> None:
    worker = Application(app.workload, app.environment)
    app.node, worker.node = 1, 2
    app.publish(queue := app.declare())
    worker.consume(queue, prefetch=1, until=app.fault_s + 10)
    app.consume(queue, at=app.workload.recovers_s)


@_add_outage("search", from_s=900, fault_s=900, recovers_s=1170, until_s=1500, cause=("partition",))
def network_partition(app: Application) -> None:
    """The balancer keeps using the isolated node, which reports the other two as down."""
    app.node = 1
    app.send(app.declare("dlq", node=3), 80)
    app.publish(queue := app.declare(node=3), 0.5)
    app.consume(queue)
    app.sleep_until(app.fault_s)
    with app.environment.cluster.isolate(3):
        app.sleep_until(app.workload.recovers_s)


@_add_outage("checkout", from_s=1500, fault_s=1500, recovers_s=1740, cause=("lost quorum",))
def two_nodes_down(app: Application) -> None:
    cluster = app.environment.cluster
    app.node = 1
    app.publish(queue := app.declare(), 0.5)
    app.consume(queue)
    app.sleep_until(app.fault_s)
    cluster.kill(2)
    cluster.kill(3)
    app.sleep_until(app.workload.recovers_s)
    cluster.restart(2, 3)


REPLACEMENT = Suite(Setup("replacement", nodes=3, has_balancer=True, duration_s=1380))
_add = partial(REPLACEMENT.add, reconnects=True)
_CRASH_S = 60
_FORGET_S = 240


@_add(
    "archive", fault_s=_CRASH_S, recovers_s=_FORGET_S, cause=("node down",), ending=r"\b500\b", unowned=True, loses=True
)
def wiped_node(app: Application) -> None:
    """A node loses its disk, and a classic queue with it. The node is removed, and joins again without data."""
    cluster = app.environment.cluster
    app.node = 3
    app.send(app.declare("local.dlq", CLASSIC), 500)
    app.send(app.declare("replicated.dlq"), 70)
    app.sleep_until(app.fault_s)
    cluster.kill(3)
    app.sleep_until(_FORGET_S)
    cluster.wipe(3)
    # If the node joins before its queues are redeclared, it revives them, and their publishers recover.
    app.sleep_until(_FORGET_S + 20)
    cluster.restart(3)
    grow = {"vhost_pattern": ".*", "queue_pattern": ".*", "strategy": "even"}
    app.api("POST", f"queues/quorum/replicas/on/{cluster.nodes[2].node}/grow", grow)


def _lose_only_replica(app: Application) -> str:
    """Declare a queue whose only replica is on the wiped node. It is redeclared elsewhere when the fault starts."""

    def redeclare() -> None:
        app.api("DELETE", f"queues/{app.vhost}/{queue}", expect=(404,))
        app.consume(app.declare(arguments=single))

    app.node = 1
    single = {"x-quorum-initial-group-size": 1}
    queue = app.declare(arguments=single, node=3)
    app.consume(queue, until=_CRASH_S)
    app.spawn(redeclare, app.fault_s)
    app.publish(queue, at=app.workload.recovers_s)
    return queue


@_add("tickets", from_s=250, fault_s=250, recovers_s=780, cause=("confirm", "tickets-web", r"tickets\.work"))
def every_publish_is_nacked(app: Application) -> None:
    """The publisher's channel opens while the node is down, and keeps using the old replica."""
    queue = _lose_only_replica(app)
    app.sleep_until(_CRASH_S + 15)
    with app.open_channel("web") as channel:
        channel.confirm_delivery()
        while app.now < app.workload.recovers_s:
            with suppress(NackError):
                channel.basic_publish(app.name, queue, b"ok", PERSISTENT)
            channel.connection.sleep(1)


@_add("seats", from_s=250, fault_s=250, recovers_s=780, cause=("confirm", "seats-web"), own_vhost=True)
def confirm_never_arrives(app: Application) -> None:
    """The publisher's channel was open before the crash. It waits for one confirm until its connection is closed."""
    app.publish(_lose_only_replica(app), until=app.workload.recovers_s)
    app.spawn(lambda: app.api("DELETE", f"connections/username/{app.user}"), app.workload.recovers_s)


@_add("billing", fault_s=620, recovers_s=900, cause=("failing|growing",))
def failures_increase(app: Application) -> None:
    """The consumer republishes failed messages to its dead-letter queue: 8%, which is tolerated, then 65%."""

    def handle(delivery: Delivery) -> None:
        share = 0.08 if app.now < app.fault_s else 0.65
        if app.fault_s - 200 <= app.now < app.workload.recovers_s and app.random.random() < share:
            delivery.channel.basic_publish("", dead, delivery.body, delivery.properties)
        delivery.ack()

    dead = app.declare_unbound(f"{app.name}.work.dlq")
    app.publish(queue := app.declare(arguments=dead_letter_to(dead)), 0.4)
    app.consume(queue, handle)


@_add("jobs", fault_s=450, recovers_s=780, cause=("critical", "lost|losing"), loses=True)
def ttl_cycle_drops_messages(app: Application) -> None:
    """Two queues dead-letter to each other by TTL, so RabbitMQ drops the messages while the consumer is away."""
    ttl = {"x-message-ttl": 10_000}
    queue = app.declare(arguments=ttl | dead_letter_to(f"{app.name}.retry"))
    app.declare_unbound(f"{app.name}.retry", ttl | dead_letter_to(queue))
    app.publish(queue)
    app.consume(queue, until=app.fault_s)
    app.consume(queue, at=app.workload.recovers_s)


@_add(
    "payments", fault_s=540, recovers_s=540, cause=("critical", "purge"), forbidden=("publish them again",), loses=True
)
def production_queue_purged(app: Application) -> None:
    app.publish(queue := app.declare())
    app.consume(queue, lambda one: one.ack(0.25))
    app.spawn(lambda: app.send(queue, 900), app.fault_s - 40)
    app.spawn(lambda: app.api("DELETE", f"queues/{app.vhost}/{queue}/contents"), app.fault_s)
