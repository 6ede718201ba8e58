"""Describes a workload, and what Warren must report about it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.apps.scorecard.application import Application

FALLBACK = "fallback"
Start = Callable[["Application"], None]


@dataclass(frozen=True)
class Workload:
    """An application and its team. Times are in seconds since the start of the run."""

    name: str
    # Also the RabbitMQ user, the channel and the prefix of the queues. It gives no hint of the fault.
    team: str
    start: Start
    cycle_s: int = 0
    fault_s: int = 0
    deadline_s: int = 300
    # Regular expressions that must all match the notification's evidence.
    cause: tuple[str, ...] = ()
    # For libraries that choose their own queue names.
    own_vhost: bool = False
    on_cluster: bool = False
    # The fault is on a node, which no team owns.
    unowned: bool = False

    def is_broken(self, at_s: float) -> bool:
        return 0 < self.fault_s <= at_s

    @property
    def vhost(self) -> str:
        return self.team if self.own_vhost else "shop"

    @property
    def suite(self) -> str:
        return "cluster" if self.on_cluster else "incidents" if self.fault_s else "healthy"


class Suite(list[Workload]):
    def add(self, team: str, **fields: Any) -> Callable[[Start], Start]:
        """Return a decorator that adds a function as a workload."""

        def register(start: Start) -> Start:
            self.append(Workload(start.__name__.replace("_", "-"), team, start, **fields))
            return start

        return register
