"""Describes a workload, and what Warren must report about it."""

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from tests.apps.builds import install_libraries

if TYPE_CHECKING:
    from tests.apps.scorecard.application import Application

FALLBACK = "fallback"
Start = Callable[["Application"], None]


@dataclass(frozen=True)
class Setup:
    """A broker that workloads share. Each has its own recording."""

    name: str
    nodes: int = 1
    # Clients and the management API go through a load balancer.
    has_balancer: bool = False
    # The production profile with the stream plugins, and only a monitoring user for Warren.
    is_production: bool = True
    # Without the production profile, a setup can otherwise run on every version.
    needs_newest: bool = False
    # Overrides rabbitmq.conf settings.
    config: Mapping[str, object] = field(default_factory=dict)
    plugins: tuple[str, ...] = ()
    # Installs the libraries of its applications, before the clock starts.
    install: Callable[[], object] | None = None
    # Adds a TLS listener whose certificate expires after this many days.
    certificate_days: int = 0
    # How long the workloads run before Warren's first poll.
    warm_up_s: int = 60
    # How long healthy workloads run, and incidents that have an ending.
    duration_s: int = 17 * 60


NODE = Setup(
    "node", is_production=False, plugins=("rabbitmq_mqtt",), install=partial(install_libraries, "node"), warm_up_s=0
)
# These workloads don't fit the smallest instance together, so the limits are five times as high.
PRODUCTION = Setup(
    "production",
    config={
        "total_memory_available_override_value": "5GB",
        "connection_max": 500,
        "channel_max_per_node": 1500,
        "cluster_queue_limit": 500,
        "cluster_exchange_limit": 500,
        "vhost_max": 50,
        "runtime_parameters.limits.shovel": 50,
    },
)


@dataclass(frozen=True)
class Workload:
    """An application and its team. Times are in seconds since Warren's first poll."""

    name: str
    # Also the RabbitMQ user, the channel and the prefix of the queues. It gives no hint of the fault.
    team: str
    start: Start
    setup: Setup = NODE
    cycle_s: int = 0
    # 0 for a healthy workload, and -1 for a fault that began before the first poll.
    fault_s: int = 0
    deadline_s: int = 300
    # Regular expressions that must all match the notification's evidence.
    cause: tuple[str, ...] = ()
    # Regular expressions that no notification may match, such as advice that wouldn't help.
    forbidden: tuple[str, ...] = ()
    # When the fault is over. An earlier "Resolved" is false.
    recovers_s: float = math.inf
    # A regular expression that a later notification must match, if the problem ends without a recovery.
    ending: str = ""
    # When the team marks its problems as expected.
    expected_s: float = math.inf
    # The workload really destroys messages, so Warren may say that they are gone.
    loses: bool = False
    # It already destroyed a few before its fault.
    lost_before: bool = False
    # The title of the one warning that a healthy workload may send, because it really destroys messages.
    expected_warning: str = ""
    # Only this period is scored, because other workloads take nodes down.
    from_s: float = 0
    until_s: float = math.inf
    # Clients start again after an AMQP error, instead of failing the run.
    reconnects: bool = False
    # For libraries that choose their own queue names.
    own_vhost: bool = False
    # The fault is on a node, which no team owns.
    unowned: bool = False
    # No particular queue is affected, so notifying the fallback channel is enough.
    to_fallback: bool = False

    def is_broken(self, at_s: float) -> bool:
        return self.fault_s != 0 and self.fault_s <= at_s

    def is_scored(self, at_s: float) -> bool:
        return self.from_s <= at_s < self.until_s

    def names_cause(self, text: str) -> bool:
        return all(re.search(pattern, text, re.IGNORECASE) for pattern in self.cause)

    @property
    def needed_s(self) -> float:
        """How long the workload must run to be scored."""
        if self.fault_s and not self.ending and not self.setup.has_balancer:
            return self.fault_s + self.deadline_s
        return self.setup.duration_s

    @property
    def vhost(self) -> str:
        return self.team if self.own_vhost else "shop"

    @property
    def suite(self) -> str:
        return self.setup.name if self.setup != NODE else "incidents" if self.fault_s else "healthy"


class Suite(list[Workload]):
    """The workloads of one module. The catalog finds every suite in `workloads/`."""

    def __init__(self, setup: Setup = NODE) -> None:
        super().__init__()
        self.setup = setup

    def add(self, team: str, **fields: Any) -> Callable[[Start], Start]:
        """Return a decorator that adds a function as a workload."""

        def register(start: Start) -> Start:
            self.append(Workload(start.__name__.replace("_", "-"), team, start, self.setup, **fields))
            return start

        return register
