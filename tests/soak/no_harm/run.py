"""Plays a scenario in both vhosts, step by step. Warren reads only the watched one."""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.soak.no_harm.application import Application
from tests.soak.no_harm.judge import list_differences
from tests.soak.no_harm.seeds import DLQS, LONG_TTL_MS, SERVICES, PolicyChange, Scenario
from tests.soak.no_harm.warren import Warren

_READS = {"peek", "scan", "automatic scan", "collect", "tap"}
# A tap can't notice a binding that is back before its next check. The README's limits state this loss.
_BRIEFLY_UNBOUND = "briefly unbound"


class Run:
    def __init__(self, scenario: Scenario, control: Application, watched: Application, warren: Warren) -> None:
        self.log: list[object] = [scenario]
        self.faults: list[str] = []
        self.unnoticed: set[str] = set()
        self._scenario = scenario
        self._chance = random.Random(f"steps {scenario.seed}")
        self._control = control
        self._watched = watched
        self._warren = warren

    def play(self) -> None:
        self._apply(Application.fail)
        self._pass_minute()
        self._read("peek.dlq")
        self._use(self._warren.follow, "scan.dlq", "scan")
        self._use(self._warren.follow, "collect.dlq", "collect")
        self._pass_minute()
        self._deploy_under_tap()
        before_changes = set(self._watched.fates)
        for change in self._scenario.changes:
            self._change_policy(change)
            self._read(self._chance.choice(DLQS))
        self._add_reader(self._chance.choice(DLQS))
        self._count_messages(may_expire=before_changes)

    def _count_messages(self, may_expire: set[str]) -> None:
        self._apply(Application.wait_for_statistics)
        held = self._warren.list_held()
        self._apply(Application.drain)
        if not self._warren.reported["tap"]:
            gone = (label for label, fate in self._watched.fates.items() if not fate)
            self.unnoticed = {label for label in gone if label.endswith(_BRIEFLY_UNBOUND)}
        expected = {label: fate for label, fate in self._control.fates.items() if label not in self.unnoticed}
        self.faults += list_differences(expected, self._watched.fates, held)
        if len(held) != self._warren.reported.total():
            self.faults.append(f"Warren holds {held}, but reported {self._warren.reported}.")
        if self._scenario.is_default and (unread := _READS - set(+self._warren.reads)):
            self.faults.append(f"A default setup had no {sorted(unread)}: {self._warren.refusals}")
        # The first change raised or removed the TTL, so only earlier messages may expire.
        self._warren.work(2 * LONG_TTL_MS / 1000)
        expired = held.keys() - self._warren.list_held().keys() - may_expire
        self.faults += [f"{label}: Warren deleted it under a former TTL" for label in expired]

    def _read(self, queue: str) -> None:
        allow_policy = self._scenario.is_default or self._chance.random() < 0.8
        self._use(self._warren.peek, queue, self._chance.choice((2, 100)), allow_policy=allow_policy)
        self._use(self._warren.scan, queue)
        self._watched.wait_for_statistics()

    def _change_policy(self, change: PolicyChange) -> None:
        if self._chance.random() < 0.4:
            self._use(self._warren.unfollow, self._chance.choice(("scan.dlq", "collect.dlq")))
        self._apply(Application.change_policy, change)
        self._pass_minute()
        self._apply(Application.fail)
        self._pass_minute()

    def _deploy_under_tap(self) -> None:
        service = self._chance.choice(SERVICES)
        target = self._chance.choice((("queue", service), ("exchange", "events")))
        ending = self._chance.choice(("stop", "rebind", "rebind at once"))
        self.log.append(("tap", *target, ending))
        with self._warren.tap(*target):
            self._apply(Application.process, service, "processed")
            self._warren.wait_for_tapped_message()
            self._apply(Application.unbind, service)
            self._apply(Application.process, service, _BRIEFLY_UNBOUND if ending == "rebind at once" else "unbound")
            if ending == "rebind":
                self._warren.wait_for_tap_to_unbind(service)
            if ending != "stop":
                self._apply(Application.bind, service)
                self._apply(Application.process, service, "processed")
        self._apply(Application.bind, service)

    def _add_reader(self, queue: str) -> None:
        if self._chance.random() < 0.5:
            self._apply(Application.subscribe, queue)
            self._pass_minute()
            self._read(queue)
            self._apply(Application.unsubscribe, queue)
        else:
            self._apply(Application.fail)
            self._apply(Application.drain, queue)
            self._pass_minute()
        collected = self._warren.reported["collect"]
        self._apply(Application.fail)
        self._pass_minute()
        if queue == "collect.dlq" and self._warren.reported["collect"] > collected:
            self.faults.append("Warren went on collecting a queue that has another reader.")

    def _pass_minute(self) -> None:
        """Give Warren the time that it has to notice a change."""
        self._control.wait_for_statistics()
        self._watched.wait_for_statistics()
        self._warren.work(60)

    def _apply(self, step: Callable[..., None], *arguments: object) -> None:
        self.log.append((step.__name__, *arguments))
        step(self._control, *arguments)
        step(self._watched, *arguments)

    def _use(self, action: Callable[..., None], *arguments: object, **options: object) -> None:
        self.log.append((action.__name__, *arguments, *options.items()))
        action(*arguments, **options)
