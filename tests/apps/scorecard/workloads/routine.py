"""An hour of ordinary work on three nodes behind a load balancer."""

from functools import partial

import pika

from tests.apps.scorecard.application import CLASSIC, STREAM, Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import Setup, Suite

ROUTINE = Suite(Setup("routine", nodes=3, has_balancer=True, duration_s=3600))
_add = partial(ROUTINE.add, reconnects=True)


@_add("platform", unowned=True, cause=("node|cluster|quorum|redundan",))
def two_rolling_restarts(app: Application) -> None:
    """Each node is drained first. It is down for 5 seconds in the first round, and for 150 in the second."""
    cluster = app.environment.cluster
    for at, down_s in ((480, 5), (1900, 150)):
        app.sleep_until(at)
        for number in (3, 2, 1):
            cluster.ctl("eval", "rabbit_maintenance:drain().", number=number)
            app.sleep_until(app.now + 10)
            cluster.kill(number, grace_s=60)
            app.sleep_until(app.now + down_s)
            cluster.restart(number)
            app.sleep_until(app.now + 45)
        app.api("POST", "rebalance/queues")


@_add("orders")
def steady_through_restarts(app: Application) -> None:
    app.send(dead := app.declare("dlq"), 30)
    for suffix, every in (("created", 0.25), ("paid", 1), ("returned", 10)):
        app.publish(queue := app.declare(suffix, dead_letter_to(dead)), every)
        app.consume(queue)
    app.publish(stream := app.declare("log", STREAM))
    app.consume(stream)


@_add("imports", cycle_s=240)
def backlog_through_restarts(app: Application) -> None:
    app.consume(queue := app.declare(), lambda one: one.ack(0.5), prefetch=50)
    for _ in app.repeat(240, first=45):
        app.spawn(lambda: app.send(queue, 250))


@_add("profiles", cycle_s=150)
def deploys_on_a_cluster(app: Application) -> None:
    app.publish(queue := app.declare())
    for number in app.repeat(150, first=app.now):
        app.consume(queue, until=app.now + 290, role=f"worker-{number}")


@_add("ci")
def ci_deletes_vhosts(app: Application) -> None:
    def build(number: int) -> None:
        job = Application(app.workload, app.environment)
        job.vhost = f"ci-{4100 + number}"
        app.environment.broker.add_vhost(job.vhost)
        app.environment.add_user(app.user, job.vhost)
        for suffix in ("orders", "mail", "orders.dlq"):
            job.send(job.declare(suffix), 40)
        job.run_consumer("ci.orders", lambda one: one.ack(3), prefetch=1, until=app.now + 70)
        app.api("DELETE", f"vhosts/{job.vhost}")

    for number, at in enumerate((100, 330, 1000, 1350, 1700, 2950, 3250)):
        app.spawn(partial(build, number), at)


@_add("tests")
def ci_purges_and_deletes_queues(app: Application) -> None:
    def build(number: int) -> None:
        app.send(queue := app.declare(f"run-{number}"), 60)
        app.run_consumer(queue, lambda one: one.ack(2), prefetch=1, until=app.now + 30)
        with app.open_channel() as channel:
            channel.queue_purge(queue)
            channel.connection.sleep(25)
            app.send(queue, 25)
            channel.connection.sleep(25)
            channel.queue_delete(queue)

    for number in app.repeat(270, first=60):
        app.spawn(partial(build, number))


@_add("sandbox", expected_warning="Queue emptied", loses=True)
def developer_purges_an_old_queue(app: Application) -> None:
    def experiment() -> None:
        app.send(queue, 50)
        with app.open_channel() as channel:
            channel.connection.sleep(45)
            channel.queue_purge(queue)

    queue = app.declare()
    for _ in app.repeat(780, first=200):
        app.spawn(experiment)


@_add("devices")
def ttl_for_offline_devices(app: Application) -> None:
    """One device is always offline. Another gets its first notifications after Warren was added."""
    app.publish(app.declare("tablet", {"x-message-ttl": 30_000}), 4)
    app.publish(app.declare("phone", {"x-message-ttl": 60_000}), 5, at=900)


@_add("quotes", own_vhost=True)
def rpc_requests_expire_in_a_pause(app: Application) -> None:
    """Requests expire after 3 seconds, and the server pauses for 8 seconds every few minutes."""

    def reply(delivery: Delivery) -> None:
        delivery.channel.basic_publish("", delivery.properties.reply_to, b"42")
        delivery.ack(8 if delivery.tag % 700 == 0 else 0.02)

    def call() -> None:
        with app.open_channel("web") as channel:
            reply_to = channel.queue_declare("", exclusive=True, arguments=CLASSIC).method.queue
            channel.basic_consume(reply_to, lambda *_: None, auto_ack=True)
            while True:
                channel.basic_publish("", queue, b"ok", pika.BasicProperties(reply_to=reply_to, expiration="3000"))
                channel.connection.sleep(0.5)

    app.consume(queue := app.declare(), reply, prefetch=1)
    app.spawn(call)
