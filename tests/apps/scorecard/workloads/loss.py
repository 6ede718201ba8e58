"""Messages that are destroyed or moved to an error queue, and healthy workloads that look similar."""

import itertools

from tests.apps.scorecard.application import CLASSIC, STREAM, Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import PRODUCTION, Suite

LOSS = Suite(PRODUCTION)
_LOST = "lost|losing|destroy|dropp"
_DELIVERY_LIMIT = (_LOST, "delivery[ -]limit")


def _requeue_bad_messages(app: Application, one_in: int) -> None:
    def publish() -> None:
        with app.open_channel("web") as channel:
            for number in itertools.count():
                channel.basic_publish(app.name, queue, b"bad" if app.is_broken and number % one_in == 0 else b"ok")
                channel.connection.sleep(1)

    app.consume(queue := app.declare(), lambda one: one.reject(requeue=True) if one.body == b"bad" else one.ack())
    app.spawn(publish)


def _delete_queue(app: Application, queue: str, at: float) -> None:
    app.spawn(lambda: app.api("DELETE", f"queues/{app.vhost}/{queue}"), at)


@LOSS.add("rebates", fault_s=420, cause=_DELIVERY_LIMIT, loses=True)
def delivery_limit_1_in_12(app: Application) -> None:
    _requeue_bad_messages(app, 12)


@LOSS.add("billing", fault_s=300, cause=_DELIVERY_LIMIT, loses=True)
def delivery_limit_1_in_30(app: Application) -> None:
    _requeue_bad_messages(app, 30)


@LOSS.add("vouchers", fault_s=150, recovers_s=160, cause=_DELIVERY_LIMIT, loses=True)
def delivery_limit_short_outage(app: Application) -> None:
    """The consumer's database is down for ten seconds."""
    app.publish(queue := app.declare())
    app.consume(queue, lambda one: one.reject(requeue=True) if 0 <= app.now - app.fault_s < 10 else one.ack())


@LOSS.add("claims", fault_s=340, cause=(_LOST, "reject|dead-letter exchange"), loses=True)
def missing_dead_letter_exchange(app: Application) -> None:
    app.publish(queue := app.declare(arguments={"x-dead-letter-exchange": f"{app.name}.dead"}))
    app.consume(queue, app.fail_after_fault(0.3))


@LOSS.add(
    "labels",
    fault_s=260,
    cause=(r"length limit|max-length|\bfull\b|filling",),
    forbidden=("add a dead-letter",),
    loses=True,
)
def full_queue_rejects_publishes(app: Application) -> None:
    """The profile's policy sets `reject-publish`, so a dead-letter exchange would keep nothing."""
    app.publish(queue := app.declare(arguments={"x-max-length": 100}), confirm=False)
    app.consume(queue, lambda one: one.ack(8 if app.is_broken else 0.02), prefetch=1)


@LOSS.add("statements", fault_s=130, cause=("no consumers",), ending=r"deleted with about 5,\d{3} messages", loses=True)
def full_queue_deleted(app: Application) -> None:
    """The consumer dies, and someone deletes the queue with its backlog."""
    app.publish(queue := app.declare(), until=470)
    app.consume(queue, until=app.fault_s)
    app.spawn(lambda: app.send(queue, 5000), app.fault_s + 10)
    _delete_queue(app, queue, 480)


@LOSS.add("tenant", fault_s=380, cause=("deleted|disappeared|gone", r"\b800\b"), own_vhost=True, loses=True)
def vhost_deleted(app: Application) -> None:
    for suffix in ("orders.dlq", "mail.dlq"):
        app.send(app.declare(suffix), 400)
    app.spawn(lambda: app.api("DELETE", f"vhosts/{app.vhost}"), app.fault_s)


def _move_to(queue: str, delivery: Delivery) -> None:
    delivery.channel.basic_publish("", queue, delivery.body, delivery.properties)
    delivery.ack()


@LOSS.add("spring", fault_s=280, cause=("failing", r"error queue|error\.spring"), forbidden=("Start the application",))
def spring_error_route(app: Application) -> None:
    """Spring AMQP republishes a failed message with `error.` before its routing key."""
    app.publish(queue := app.declare())
    errors = app.declare_unbound(f"error.{queue}")
    app.consume(queue, app.fail_after_fault(1, lambda one: _move_to(errors, one)))


@LOSS.add("rebus", fault_s=320, cause=(r"rebus\.work", "error"), own_vhost=True)
def rebus_shared_error_queue(app: Application) -> None:
    """Half of one queue's messages are requeued four times, and then moved to `error`."""
    attempts = itertools.cycle(range(5))

    def handle(delivery: Delivery) -> None:
        if delivery.body != b"bad":
            delivery.ack()
        elif next(attempts) < 4:
            delivery.requeue(0)
        else:
            _move_to(errors, delivery)

    errors = app.declare_unbound("error")
    app.publish(other := app.declare("mail"))
    app.consume(other)
    app.consume(queue := app.declare(), handle, prefetch=1)
    app.publish(queue, 2)
    app.publish(queue, 2, until=app.fault_s)
    app.publish(queue, 2, at=app.fault_s, body=b"bad")


@LOSS.add("reviews")
def requeue_then_success(app: Application) -> None:
    """One delivery in 20 is requeued, while other queues lose messages at their delivery limit."""
    app.publish(queue := app.declare())
    app.consume(queue, lambda one: one.reject(requeue=True) if one.tag % 20 == 0 else one.ack())


@LOSS.add("hooks", cycle_s=30)
def retry_ladder(app: Application) -> None:
    """One delivery in 50 is rejected, and succeeds after a delay."""
    app.publish(queue := app.declare(arguments=dead_letter_to(f"{app.name}.wait")))
    app.declare_unbound(f"{app.name}.wait", dead_letter_to(queue) | {"x-message-ttl": 30_000})
    app.consume(queue, lambda one: one.reject() if one.tag % 50 == 0 else one.ack())


@LOSS.add("faxes")
def drained_queue_retired(app: Application) -> None:
    app.publish(queue := app.declare(), until=600)
    app.consume(queue, until=620)
    _delete_queue(app, queue, 640)


@LOSS.add("pods", cycle_s=200)
def per_pod_queues_expire(app: Application) -> None:
    """Each pod has its own queue, which expires with the events that arrived after the pod left."""

    def run() -> None:
        while True:
            queue = app.declare(f"cache-{app.random.randbytes(5).hex()}", {"x-expires": 60_000})
            with app.open_channel() as channel:
                channel.queue_bind(queue, app.name, "changed")
            app.run_consumer(queue, until=app.now + 200)

    app.spawn(run)
    app.publish("changed", 2, at=-10)


@LOSS.add("debugger")
def exclusive_queue_closes_with_messages(app: Application) -> None:
    def tap() -> None:
        with app.open_channel("tap") as channel:
            channel.queue_declare(f"{app.name}.tap", exclusive=True, arguments=CLASSIC)
            channel.queue_bind(f"{app.name}.tap", app.name, "#")
            channel.connection.sleep(70)

    app.publish(queue := app.declare())
    app.consume(queue)
    app.spawn(tap, 400)


@LOSS.add("journal")
def stream_retention(app: Application) -> None:
    limits = {"x-max-length-bytes": 100_000, "x-stream-max-segment-size-bytes": 20_000}
    app.publish(stream := app.declare(arguments=STREAM | limits), body=b"x" * 500)
    app.consume(stream)
