"""Workloads that were written from public reports, without sight of the detectors.

Model-labelled: a model wrote the workloads, labeled each as an incident or healthy, and fixed the `cause` patterns
before the first run. The model chose the rates and durations, and read the sources as search excerpts. Some sources are
guides or questions, not production reports. The last nine workloads were written first, then matched to a source.
"""

from functools import partial, wraps
from typing import Any

import pika

from tests.apps.scorecard.application import CLASSIC, STREAM, Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import PRODUCTION, Setup, Start, Suite

BLIND = Suite(Setup("blind", config=PRODUCTION.config, duration_s=600))

NO_CONSUMERS = r"\b(no|0|zero|without) (active )?consumers?|consumers?\b.*(left|gone|cancel|disconnect|lost)"
STUCK = r"stuck|stall|hung|hang(s|ing)\b|unack|(no|not|n't|without|stopped) (being )?ack|prefetch"
REDELIVERY = r"redeliver|requeu|poison|loop|\bnack|retr(y|ie)"
GROWTH = r"leak|grow|grew|ris(e|ing)|rose|increas|climb|accumulat|too many|(not|never|n't|without) clos"


def add(team: str, **fields: Any) -> Any:
    """Add a workload that starts in its own thread, so that an exception can't abort the run."""

    def register(start: Start) -> Start:
        @wraps(start)
        def start_in_thread(app: Application) -> None:
            app.spawn(partial(start, app))

        return BLIND.add(team, **fields)(start_in_thread)

    return register


def declare_with_traffic(app: Application, arguments: dict[str, Any] | None = None, every: float = 1) -> str:
    queue = app.declare(arguments=arguments)
    app.publish(queue, every)
    return queue


@add("almond", fault_s=250, cause=(NO_CONSUMERS + "|re-?created|deleted",))
def recreated_queue_is_not_resubscribed(app: Application) -> None:
    """https://github.com/onebeyond/rascal/issues/52"""
    queue = app.declare(arguments=CLASSIC)
    app.publish(queue, confirm=False)

    def recreate() -> None:
        with app.open_channel() as channel:
            channel.queue_delete(queue)
        app.declare(arguments=CLASSIC)

    app.spawn(recreate, app.fault_s)
    with app.open_channel("worker") as channel:
        channel.basic_consume(queue, lambda _, method, *__: channel.basic_ack(method.delivery_tag))
        channel.connection.sleep(3600)


@add("birch", fault_s=260, cause=(STUCK,))
def one_pod_in_four_freezes(app: Application) -> None:
    """https://github.com/mosquito/aio-pika/issues/540"""
    queue = declare_with_traffic(app)
    for number in range(3):
        app.consume(queue, role=f"pod{number}")
    app.consume(queue, app.fail_after_fault(1, lambda _: None), role="pod3")


@add("cedar", fault_s=240, cause=(STUCK,))
def deprecated_key_is_never_acked(app: Application) -> None:
    """https://github.com/zarusz/SlimMessageBus/issues/448"""
    queue = declare_with_traffic(app)
    app.publish(queue, 4, at=app.fault_s, body=b"old")
    app.consume(queue, lambda delivery: delivery.ack() if delivery.body == b"ok" else None, prefetch=20)


@add("dahlia", fault_s=270, cause=(REDELIVERY,))
def unprocessable_message_requeues_forever(app: Application) -> None:
    """https://github.com/elixir-broadway/broadway_rabbitmq/pull/73"""
    queue = declare_with_traffic(app, CLASSIC)
    app.spawn(lambda: app.send(queue, body=b"bad"), app.fault_s)
    app.consume(queue, lambda delivery: delivery.ack() if delivery.body == b"ok" else delivery.requeue(0.4))


@add("elm", fault_s=280, cause=(REDELIVERY + "|crash|restart|reconnect|churn|flap",))
def malformed_message_kills_each_worker(app: Application) -> None:
    """https://github.com/alanxz/rabbitmq-c/issues/743"""
    queue = declare_with_traffic(app, CLASSIC)
    app.spawn(lambda: app.send(queue, body=b"bad"), app.fault_s)
    while not app.environment.stopped.wait(4):
        with app.open_channel("worker") as channel:
            channel.basic_qos(prefetch_count=1)
            for method, _, body in channel.consume(queue):
                if body == b"bad":
                    channel.connection.sleep(2)
                    break
                channel.basic_ack(method.delivery_tag)


