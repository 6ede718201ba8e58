"""Workloads that affect a whole broker, which has the production profile's own limits."""

from tests.apps.scorecard.application import CLASSIC, STREAM, Application
from tests.apps.scorecard.workload import Setup, Suite

_WIPE_S = 360
LIFECYCLE = Suite(Setup("lifecycle", certificate_days=3, warm_up_s=20, duration_s=_WIPE_S))


@LIFECYCLE.add("bakery", reconnects=True, until_s=_WIPE_S)
def broker_restart(app: Application) -> None:
    """The broker is down for about half a minute, and the clients reconnect."""

    def restart() -> None:
        app.environment.cluster.restart_only_node(10)
        app.environment.stopped.wait()

    for suffix, arguments in (("work", None), ("mail", CLASSIC), ("events", STREAM)):
        app.publish(queue := app.declare(suffix, arguments))
        app.consume(queue)
    app.spawn(restart, 90)


@LIFECYCLE.add("platform", fault_s=-1, cause=("certificate", "expir"), unowned=True, to_fallback=True)
def certificate_expires(app: Application) -> None:
    """The TLS listener's certificate has three days left."""
    app.declare()


@LIFECYCLE.add(
    "archive",
    fault_s=_WIPE_S,
    cause=("lost|gone|disappeared", r"\b1[78],\d{3}\b"),
    own_vhost=True,
    unowned=True,
    loses=True,
)
def broker_loses_its_data(app: Application) -> None:
    """The node returns empty, under a new name. Provisioning restores only Warren's users."""

    def wipe() -> None:
        app.environment.cluster.restart_only_node(15, wipe=True)
        app.environment.broker.set_up()
        app.environment.stopped.wait()

    for number, arguments in enumerate((None, None, CLASSIC) * 3):
        app.send(app.declare(f"part-{number}.dlq", arguments), 2000)
    app.spawn(wipe, app.fault_s)
