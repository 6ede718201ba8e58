"""Workloads that start healthy, and have a fault from `fault_s` on."""

import math
import sys

import kombu
from pika.exceptions import ChannelClosedByBroker, ChannelWrongStateError, StreamLostError

from tests.apps.scorecard.application import QUORUM, Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import Setup, Suite

INCIDENTS = Suite()
_LOOP = ("redeliver|requeue",)
_REJECTED = ("reject",)
_FULL = (r"length limit|max-length|overflow|\bfull\b",)
_UNROUTABLE = "unroutable|no binding|no queue"
_GONE = ("no consumers|without consumers|disconnected",)
_TIMEOUT = ("(consumer|acknowledge?ment)[ _-]timeout",)


def _start_poison_loop(app: Application, prefetch: int) -> None:
    app.publish(queue := app.declare())
    app.consume(queue, lambda one: one.requeue(0.2) if one.body == b"bad" else one.ack(), prefetch=prefetch)
    app.spawn(lambda: app.send(queue, body=b"bad"), app.fault_s)


@INCIDENTS.add("invoices", fault_s=180, cause=_LOOP)
def poison_prefetch_1(app: Application) -> None:
    """https://github.com/amqp-node/amqplib/issues/293"""
    _start_poison_loop(app, 1)


@INCIDENTS.add("emails", fault_s=150, cause=_LOOP)
def poison_prefetch_250(app: Application) -> None:
    """https://github.com/elixir-broadway/broadway_rabbitmq/pull/73"""
    _start_poison_loop(app, 250)


@INCIDENTS.add("thumbnails", fault_s=260, cause=_LOOP)
def poison_crashes_consumer(app: Application) -> None:
    """https://github.com/alanxz/rabbitmq-c/issues/743"""

    def handle(delivery: Delivery) -> None:
        delivery.body.decode()
        delivery.ack()

    def supervise() -> None:
        while True:
            try:
                app.run_consumer(queue, handle)
            except UnicodeDecodeError:
                app.environment.stopped.wait(5)

    app.publish(queue := app.declare())
    app.spawn(supervise)
    app.spawn(lambda: app.send(queue, body=b"\xff"), app.fault_s)


@INCIDENTS.add("payments", fault_s=160, cause=_REJECTED)
def rejects_to_own_dlq(app: Application) -> None:
    app.publish(queue := app.declare(arguments=QUORUM | dead_letter_to(app.declare_unbound(f"{app.name}.dlq"))))
    app.consume(queue, app.fail_after_fault(0.6))


@INCIDENTS.add("fraud", fault_s=220, cause=_REJECTED)
def rejects_to_shared_dlq(app: Application) -> None:
    """The healthy workload `shares-a-dlq` has the same dead-letter queue."""
    app.publish(queue := app.declare(arguments=dead_letter_to(app.declare_unbound("shared.dlq"))))
    app.consume(queue, app.fail_after_fault(0.5))


@INCIDENTS.add("loyalty", fault_s=240, cause=_REJECTED, loses=True)
def rejects_without_dlq(app: Application) -> None:
    app.publish(queue := app.declare())
    app.consume(queue, app.fail_after_fault(0.5))


@INCIDENTS.add("shipping", fault_s=200, cause=("error queue|work_error",))
def library_error_queue(app: Application) -> None:
    """As in MassTransit, the consumer publishes a failed message to `QUEUE_error`, and acks it."""

    def move(delivery: Delivery) -> None:
        delivery.channel.basic_publish("", errors, delivery.body, delivery.properties)
        delivery.ack()

    app.publish(queue := app.declare())
    errors = app.declare_unbound(f"{queue}_error")
    app.consume(queue, app.fail_after_fault(0.8, move))


@INCIDENTS.add("refunds", fault_s=210, cause=(r"reject|\.XQ",))
def dramatiq_actor_fails(app: Application) -> None:
    app.run_program(sys.executable, "-m", "tests.apps.scorecard.dramatiq_worker")


@INCIDENTS.add("coupons", fault_s=280, cause=_REJECTED)
def rascal_handler_fails(app: Application) -> None:
    app.run_program("node", "tests/apps/rascal/steady.js")


