"""Workloads for which nobody has to do anything."""

import itertools
import sys
from contextlib import ExitStack

import pika
from paho.mqtt import client as mqtt

from tests.apps.scorecard.application import QUORUM, Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import Suite

HEALTHY = Suite()


@HEALTHY.add("crm", cycle_s=60, own_vhost=True)
def celery_eta_and_events(app: Application) -> None:
    app.run_program(sys.executable, "-m", "tests.apps.scorecard.celery_worker")


@HEALTHY.add("newsletter", cycle_s=30)
def dramatiq_delays(app: Application) -> None:
    app.run_program(sys.executable, "-m", "tests.apps.scorecard.dramatiq_worker")


@HEALTHY.add("storefront")
def rascal_steady(app: Application) -> None:
    app.run_program("node", "tests/apps/rascal/steady.js")


@HEALTHY.add("thermostats", own_vhost=True)
def mqtt_offline_device(app: Application) -> None:
    """A device with a persistent session goes offline, and gets a command every five minutes."""

    def connect(name: str, *, clean_session: bool) -> mqtt.Client:
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, clean_session=clean_session)
        client.username_pw_set(f"{app.workload.vhost}:{app.name}", app.environment.broker.password)
        client.connect("127.0.0.1", app.environment.mqtt_port)
        client.loop_start()
        return client

    def run() -> None:
        device, backend = connect("device-17", clean_session=False), connect("backend", clean_session=True)
        device.subscribe("devices/17", qos=1)
        app.spawn(device.disconnect, at=70)
        for _ in app.repeat(300, first=90):
            backend.publish("devices/17", b"21", qos=1).wait_for_publish()
        backend.disconnect()

    app.spawn(run)


@HEALTHY.add("catalog")
def polling_classic(app: Application) -> None:
    app.publish(queue := app.declare())
    app.poll(queue, 0.2)


@HEALTHY.add("pricing")
def polling_quorum(app: Application) -> None:
    app.publish(queue := app.declare(arguments=QUORUM))
    app.poll(queue, 0.2)


@HEALTHY.add("exports", cycle_s=25)
def polling_25s_jobs(app: Application) -> None:
    app.send(queue := app.declare(), 20)
    app.publish(queue, 60)
    app.poll(queue, 25)


@HEALTHY.add("ledger", cycle_s=180)
def periodic_batch(app: Application) -> None:
    app.publish(queue := app.declare(), 2)
    app.drain_periodically(queue, 180, first=180)


@HEALTHY.add("payroll", cycle_s=150)
def periodic_subscriber(app: Application) -> None:
    app.publish(queue := app.declare(arguments=QUORUM), 3)

    def run() -> None:
        for _ in app.repeat(150, first=130):
            app.run_consumer(queue, until=app.now + 20)

    app.spawn(run)


@HEALTHY.add("videos", cycle_s=45)
def jobs_45s(app: Application) -> None:
    app.send(queue := app.declare(), 20)
    app.publish(queue, 90)
    app.consume(queue, lambda delivery: delivery.ack(45), prefetch=1)


@HEALTHY.add("renders", cycle_s=100)
def jobs_100s(app: Application) -> None:
    app.send(queue := app.declare(arguments=QUORUM), 8)
    app.publish(queue, 140)
    app.consume(queue, lambda delivery: delivery.ack(100), prefetch=4)


@HEALTHY.add("bookings", cycle_s=60)
def scheduled_tasks(app: Application) -> None:
    """The worker holds 12 tasks for ten minutes, while others pass."""

    def handle(delivery: Delivery) -> None:
        if delivery.body == b"later":
            delivery.channel.connection.call_later(600, lambda: delivery.channel.basic_ack(delivery.tag))
        else:
            delivery.ack()

    def schedule() -> None:
        for _ in app.repeat(500, first=40):
            app.send(queue, 12, b"later")

    app.publish(queue := app.declare())
    app.consume(queue, handle, prefetch=64)
    app.spawn(schedule)


@HEALTHY.add("imports", cycle_s=240)
def bursts(app: Application) -> None:
    def run() -> None:
        for _ in app.repeat(240, first=45):
            app.send(queue, 400)

    app.consume(queue := app.declare(), lambda delivery: delivery.ack(0.25))
    app.spawn(run)


@HEALTHY.add("profiles", cycle_s=150)
def rolling_restart(app: Application) -> None:
    def run() -> None:
        for number in app.repeat(75):
            app.consume(queue, until=app.now + 140, role=f"worker-{number}")

    app.publish(queue := app.declare())
    app.spawn(run)


@HEALTHY.add("wishlist", cycle_s=200)
def deploy_with_gap(app: Application) -> None:
    """The only consumer is gone for 40 seconds during each deploy."""

    def run() -> None:
        for number in app.repeat(200):
            app.run_consumer(queue, until=number * 200 + 160)

    app.publish(queue := app.declare())
    app.spawn(run)


