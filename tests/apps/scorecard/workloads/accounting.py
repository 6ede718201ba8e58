"""Losses that share one of the broker's counters with something else, and losses whose amount matters."""

import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pika

from tests.apps.builds import install_libraries, install_python
from tests.apps.scorecard.application import Application, Delivery, dead_letter_to
from tests.apps.scorecard.workload import Setup, Suite

_install_taskiq = partial(install_python, Path(__file__).parents[1] / "requirements-taskiq.txt")


def _install() -> None:
    install_libraries("php")
    _install_taskiq()


ACCOUNTING = Suite(Setup("accounting", is_production=False, needs_newest=True, install=_install, duration_s=840))
_NO_LOSS = (r"\blost\b|losing",)
_TTL = {"x-message-ttl": 10_000}
_EMPTIED_S = 200
_add_emptied = partial(ACCOUNTING.add, fault_s=_EMPTIED_S, cause=(r"emptied|deleted", r"[23],\d{3} mess"), loses=True)
_add_standing = partial(
    ACCOUNTING.add, fault_s=-1, cause=("already",), unowned=True, to_fallback=True, loses=True, own_vhost=True
)


def _work_at(app: Application, queue: str, get_rate: Callable[[], float], until: float = sys.maxsize) -> None:
    """Ack on a schedule, so that the rate doesn't depend on the machine's load."""
    due = -sys.maxsize

    def ack(delivery: Delivery) -> None:
        nonlocal due
        due = max(due + 1 / get_rate(), app.now - 0.5)
        delivery.ack(max(due - app.now, 0))

    app.consume(queue, ack, prefetch=5, until=until)


def _work_on_backlog(app: Application, until: float = sys.maxsize) -> str:
    app.send(queue := app.declare(), 3000)
    app.publish(queue, 0.2, confirm=False, until=until)
    _work_at(app, queue, lambda: 5.2, until)
    return queue


def _purge(app: Application, queue: str) -> None:
    app.sleep_until(app.fault_s)
    app.api("DELETE", f"queues/{app.vhost}/{queue}/contents")


@_add_emptied("ledger")
def purged_beside_expiry(app: Application) -> None:
    _purge(app, _work_on_backlog(app))


@_add_emptied("routes")
def young_queue_purged(app: Application) -> None:
    app.sleep_until(app.fault_s - 75)
    _purge(app, _work_on_backlog(app))


@_add_emptied("parcels")
def deleted_beside_expiry(app: Application) -> None:
    queue = _work_on_backlog(app, until=app.fault_s - 1)
    app.sleep_until(app.fault_s)
    app.api("DELETE", f"queues/{app.vhost}/{queue}")


@_add_emptied("pickups")
def redeclared_beside_expiry(app: Application) -> None:
    deleted_beside_expiry(app)
    app.publish(queue := app.declare(), 0.2, confirm=False)
    app.consume(queue)


def _expire_burst(app: Application, arguments: dict[str, int], count: int) -> None:
    app.publish(queue := app.declare(arguments=arguments), 0.2, confirm=False)
    _work_at(app, queue, lambda: 8)
    app.spawn(lambda: app.send(queue, count), app.fault_s)


@ACCOUNTING.add("prices", fault_s=_EMPTIED_S, recovers_s=210, cause=("expired", r"[23],\d{3} mess"), loses=True)
def burst_expires_beside_purges(app: Application) -> None:
    _expire_burst(app, {"x-message-ttl": 2000}, 3000)


@ACCOUNTING.add("stock", fault_s=480, recovers_s=495, cause=("expired", r"[45],\d{3} mess"), loses=True)
def burst_outlasts_ttl(app: Application) -> None:
    _expire_burst(app, _TTL, 5000)


@_add_standing("clicks")
def all_expired_already(app: Application) -> None:
    app.publish(app.declare(arguments=_TTL), 0.2, confirm=False)


@_add_standing("views")
def half_expired_already(app: Application) -> None:
    app.publish(queue := app.declare(arguments=_TTL), 0.2, confirm=False)
    _work_at(app, queue, lambda: 2.5)


@_add_standing("scrolls")
def full_already(app: Application) -> None:
    app.publish(queue := app.declare(arguments={"x-max-length": 50}), 0.2, confirm=False)
    _work_at(app, queue, lambda: 2.5)


@ACCOUNTING.add("bids", fault_s=330, cause=("expired",), loses=True, lost_before=True)
def small_expiry_gets_worse(app: Application) -> None:
    """About 6% of the messages expire, and later 30%."""
    app.send(queue := app.declare(arguments=_TTL), 45)
    app.publish(queue, 0.2, confirm=False)
    _work_at(app, queue, lambda: 3.5 if app.is_broken else 4.7)