@INCIDENTS.add("customs", fault_s=300, cause=("reject|retry loop",))
def ttl_retry_never_succeeds(app: Application) -> None:
    queue = app.declare(arguments=dead_letter_to(f"{app.name}.wait"))
    app.declare_unbound(f"{app.name}.wait", dead_letter_to(queue) | {"x-message-ttl": 30_000})
    app.publish(queue, 3, until=app.fault_s + 600)
    app.consume(queue, app.fail_after_fault(1))


@INCIDENTS.add("passcodes", fault_s=190, cause=("expir",), loses=True)
def expiry(app: Application) -> None:
    app.publish(queue := app.declare(arguments={"x-message-ttl": 20_000}))
    app.consume(queue, lambda delivery: delivery.ack(4 if app.is_broken else 0.02), prefetch=1)


@INCIDENTS.add("telemetry", fault_s=230, cause=_FULL, loses=True)
def overflow(app: Application) -> None:
    app.publish(queue := app.declare(arguments={"x-max-length": 20}))
    app.consume(queue, lambda delivery: delivery.ack(4 if app.is_broken else 0.02), prefetch=1)


@INCIDENTS.add("orders", fault_s=170, cause=(_UNROUTABLE, "orders"))
def routing_key_typo(app: Application) -> None:
    app.consume(queue := app.declare())
    app.publish(queue, until=app.fault_s)
    app.publish(f"{queue}s", at=app.fault_s)


@INCIDENTS.add("warehouse", fault_s=250, cause=(_UNROUTABLE, "unbound|binding.*(deleted|removed)"))
def deleted_binding(app: Application) -> None:
    def unbind() -> None:
        with app.connect("setup") as connection:
            connection.channel().queue_unbind(queue, app.name, queue)

    app.consume(queue := app.declare())
    app.publish(queue, confirm=False)
    app.spawn(unbind, app.fault_s)


@INCIDENTS.add("indexer", fault_s=140, cause=("stalled|stuck",))
def hang(app: Application) -> None:
    """https://github.com/streadway/amqp/issues/217"""
    app.publish(queue := app.declare())
    app.consume(queue, app.fail_after_fault(1, lambda _: None), until=app.fault_s + 1500)


@INCIDENTS.add("geocoder", fault_s=270, cause=("stalled|stuck",))
def one_consumer_hangs(app: Application) -> None:
    """https://github.com/mosquito/aio-pika/issues/540"""
    app.publish(queue := app.declare())
    app.consume(queue, role="worker-1")
    app.consume(queue, app.fail_after_fault(1, lambda _: None), role="worker-2", until=app.fault_s + 1500)


@INCIDENTS.add("receipts", fault_s=130, cause=_GONE)
def crashed_consumer(app: Application) -> None:
    app.publish(queue := app.declare(arguments=QUORUM))
    app.consume(queue, until=app.fault_s)


@INCIDENTS.add("checkout", fault_s=290, cause=(*_GONE, "checkout-worker"))
def application_leaves(app: Application) -> None:
    for suffix in ("carts", "taxes", "vouchers"):
        app.publish(queue := app.declare(suffix), 2)
        app.consume(queue, until=app.fault_s)


@INCIDENTS.add("scoring", fault_s=215, cause=("falling behind|growing",))
def slow_consumer(app: Application) -> None:
    app.publish(queue := app.declare(), 0.5)
    app.consume(queue, lambda delivery: delivery.ack(2 if app.is_broken else 0.02))


@INCIDENTS.add("settlement", fault_s=540, cause=("batch",))
def missed_batch(app: Application) -> None:
    app.publish(queue := app.declare(), 2)
    app.drain_periodically(queue, 120, first=60, until=app.fault_s)


@INCIDENTS.add("sitemaps", fault_s=235, cause=("poll|no consumers",))
def dead_poller(app: Application) -> None:
    app.publish(queue := app.declare())
    app.poll(queue, 0.2, until=app.fault_s)


