"""Conditions that were already there when the broker was added, and what happens when they get worse."""

from tests.apps.scorecard.application import CLASSIC, Application, dead_letter_to
from tests.apps.scorecard.workload import PRODUCTION, Suite

STANDING = Suite(PRODUCTION)
_UNROUTABLE = ("unroutable|no binding|no queue",)


@STANDING.add("gauges", loses=True)
def sampled_telemetry(app: Application) -> None:
    app.send(queue := app.declare(arguments={"x-max-length": 50, "x-overflow": "drop-head"}), 50)
    app.publish(queue, confirm=False)
    app.consume(queue, lambda one: one.ack(5), prefetch=1)


@STANDING.add("legacy")
def old_backlog(app: Application) -> None:
    app.send(app.declare(), 1200)


@STANDING.add("returns")
def old_dead_letters(app: Application) -> None:
    app.send(dead := app.declare("dlq"), 300)
    app.publish(queue := app.declare(arguments=dead_letter_to(dead)), 3)
    app.consume(queue)


@STANDING.add("presence")
def ttl_cache(app: Application) -> None:
    """The queue holds the last 30 seconds of updates for a client that may connect."""
    app.publish(app.declare(arguments=CLASSIC | {"x-message-ttl": 30_000}), 2)


def _publish_unsubscribed_event(app: Application) -> None:
    app.publish(queue := app.declare(), 2)
    app.consume(queue)
    app.publish(f"{app.name}.viewed", 3)


@STANDING.add("members")
def event_without_subscriber(app: Application) -> None:
    _publish_unsubscribed_event(app)


@STANDING.add("baskets", fault_s=480, expected_s=330, cause=_UNROUTABLE)
def expected_drops_exceeded(app: Application) -> None:
    """Twenty drops a minute are marked as expected. Then another client mistypes a key, four times a second."""
    _publish_unsubscribed_event(app)
    app.publish(f"{app.name}.wrok", 0.25, at=app.fault_s, confirm=False)


@STANDING.add("offers", fault_s=560, cause=_UNROUTABLE)
def standing_drops_exceeded(app: Application) -> None:
    """Nobody has answered Warren's question when the mistyped key appears."""
    _publish_unsubscribed_event(app)
    app.publish(f"{app.name}.wrok", 0.5, at=app.fault_s, confirm=False)


@STANDING.add("dunning", fault_s=-1, cause=("no consumers",))
def outage_before_first_poll(app: Application) -> None:
    app.publish(queue := app.declare())
    app.consume(queue, until=-20)
