"""Clients that reach a limit, and healthy workloads that look similar."""

from collections.abc import Callable
from contextlib import ExitStack, suppress

from pika.exceptions import AMQPError

from tests.apps.scorecard.application import CLASSIC, Application
from tests.apps.scorecard.workload import PRODUCTION, Suite

LIMITS = Suite(PRODUCTION)


def _start_with_limit(app: Application, name: str, value: int) -> None:
    owner = f"user-limits/{app.user}" if name == "max-channels" else f"vhost-limits/{app.vhost}"
    app.api("PUT", f"{owner}/{name}", {"value": value})
    app.publish(queue := app.declare(), 3)
    app.consume(queue)


def _leak(app: Application, every: float, create: Callable[[int], object]) -> None:
    """Keep creating something from the fault on, also once the broker refuses."""

    def run() -> None:
        leaked = []
        for number in app.repeat(every, first=app.fault_s):
            with suppress(AMQPError):
                leaked.append(create(number))

    app.spawn(run)


def _hold_connections(app: Application, count: int, at: float, seconds: float | None = None) -> None:
    def run() -> None:
        with ExitStack() as stack:
            for _ in range(count):
                stack.enter_context(app.connect("pool", heartbeat=0)).channel()
            app.environment.stopped.wait(seconds)

    app.spawn(run, at)


@LIMITS.add("kiosks", fault_s=240, cause=("connection", "limit"), own_vhost=True)
def vhost_refuses_connections(app: Application) -> None:
    _start_with_limit(app, "max-connections", 20)
    _leak(app, 8, lambda _: app.connect("web", heartbeat=0).channel())


@LIMITS.add(
    "portal", fault_s=60, deadline_s=900, cause=("connection", "leak|grow|limit"), ending="limit", own_vhost=True
)
def leak_reaches_limit(app: Application) -> None:
    _start_with_limit(app, "max-connections", 90)
    _leak(app, 8, lambda _: app.connect("web", heartbeat=0).channel())


@LIMITS.add("sessions", fault_s=300, cause=("queue", "limit"), own_vhost=True)
def vhost_refuses_queues(app: Application) -> None:
    _start_with_limit(app, "max-queues", 12)
    _leak(app, 10, lambda number: app.declare_unbound(f"{app.name}.reply-{number}", CLASSIC))


@LIMITS.add("surveyor", fault_s=90, deadline_s=900, cause=("queue", "leak|grow"), own_vhost=True)
def queue_leak(app: Application) -> None:
    """Each request declares a reply queue that is never deleted."""
    app.publish(queue := app.declare(), 3)
    app.consume(queue)
    _leak(app, 10, lambda _: app.declare_unbound(f"reply-{app.random.randbytes(8).hex()}", CLASSIC))


@LIMITS.add("scanners", fault_s=120, cause=("channel", "limit"))
def user_channel_limit(app: Application) -> None:
    _start_with_limit(app, "max-channels", 12)
    _leak(app, 5, lambda _: app.connect("web", heartbeat=0).channel())


@LIMITS.add("tills", own_vhost=True)
def deploy_nears_limit(app: Application) -> None:
    """A pool uses half of the limit. For 40 seconds of a deploy, the old and the new pool overlap."""
    _start_with_limit(app, "max-connections", 20)
    _hold_connections(app, 8, at=-30, seconds=470)
    _hold_connections(app, 8, at=400)


@LIMITS.add("forms")
def connection_per_request(app: Application) -> None:
    def run() -> None:
        for _ in app.repeat(3):
            app.send(queue)

    app.consume(queue := app.declare())
    app.spawn(run)


@LIMITS.add("resizer")
def scale_out(app: Application) -> None:
    app.publish(queue := app.declare())
    app.consume(queue)
    for number in range(16):
        app.consume(queue, at=150 + 30 * number, role=f"worker-{number}")