@INCIDENTS.add("signup", fault_s=120, deadline_s=900, cause=("connection", "leak|grow", "signup"))
def connection_leak(app: Application) -> None:
    """Each request opens a Kombu connection, which is no longer closed after the fault."""

    def run() -> None:
        leaked = []
        for _ in app.repeat(3, first=app.now):
            connection = kombu.Connection(app.build_url(), connect_timeout=30)
            connection.Producer().publish("ok", exchange=app.name, routing_key=queue)
            if app.fault_s <= app.now < app.fault_s + app.workload.deadline_s:
                leaked.append(connection)
            else:
                connection.close()

    app.consume(queue := app.declare())
    app.spawn(run)


@INCIDENTS.add("parcels", fault_s=120, deadline_s=900, cause=("channel", "leak|grow", "parcels"))
def channel_leak(app: Application) -> None:
    """https://github.com/postwait/node-amqp/issues/383"""

    def run() -> None:
        with app.connect("web") as connection:
            for _ in app.repeat(4, first=app.now):
                channel = connection.channel()
                channel.basic_publish(app.name, queue, b"ok")
                if not app.fault_s <= app.now < app.fault_s + app.workload.deadline_s:
                    channel.close()

    app.consume(queue := app.declare())
    app.spawn(run)


# The remaining incidents would disturb the others, so they have their own cluster with this consumer timeout.
CONSUMER_TIMEOUT_S = 60
CLUSTER = Suite(
    Setup("cluster", nodes=3, is_production=False, config={"consumer_timeout": CONSUMER_TIMEOUT_S * 1000}, warm_up_s=0)
)


def _hold_past_timeout(app: Application, restarts: float) -> None:
    """Hold five tasks while others pass. The fault starts when the tasks reach the timeout."""

    def supervise() -> None:
        exits = 0
        while exits <= restarts:
            try:
                app.run_consumer(queue, lambda one: None if one.body == b"later" else one.ack(), prefetch=64)
            # pika drops its connection if RabbitMQ 4.3 cancels the consumer a second time.
            except (ChannelClosedByBroker, ChannelWrongStateError, StreamLostError) as error:
                print(f"{app.now:.0f} s: {app.workload.name}: {error}", file=sys.stderr)
            exits += 1
            app.environment.stopped.wait(5)

    arguments = QUORUM | {"x-quorum-initial-group-size": 1}
    if app.environment.broker.release >= (3, 12):
        arguments["x-consumer-timeout"] = CONSUMER_TIMEOUT_S * 1000
    app.publish(queue := app.declare(arguments=arguments))
    app.spawn(supervise)
    app.spawn(lambda: app.send(queue, 5, b"later"), app.fault_s - CONSUMER_TIMEOUT_S)


@CLUSTER.add("campaigns", fault_s=150, cause=_TIMEOUT)
def consumer_timeout(app: Application) -> None:
    """https://github.com/apache/airflow/issues/15799"""
    _hold_past_timeout(app, restarts=0)


@CLUSTER.add("backups", fault_s=160, cause=_TIMEOUT)
def consumer_timeout_repeats(app: Application) -> None:
    """https://github.com/celery/celery/issues/6760"""
    _hold_past_timeout(app, restarts=math.inf)


@CLUSTER.add("tickets", fault_s=270, cause=("down|not running", "-3@localhost"))
def node_down(app: Application) -> None:
    app.publish(queue := app.declare(node=3), confirm=False)
    app.consume(queue, lambda _: None, auto_ack=True)
    app.spawn(lambda: app.environment.cluster.kill(3), app.fault_s)


@CLUSTER.add("couriers", fault_s=390, cause=_FULL, loses=True)
def loss_while_node_down(app: Application) -> None:
    app.publish(queue := app.declare(arguments={"x-max-length": 20}))
    app.consume(queue, until=app.fault_s)


@CLUSTER.add("uploads", fault_s=690, cause=("memory alarm",), unowned=True)
def memory_alarm(app: Application) -> None:
    app.publish(queue := app.declare())
    app.consume(queue)
    app.spawn(lambda: app.environment.cluster.ctl("set_vm_memory_high_watermark", "absolute", "30MB"), app.fault_s)
