"""Plays a scenario in both vhosts, step by step. Warren reads only the watched one."""

import random
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager

from brokers.messages.reading.consuming.requeue_copies import PROOF_WITHIN_MS
from brokers.messages.store.safety_copies import REQUEUED
from tests.soak.no_harm.application import Application
from tests.soak.no_harm.disturbances import Operator
from tests.soak.no_harm.judge import list_differences
from tests.soak.no_harm.moments import disturb_once
from tests.soak.no_harm.seeds import DLQS, LONG_TTL_MS, SERVICES, PolicyChange, Scenario
from tests.soak.no_harm.warren import Warren

_READS = {"peek", "scan", "automatic scan", "collect", "tap"}
_ROUNDS = 3


class Run:
    def __init__(
        self, scenario: Scenario, control: Application, watched: Application, warren: Warren, operator: Operator
    ) -> None:
        self.log: list[object] = [scenario]
        self.faults: list[str] = []
        self.disturbances = Counter[str]()
        self.lost = 0
        self.requeue_copies = Counter[str]()
        self._scenario = scenario
        self._chance = random.Random(f"steps {scenario.seed}")
        self._control = control
        self._watched = watched
        self._warren = warren
        self._operator = operator

    def play(self) -> None:
        self._apply(Application.fail)
        self._pass_time()
        self._read("peek.dlq")
        self._use(self._warren.follow, "scan.dlq", "scan")
        self._use(self._warren.follow, "collect.dlq", "collect")
        self._pass_time()
        self._deploy_under_tap()
        # A message keeps the TTL that it arrived with.
        with_ttl = set(self._watched.fates) if self._scenario.starts_with_ttl else set()
        for change in self._scenario.changes:
            self._change_policy(change)
            self._read(self._chance.choice(DLQS))
        self._work_while_disturbed()
        self._add_reader(self._chance.choice(DLQS))
        self._count_messages(with_ttl)

    def _count_messages(self, with_ttl: set[str]) -> None:
        # A requeued message's copy stays hidden for this long, unless Warren learns its fate.
        self._pass_time(PROOF_WITHIN_MS / 1000 + 60)
        self._apply(Application.wait_for_statistics)
        held = self._warren.list_held()
        requeued = self._warren.list_held(REQUEUED)
        self._apply(Application.drain)
        self.faults += list_differences(self._control.fates, self._watched.fates, held, requeued)
        survivors = (label for label, fate in self._control.fates.items() if fate)
        self.lost = sum(not self._watched.fates[label] and label not in held for label in survivors)
        for label in requeued:
            outcome = "survived" if self._watched.fates[label] == [held[label]] else "left its queue"
            self.requeue_copies[f"copies of a requeued message that {outcome}"] += 1
        if self._warren.count_removed() != self._warren.reported.total():
            self.faults.append(f"Warren holds {held}, but reported {self._warren.reported}.")
        if self._scenario.is_default and (unread := _READS - set(+self._warren.reads)):
            self.faults.append(f"A default setup had no {sorted(unread)}: {self._warren.refusals}")
        # The first change raised or removed the TTL, so only earlier collected messages may expire.
        may_expire = {label for label in with_ttl if held.get(label) == "collect.dlq"}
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
        self._apply(Application.fail)
        self._pass_time()

    def _deploy_under_tap(self) -> None:
        service = self._chance.choice(SERVICES)
        with self._tap(service):
            self._apply(Application.process, service, "processed")
            self._warren.wait_for_tapped_message()
            self._apply(Application.rebind, service)
            self._apply(Application.unbind, service)
            self._apply(Application.process, service, "unbound")
        self._apply(Application.bind, service)

    def _tap(self, service: str) -> AbstractContextManager[None]:
        target = self._chance.choice((("queue", service), ("exchange", "events")))
        self.log.append(("tap", *target))
        return self._warren.tap(*target)

    def _work_while_disturbed(self) -> None:
        """Warren gets no time to notice these changes, and the broker's statistics get none to catch up."""
        for step in self._operator.plan_start(self._control.count_longest_dlq()):
            self._apply(*step)
        self._pass_time()
        for mode in ("scan", "collect"):
            if not self._warren.is_following(f"{mode}.dlq"):
                self._use(self._warren.follow, f"{mode}.dlq", mode)
        for _ in range(_ROUNDS):
            with self._tap(self._chance.choice(SERVICES)):
                with disturb_once(self._chance, self._disturb):
                    self._use(self._warren.peek, self._chance.choice(DLQS), 100, allow_policy=True)
                with disturb_once(self._chance, self._disturb):
                    self._use(self._warren.scan, self._chance.choice(DLQS))
            with disturb_once(self._chance, self._disturb):
                self._use(self._warren.work, self._chance.choice((5, 60, 300)))
        self._pass_time()

    def _disturb(self, moment: str) -> None:
        kind, steps = self._operator.plan_disturbance(self._control.count_longest_dlq())
        self.log.append(f"{kind}, {moment}:")
        self.disturbances[f"{kind}, {moment}"] += 1
        self.log += [(step.__name__, *arguments) for step, *arguments in steps]
        # The watched vhost comes first and without pauses, so that its traffic follows its change at once.
        for application in (self._watched, self._control):
            for step, *arguments in steps:
                step(application, *arguments)

    def _add_reader(self, queue: str) -> None:
        if self._chance.random() < 0.5:
            self._apply(Application.subscribe, queue)
            self._pass_time()
            self._read(queue)
            self._apply(Application.unsubscribe, queue)
        else:
            self._apply(Application.fail)
            self._apply(Application.drain, queue)
            self._pass_time()
        collected = self._warren.reported["collect"]
        self._apply(Application.fail)
        self._pass_time()
        if queue == "collect.dlq" and self._warren.reported["collect"] > collected:
            self.faults.append("Warren went on collecting a queue that has another reader.")

    def _pass_time(self, seconds: float = 60) -> None:
        """Give Warren the time that it has to notice a change."""
        self._control.wait_for_statistics()
        self._watched.wait_for_statistics()
        self._warren.work(seconds)

    def _apply(self, step: Callable[..., None], *arguments: object) -> None:
        self.log.append((step.__name__, *arguments))
        step(self._control, *arguments)
        step(self._watched, *arguments)

    def _use(self, action: Callable[..., None], *arguments: object, **options: object) -> None:
        self.log.append((action.__name__, *arguments, *options.items()))
        action(*arguments, **options)