@add("fern", fault_s=240, deadline_s=360, cause=("connection", GROWTH))
def autoscaler_keeps_every_connection(app: Application) -> None:
    """https://github.com/kedacore/keda/issues/6266"""
    queue = declare_with_traffic(app)
    app.consume(queue)
    connections = []
    for _ in app.repeat(2.5, app.fault_s, 620):
        connections.append(app.connect("scaler", heartbeat=0))
        connections[-1].channel().queue_declare(queue, passive=True)
    app.environment.stopped.wait()


@add("ginger", fault_s=240, deadline_s=360, cause=("channel", GROWTH))
def jobs_leave_channels_open(app: Application) -> None:
    """https://github.com/ruby-amqp/bunny/issues/250"""
    queue = app.declare()
    app.consume(queue)
    with app.connect("jobs") as connection:
        for _ in app.repeat(1, app.now):
            channel = connection.channel()
            channel.basic_publish(app.name, queue, b"ok")
            if not app.is_broken:
                channel.close()


@add("hazel", fault_s=290, cause=(r"unrout|binding|unbound|(not|n't) (being )?routed|no (route|queue)",))
def departing_instance_unbinds_shared_queue(app: Application) -> None:
    """https://github.com/rabbitmq/rabbitmq-dotnet-client/issues/497"""
    queue = declare_with_traffic(app)
    app.consume(queue)
    app.run_consumer(queue, until=app.fault_s, role="second")
    with app.open_channel("second") as channel:
        channel.queue_unbind(queue, app.name, queue)


@add("iris", loses=True, fault_s=250, cause=(r"expir|\bttl|discard|dropp|\blos(t|s|ing)",))
def slow_worker_lets_orders_expire(app: Application) -> None:
    """https://www.fixwikihub.com/articles/rabbitmq-message-ttl-expired-dead-letter-exchange-not-configured"""
    queue = declare_with_traffic(app, {"x-message-ttl": 20_000})
    app.consume(queue, lambda delivery: delivery.ack(4 if app.is_broken else 0.05), prefetch=1)


@add("juniper", fault_s=260, cause=(REDELIVERY + "|reject|dead.?letter|fail|cycl",))
def declined_charges_circle_through_delay(app: Application) -> None:
    """https://preproom.ai/code/oc-g168"""
    delay = app.declare("later", dead_letter_to(f"{app.name}.work") | {"x-message-ttl": 30_000})
    queue = app.declare(arguments=dead_letter_to(delay))
    app.publish(queue, 1.4)
    app.publish(queue, 3.3, body=b"card")
    app.consume(queue, lambda one: one.reject() if app.is_broken and one.body == b"card" else one.ack())


@add("kale", fault_s=300, cause=(NO_CONSUMERS + "|channel.*clos|delivery tag",))
def duplicate_ack_ends_subscription(app: Application) -> None:
    """https://github.com/jwalton/node-amqp-connection-manager/issues/371"""
    queue = declare_with_traffic(app, CLASSIC, every=3)
    with app.open_channel("worker") as channel:
        try:
            for method, _, _ in channel.consume(queue):
                for _ in range(2 if app.is_broken else 1):
                    channel.basic_ack(method.delivery_tag)
        except pika.exceptions.AMQPChannelError:
            channel.connection.sleep(3600)


@add(
    "laurel",
    loses=True,
    fault_s=270,
    cause=(r"unrout|delet|disappear|missing|gone|removed|no longer exist|no (route|queue)|binding",),
)
def subscriber_queue_vanishes_unnoticed(app: Application) -> None:
    """https://github.com/amqp-node/amqplib/issues/736"""
    queue = f"{app.name}.events"
    with app.open_channel("worker") as channel:
        channel.exchange_declare(app.name, "topic", durable=True)
        channel.queue_declare(queue, durable=True, auto_delete=True, arguments=CLASSIC)
        channel.queue_bind(queue, app.name, queue)
        channel.basic_consume(queue, lambda *_: None, auto_ack=True)
        app.publish(queue, confirm=False)
        app.spawn(lambda: app.api("DELETE", f"queues/shop/{queue}"), app.fault_s)
        channel.connection.sleep(3600)


@add("maple")
def hold_queue_per_delay(app: Application) -> None:
    """https://engineered.at/articles/delayed-message-delivery-in-rabbitmq"""
    queue = app.declare()
    app.consume(queue)
    for delay_s, at in ((30, -60), (240, 200)):
        app.publish(app.declare(f"hold{delay_s}", dead_letter_to(queue) | {"x-message-ttl": delay_s * 1000}), 2, at=at)


