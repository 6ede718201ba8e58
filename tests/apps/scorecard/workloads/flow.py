"""Messages that stop arriving or being read, and healthy workloads that look similar."""

from contextlib import suppress

from pika.exceptions import AMQPConnectionError

from tests.apps.scorecard.application import STREAM, Application
from tests.apps.scorecard.remote_site import RemoteSite
from tests.apps.scorecard.stream_clients import declare_super_stream, read_stream
from tests.apps.scorecard.workload import PRODUCTION, Suite

FLOW = Suite(PRODUCTION)
_STUCK = ("stuck|stalled",)
_GONE = "left|gone|disconnected|no consumers|missing"


@FLOW.add("points", fault_s=600, cause=("unbound|binding",))
def fanout_subscriber_unbound(app: Application) -> None:
    """Another subscriber remains, so no message is unroutable."""

    def unbind() -> None:
        with app.open_channel() as channel:
            channel.queue_unbind(f"{app.name}.work", app.name, "")

    with app.open_channel() as channel:
        channel.exchange_declare(app.name, "fanout", durable=True)
        for suffix in ("work", "stats"):
            channel.queue_bind(queue := app.declare_unbound(f"{app.name}.{suffix}"), app.name, "")
            app.consume(queue)
    app.publish("")
    app.spawn(unbind, app.fault_s)


@FLOW.add("meters", fault_s=660, cause=("sign-in|login|log in|authenticat|password",))
def publisher_has_old_password(app: Application) -> None:
    def reconnect() -> None:
        app.api("PUT", f"users/{app.user}", {"password": "rotated", "tags": ""})
        for _ in app.repeat(3, first=app.now):
            with suppress(AMQPConnectionError):
                app.send(queue)

    app.publish(queue := app.declare(), until=app.fault_s)
    app.consume(queue)
    app.spawn(reconnect, app.fault_s)


@FLOW.add("wallets")
def credential_rotation(app: Application) -> None:
    """The clients restart under a new user, and the old user is deleted."""

    def rotate() -> None:
        app.user = f"{app.name}-2"
        app.environment.add_user(app.user, app.vhost)
        app.publish(queue, at=630)
        app.consume(queue, at=630)

    app.publish(queue := app.declare(), until=610)
    app.consume(queue, until=610)
    app.spawn(rotate, 600)
    app.spawn(lambda: app.api("DELETE", f"users/{app.name}"), 640)


@FLOW.add("search")
def queue_migration(app: Application) -> None:
    """A new queue takes over the binding. The old one is unbound, and deleted five minutes later."""

    def migrate() -> None:
        app.consume(new := app.declare_unbound(f"{old}-v2"))
        with app.open_channel() as channel:
            channel.queue_bind(new, app.name, old)
            channel.queue_unbind(old, app.name, old)

    app.publish(old := app.declare())
    app.consume(old, until=870)
    app.spawn(migrate, 580)
    app.spawn(lambda: app.api("DELETE", f"queues/{app.vhost}/{old}"), 880)


@FLOW.add("canteen")
def publisher_finishes(app: Application) -> None:
    """The day's traffic ends, and the consumer is then scaled to zero."""
    app.publish(queue := app.declare(), until=720)
    app.consume(queue, until=960)


def _start_shovel(app: Application) -> RemoteSite:
    """The remote publisher stops with the fault, because Warren wouldn't see a remote backlog."""
    site = RemoteSite(app)
    app.consume(queue := app.declare())
    site.app.publish(outbox := site.app.declare("outbox"), until=app.fault_s - 3)
    value = {"src-uri": site.uri, "src-queue": outbox, "dest-uri": app.build_url(), "dest-queue": queue}
    app.api("PUT", f"parameters/shovel/{app.vhost}/{app.name}-inbound", {"value": value | {"reconnect-delay": 5}})
    return site


@FLOW.add("depots", fault_s=360, cause=("shovel",))
def shovel_dies(app: Application) -> None:
    app.spawn(_start_shovel(app).cut, app.fault_s)


@FLOW.add("branches")
def shovel_reconnects(app: Application) -> None:
    site = _start_shovel(app)
    app.spawn(site.cut, 500)
    app.spawn(site.restore, 525)