def _run_symfony(app: Application, failing: str) -> None:
    (folder := app.environment.folder / app.name).mkdir(exist_ok=True)
    (folder / "FIXED").touch()
    variables = (f"APP_DIRECTORY={folder}", f"APP_FAILING={failing}")
    app.run_program("env", *variables, "php", "tests/apps/symfony_app.php", "steady")


@ACCOUNTING.add("symfony", fault_s=400, cause=("failing",), forbidden=_NO_LOSS, own_vhost=True)
def symfony_retries(app: Application) -> None:
    """Symfony publishes a failed message to a delay queue or its failure queue, and then rejects the original."""
    _run_symfony(app, "shipping")


@ACCOUNTING.add(
    "sylius",
    fault_s=480,
    cause=("billing.*losing rejected",),
    forbidden=("shipping in .*: (Losing|Messages lost)",),
    loses=True,
    own_vhost=True,
)
def symfony_without_failure_transport(app: Application) -> None:
    """As many messages are missing from each of two queues, but only one's reach the failure queue."""
    _run_symfony(app, "shipping billing")


def _republish_and_reject(exchange: str, key: str, delivery: Delivery) -> None:
    delivery.channel.basic_publish(exchange, key, delivery.body)
    delivery.reject()


@ACCOUNTING.add("tickets", fault_s=300, cause=("failing|dead-letter",), forbidden=_NO_LOSS)
def rejects_after_republishing(app: Application) -> None:
    app.publish(queue := app.declare())
    failed = app.declare_unbound(f"{queue}.failed")
    app.consume(queue, app.fail_after_fault(0.3, partial(_republish_and_reject, "", failed)))


@ACCOUNTING.add("seats", fault_s=540, cause=("losing rejected",), loses=True)
def republishes_only_some(app: Application) -> None:
    """The failure queue gets one rejected message in four."""

    def fail(delivery: Delivery) -> None:
        return delivery.reject() if app.random.random() < 0.75 else _republish_and_reject("", failed, delivery)

    app.publish(queue := app.declare())
    failed = app.declare_unbound(f"{queue}.failed")
    app.consume(queue, app.fail_after_fault(0.4, fail))


@ACCOUNTING.add(
    "rooms", fault_s=120, recovers_s=135, cause=("losing rejected",), forbidden=(r"about [2-9]\d",), loses=True
)
def rejects_briefly(app: Application) -> None:
    """Its count of about 15 must not grow with the later rejections of other queues."""
    app.publish(queue := app.declare())
    app.consume(queue, lambda one: one.reject() if 0 <= app.now - app.fault_s < 15 else one.ack())


@ACCOUNTING.add("taskiq", own_vhost=True)
def taskiq_delays(app: Application) -> None:
    app.run_program(_install_taskiq(), "tests/apps/scorecard/taskiq_worker.py")


def _park(app: Application, target: str, properties: pika.BasicProperties) -> None:
    parked = app.declare("later", dead_letter_to(target))
    with app.open_channel("web") as channel:
        for _ in app.repeat(2, first=app.now):
            channel.basic_publish("", parked, b"ok", properties)
            channel.connection.sleep(0)


@ACCOUNTING.add("reminders")
def delays_by_message_ttl(app: Application) -> None:
    """Only the behavior shows that this is a delay queue."""
    app.consume(queue := app.declare())
    _park(app, queue, pika.BasicProperties(expiration="60000"))


@ACCOUNTING.add("surveys", fault_s=60, cause=("no consumers",))
def never_expires_into_work_queue(app: Application) -> None:
    """The same topology, but the messages have no TTL."""
    app.consume(queue := app.declare())
    app.sleep_until(app.fault_s)
    _park(app, queue, pika.BasicProperties())


def _publish_to_unbound_fanout(app: Application, suffix: str) -> None:
    def publish(delivery: Delivery) -> None:
        delivery.channel.basic_publish(f"{queue}{suffix}", "", delivery.body)
        delivery.ack()

    app.publish(queue := app.declare())
    with app.open_channel() as channel:
        channel.exchange_declare(f"{queue}{suffix}", "fanout", durable=True)
    app.consume(queue, lambda one: publish(one) if one.tag % 5 == 0 else one.ack())


@ACCOUNTING.add("submit", fault_s=-1, cause=("failed messages",), loses=True)
def error_exchange_without_queue(app: Application) -> None:
    _publish_to_unbound_fanout(app, "_error")


@ACCOUNTING.add("audit")
def event_exchange_without_queue(app: Application) -> None:
    _publish_to_unbound_fanout(app, "_done")