@add("nutmeg", cycle_s=90)
def php_worker_restarts_to_free_memory(app: Application) -> None:
    """https://medium.com/@sergey.kolodyazhnyy/consuming-amqp-messages-in-php-6650c06936fa"""
    queue = declare_with_traffic(app)
    while not app.environment.stopped.wait(10):
        app.run_consumer(queue, until=app.now + 80)


@add("olive", cycle_s=180)
def late_ack_after_long_task(app: Application) -> None:
    """https://pn.therealvan.com/2024/09"""
    queue = app.declare()
    for number in range(2):
        app.consume(queue, lambda delivery: delivery.ack(160), prefetch=1, role=f"worker{number}")
    for _ in app.repeat(180, -40):
        app.send(queue, 2)


@add("poppy", cycle_s=150)
def countdown_tasks_wait_in_worker(app: Application) -> None:
    """https://github.com/celery/celery/issues/2541"""

    def schedule(delivery: Delivery) -> None:
        delay_s = 150 if delivery.body == b"eta" else 0.02
        delivery.channel.connection.call_later(delay_s, partial(delivery.channel.basic_ack, delivery.tag))

    queue = declare_with_traffic(app, CLASSIC, every=2)
    app.publish(queue, 2, at=250, body=b"eta")
    with app.open_channel("worker") as channel:
        channel.basic_consume(queue, lambda _, method, *rest: schedule(Delivery(channel, method.delivery_tag, *rest)))
        channel.start_consuming()


@add("quince", cycle_s=100)
def bulk_insert_acks_a_hundred(app: Application) -> None:
    """https://github.com/php-amqplib/RabbitMqBundle/issues/403"""

    def flush(delivery: Delivery) -> None:
        if delivery.tag % 100 == 0:
            delivery.channel.basic_ack(delivery.tag, multiple=True)

    app.consume(declare_with_traffic(app), flush, prefetch=100)


@add("rowan", cycle_s=180)
def worker_scales_to_zero_between_runs(app: Application) -> None:
    """https://www.flightcrew.io/blog/keda-rabbitmq"""
    queue = app.declare()
    for _ in app.repeat(180, -30):
        app.send(queue, 80)
        app.environment.stopped.wait(50)
        app.run_consumer(queue, lambda delivery: delivery.ack(0.5), until=app.now + 75)


@add("sage")
def queue_keeps_only_latest_reading(app: Application) -> None:
    """https://github.com/spring-cloud/spring-cloud-stream/issues/1383"""
    queue = app.declare("reading", CLASSIC | {"x-max-length": 1, "x-overflow": "drop-head"})
    app.publish(queue, confirm=False)
    app.drain_periodically(queue, 45, 0)


@add("thyme")
def standby_takes_over_during_deploy(app: Application) -> None:
    """https://github.com/Particular/NServiceBus.RabbitMQ/issues/755"""
    queue = declare_with_traffic(app, {"x-single-active-consumer": True})
    app.consume(queue, until=270, role="pod0")
    for number, at in enumerate((-20, -10, 285), 1):
        app.consume(queue, at=at, role=f"pod{number}")


@add("tulip")
def web_request_opens_own_reply_queue(app: Application) -> None:
    """https://github.com/rabbitmq/rabbitmq-tutorials/pull/175"""
    queue = app.declare()

    def reply(delivery: Delivery) -> None:
        delivery.channel.basic_publish("", delivery.properties.reply_to, b"ok")
        delivery.ack()

    app.consume(queue, reply)
    for number in app.repeat(3, app.now):
        with app.open_channel("web") as channel:
            replies = f"{app.name}.reply{number}"
            channel.queue_declare(replies, exclusive=True, arguments=CLASSIC)
            channel.basic_publish(app.name, queue, b"ok", pika.BasicProperties(reply_to=replies))
            next(channel.consume(replies, auto_ack=True, inactivity_timeout=30))


@add("violet")
def stream_count_grows_after_acks(app: Application) -> None:
    """https://github.com/rabbitmq/rabbitmq-server/issues/10820"""
    app.consume(declare_with_traffic(app, STREAM))


@add("willow")
def throttled_mailing_drains_steadily(app: Application) -> None:
    """https://github.com/celery/kombu/issues/917"""
    queue = declare_with_traffic(app, every=10)
    app.consume(queue, lambda delivery: delivery.ack(1), prefetch=1)
    app.spawn(lambda: app.send(queue, 250), 250)


@add("yarrow")
def some_events_have_no_subscriber(app: Application) -> None:
    """https://github.com/Particular/NServiceBus.RabbitMQ/issues/135"""
    app.consume(declare_with_traffic(app, every=1.5))
    app.publish(f"{app.name}.viewed", 3)