@HEALTHY.add("clicks")
def auto_ack(app: Application) -> None:
    app.publish(queue := app.declare(), 0.5, confirm=False)
    app.consume(queue, lambda _: None, auto_ack=True)


@HEALTHY.add("sensors", cycle_s=50)
def acks_in_batches(app: Application) -> None:
    def handle(delivery: Delivery) -> None:
        if delivery.tag % 50 == 0:
            delivery.channel.basic_ack(delivery.tag, multiple=True)

    app.publish(queue := app.declare())
    app.consume(queue, handle, prefetch=100)


def _start_rpc(app: Application, *, direct: bool) -> None:
    def reply(delivery: Delivery) -> None:
        delivery.channel.basic_publish("", delivery.properties.reply_to, b"42")
        delivery.ack()

    def call() -> None:
        for _ in app.repeat(60):
            with app.connect("web") as connection:
                channel = connection.channel()
                reply_to = "amq.rabbitmq.reply-to" if direct else channel.queue_declare("", exclusive=True).method.queue
                channel.basic_consume(reply_to, lambda *_: None, auto_ack=True)
                for _ in range(20):
                    channel.basic_publish("", queue, b"ok", pika.BasicProperties(reply_to=reply_to))
                    connection.sleep(2)

    app.consume(queue := app.declare(), reply)
    app.spawn(call)


@HEALTHY.add("quotes", own_vhost=True)
def rpc_reply_queues(app: Application) -> None:
    _start_rpc(app, direct=False)


@HEALTHY.add("stock")
def rpc_direct_reply_to(app: Application) -> None:
    _start_rpc(app, direct=True)


@HEALTHY.add("partners", cycle_s=30)
def ttl_retry_succeeds(app: Application) -> None:
    """One message in ten is rejected, waits for 30 seconds, and succeeds on its second attempt."""

    def handle(delivery: Delivery) -> None:
        if not delivery.properties.headers and app.random.random() < 0.1:
            delivery.reject()
        else:
            delivery.ack()

    queue = app.declare(arguments=dead_letter_to(f"{app.name}.wait"))
    app.declare_unbound(f"{app.name}.wait", dead_letter_to(queue) | {"x-message-ttl": 30_000})
    app.publish(queue)
    app.consume(queue, handle)


@HEALTHY.add("surveys", cycle_s=120)
def ttl_delay_queue(app: Application) -> None:
    app.consume(queue := app.declare())
    app.publish(app.declare("later", dead_letter_to(queue) | {"x-message-ttl": 120_000}), 2)


@HEALTHY.add("ratings")
def occasional_failure(app: Application) -> None:
    """One delivery in 50 is requeued, and one in 300 is dead-lettered."""
    numbers = itertools.count(1)

    def handle(delivery: Delivery) -> None:
        number = next(numbers)
        if number % 300 == 0:
            delivery.reject()
        elif number % 50 == 0:
            delivery.requeue(0.1)
        else:
            delivery.ack()

    app.publish(queue := app.declare(arguments=dead_letter_to(app.declare_unbound(f"{app.name}.dlq"))))
    app.consume(queue, handle)


@HEALTHY.add("compute", own_vhost=True)
def abandoned_fanout_queue(app: Application) -> None:
    """As in oslo.messaging, a restarted server leaves its old fanout queue to expire."""

    def serve(**options: float) -> None:
        queue = app.declare_unbound(f"{app.name}_fanout_{app.random.randbytes(16).hex()}", {"x-expires": 1_800_000})
        with app.connect("setup") as connection:
            channel = connection.channel()
            channel.exchange_declare(app.name, "fanout")
            channel.queue_bind(queue, app.name)
        app.consume(queue, **options)

    serve(until=120)
    app.spawn(serve, at=130)
    app.publish("", 5)


@HEALTHY.add("gateway", cycle_s=90)
def pool_warm_up(app: Application) -> None:
    """A pool grows to 30 connections in three minutes, and keeps them."""

    def run() -> None:
        with ExitStack() as connections:
            pool = []
            for number in app.repeat(1):
                if len(pool) < 30 and number % 6 == 0:
                    pool.append(connections.enter_context(app.connect("web")).channel())
                pool.append(channel := pool.pop(0))
                channel.basic_publish(app.name, queue, b"ok")
                channel.connection.process_data_events()

    app.consume(queue := app.declare())
    app.spawn(run)


@HEALTHY.add("giftcards")
def shares_a_dlq(app: Application) -> None:
    """Only the incident `rejects-to-shared-dlq` fills the dead-letter queue."""
    app.publish(queue := app.declare(arguments=dead_letter_to(app.declare_unbound("shared.dlq"))))
    app.consume(queue)
