"""One small loss on a cluster, beside consumers that only requeue, tests that clean up, and devices that go offline."""

from functools import partial

from tests.apps.scorecard.application import Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import Setup, Suite

QUIET = Suite(Setup("quiet", nodes=3, has_balancer=True, duration_s=840))
_FAULT_S = 240
_add_requeuing = partial(QUIET.add, fault_s=_FAULT_S, forbidden=(r"\blost\b|losing",))
_add_routine = partial(QUIET.add, loses=True)


@QUIET.add("invoices", fault_s=_FAULT_S, deadline_s=420, cause=("losing rejected", "invoices.work"), loses=True)
def few_rejections_lose_their_route(app: Application) -> None:
    dead = app.declare("dlq")
    policy = {"dead-letter-exchange": "", "dead-letter-routing-key": dead}
    path = f"policies/{app.vhost}/{app.name}"
    app.api("PUT", path, {"pattern": rf"^{app.name}\.work$", "definition": policy, "priority": 50})
    app.publish(queue := app.declare())
    app.consume(queue, lambda one: one.reject() if one.tag % 20 == 0 else one.ack())
    app.spawn(lambda: app.api("DELETE", path), app.fault_s)


def _crash_repeatedly(app: Application, queue: str, work_s: float | None) -> None:
    app.run_consumer(queue, until=app.fault_s)
    while True:
        with app.open_channel("worker") as channel:
            channel.basic_qos(prefetch_count=10)
            crash_s = app.now + 8
            for method, properties, body in channel.consume(queue, inactivity_timeout=0.5):
                if app.now >= crash_s:
                    break
                if method and work_s and app.now < crash_s - 2:
                    Delivery(channel, method.delivery_tag, properties, body).ack(work_s)


@_add_requeuing("scans", cause=("redelivery loop|stalled|falling behind",))
def crashes_without_an_ack(app: Application) -> None:
    app.publish(queue := app.declare(arguments={"x-delivery-limit": 1000}))
    _crash_repeatedly(app, queue, None)


@QUIET.add("thumbs", forbidden=(r"\blost\b|losing",))
def crashes_between_acks(app: Application) -> None:
    app.fault_s = _FAULT_S
    app.publish(queue := app.declare())
    _crash_repeatedly(app, queue, 0.3)


def _leave_with_unacked_messages(app: Application, queue: str, at: float) -> None:
    app.run_consumer(queue, lambda one: one.ack() if app.now < at else None, prefetch=5, until=at + 15)


@_add_requeuing("letters", cause=("no consumers",))
def leaves_with_unacked_messages(app: Application) -> None:
    app.publish(queue := app.declare())
    _leave_with_unacked_messages(app, queue, app.fault_s)


@QUIET.add("stamps", forbidden=(r"\blost\b|losing",))
def returns_for_unacked_messages(app: Application) -> None:
    app.publish(queue := app.declare())
    for at in (300, 420, 540):
        _leave_with_unacked_messages(app, queue, at)
        app.sleep_until(app.now + 20)
    app.consume(queue)


def _run_test(app: Application, suffix: str) -> str:
    app.send(queue := app.declare(suffix, dead_letter_to(f"{app.name}.dlq")), 60)
    app.run_consumer(queue, lambda one: one.ack(3), prefetch=1, until=app.now + 90)
    return queue


@_add_routine("builds", expected_warning="Queue deleted with messages")
def ci_deletes_queues_from_the_start(app: Application) -> None:
    app.declare("dlq")
    for number in app.repeat(120, first=-40):
        app.api("DELETE", f"queues/{app.vhost}/{_run_test(app, f'run-{number}')}")


@_add_routine("checks", expected_warning="Queue emptied")
def ci_purges_the_same_queue(app: Application) -> None:
    app.declare("dlq")
    for _ in app.repeat(120, first=-25):
        app.api("DELETE", f"queues/{app.vhost}/{_run_test(app, 'suite')}/contents")


def _push_to_device(app: Application, first: float, offline_s: float) -> None:
    app.publish(queue := app.declare(arguments={"x-message-ttl": 45_000}), 5)
    app.run_consumer(queue, until=first)
    while True:
        app.sleep_until(app.now + offline_s)
        app.run_consumer(queue, until=app.now + 80)


@_add_routine("phones", cycle_s=420, expected_warning="Losing expired messages")
def device_is_regularly_offline(app: Application) -> None:
    _push_to_device(app, 100, 100)


@_add_routine("watches", cycle_s=420, expected_warning="Losing expired messages")
def device_is_mostly_offline(app: Application) -> None:
    _push_to_device(app, 160, 150)