@FLOW.add("movers")
def one_time_shovel(app: Application) -> None:
    """A shovel moves a backlog and deletes itself. The empty source is then deleted."""
    app.consume(queue := app.declare())
    app.send(source := app.declare("dlq"), 200)
    value = {"src-uri": app.build_url(), "src-queue": source, "dest-uri": app.build_url(), "dest-queue": queue}
    value["src-delete-after"] = "queue-length"
    app.spawn(lambda: app.api("PUT", f"parameters/shovel/{app.vhost}/{app.name}-move", {"value": value}), 400)
    app.spawn(lambda: app.api("DELETE", f"queues/{app.vhost}/{source}"), 440)


def _start_federation(app: Application) -> RemoteSite:
    site = RemoteSite(app)
    app.consume(queue := app.declare())
    with site.app.open_channel() as channel:
        channel.exchange_declare(app.name, "topic", durable=True)
    upstream = {"uri": site.uri, "reconnect-delay": 5}
    app.api("PUT", f"parameters/federation-upstream/{app.vhost}/{app.name}", {"value": upstream})
    policy = {"pattern": f"^{app.name}$", "apply-to": "exchanges", "definition": {"federation-upstream": app.name}}
    app.api("PUT", f"policies/{app.vhost}/{app.name}", policy)
    site.app.publish(queue, at=app.now + 15, until=app.fault_s - 3)
    return site


@FLOW.add("regions", fault_s=400, cause=("federation",))
def federation_link_down(app: Application) -> None:
    app.spawn(_start_federation(app).cut, app.fault_s)


@FLOW.add("outlets")
def federation_reconnects(app: Application) -> None:
    site = _start_federation(app)
    app.spawn(site.cut, 540)
    app.spawn(site.restore, 565)


@FLOW.add("audits", fault_s=270, cause=_STUCK)
def amqp_stream_reader_hangs(app: Application) -> None:
    app.publish(stream := app.declare(arguments=STREAM))
    app.consume(stream, app.fail_after_fault(1, lambda _: None))


@FLOW.add("trades", fault_s=310, cause=_STUCK)
def stream_consumer_hangs(app: Application) -> None:
    app.publish(stream := app.declare(arguments=STREAM))
    read_stream(app, stream, lambda: 86_400 if app.is_broken else 0, name="projector")


@FLOW.add("fares", fault_s=350, cause=(_GONE,))
def stream_consumer_dies(app: Application) -> None:
    app.publish(stream := app.declare(arguments=STREAM))
    read_stream(app, stream, name="projector", until=app.fault_s)


@FLOW.add("routes", fault_s=140, cause=("behind",), ending=_GONE)
def lagging_stream_consumer_dies(app: Application) -> None:
    app.publish(stream := app.declare(arguments=STREAM), 0.5)
    read_stream(app, stream, lambda: 2 if app.is_broken else 0, name="projector", until=560)


@FLOW.add("visits")
def stream_consumer_restarts(app: Application) -> None:
    app.publish(stream := app.declare(arguments=STREAM))
    read_stream(app, stream, name="projector", until=400)
    read_stream(app, stream, name="projector", at=440)


@FLOW.add("history")
def stream_read_once(app: Application) -> None:
    """A script reads the stream from its start, and leaves."""
    app.publish(stream := app.declare(arguments=STREAM))
    read_stream(app, stream, lambda: 0.1, at=450, until=540, from_first=True)


@FLOW.add("bills", own_vhost=True)
def super_stream(app: Application) -> None:
    for number, stream in enumerate(declare_super_stream(app, 3)):
        app.publish(str(number), 3)
        read_stream(app, stream, name="projector")


@FLOW.add("stamps", fault_s=290, cause=("unacked|missing ack|not ack", "stamps-worker"), forbidden=("add consumers",))
def forgotten_acks(app: Application) -> None:
    app.publish(queue := app.declare())
    app.consume(queue, lambda one: None if app.is_broken and one.tag % 5 == 0 else one.ack(), prefetch=250)


@FLOW.add("promos")
def four_minute_burst(app: Application) -> None:
    """Messages arrive at twice the consumer's pace for four minutes, and the consumer then catches up."""
    app.publish(queue := app.declare(), 4)
    app.consume(queue, lambda one: one.ack(1))
    app.publish(queue, 1 / 1.75, at=400, until=640)
