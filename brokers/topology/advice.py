"""What is wrong with how a vhost is declared, with the queues that prove it. Only what is certainly true; pure."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.dead_letter_problems import Code, Fault
from brokers.rabbitmq.dead_letter_routes import LetterRouter
from brokers.rabbitmq.policy import ARGUMENT, effective, matching
from brokers.rabbitmq.routing_keys import BudgetSpentError, StepBudget
from brokers.topology.reading import Topology


class Advice(StrEnum):
    """What is advised against."""

    LOST = "lost"  # dead letters get lost: `fault` says why
    ENDLESS = "endless"  # a rejected message waits and comes back, and nothing on the broker ends that
    IDLE_ARGUMENT = "idle_argument"  # `name` is an argument that does nothing: `says` has the reason
    IDLE_POLICY = "idle_policy"  # the policy `name` applies to nothing, since others go before it
    MIRRORED = "mirrored"  # the policy `name` mirrors classic queues, which 4.0 removed
    TRANSIENT = "transient"  # queues that are neither durable nor exclusive, which 4.3 refuses
    # These come from `live_advice.py`.
    DROPPED = "dropped"  # the client `name` lost `figure` unroutable messages
    UNLIMITED_PREFETCH = "unlimited_prefetch"  # the client `name` holds `figure` messages
    EVAPORATES = "evaporates"  # `figure` dead letters will expire
    UNBOUNDED = "unbounded"  # `figure` messages are ready, without a consumer or a limit
    UNREPLICATED = "unreplicated"  # `figure` messages are on one node of a cluster
    CONNECTION_CHURN = "connection_churn"  # `figure` connections are opened a second
    UNSUPPORTED = "unsupported"  # the version `name`


@dataclass(frozen=True, slots=True)
class AdviceItem:
    """One piece of advice, with the queues that it is about."""

    advice: Advice
    queues: tuple[str, ...]
    name: str = ""
    says: str = ""
    fault: Fault | None = None
    figure: float = 0

    @property
    def key(self) -> str:
        """What stands for it: advice that comes to be about more queues is another one."""
        # Transient queues come and go with their clients.
        queues = () if self.advice is Advice.TRANSIENT else self.queues
        parts = [self.advice, *sorted(queues), self.name, self.fault.code if self.fault else ""]
        return hashlib.sha256("\0".join(parts).encode("utf-8", "replace")).hexdigest()


# A time to live on a dead-letter queue matters only while it has letters: see `live_advice.py`.
_ON_PURPOSE = frozenset({Code.EVAPORATES, Code.CAUGHT})


def advise(topology: Topology) -> tuple[AdviceItem, ...]:
    """Return all advice; a vhost that is declared well gets none."""
    rules = (_lost, _endless, _idle_arguments, _idle_policies, _deprecated)
    return tuple(advised for rule in rules for advised in rule(topology))


def _deprecated(topology: Topology) -> Iterator[AdviceItem]:
    for policy in topology.policies.values():
        if "ha-mode" in policy.keys:
            yield AdviceItem(Advice.MIRRORED, (), policy.name)
    transient = [name for name, queue in topology.queues.items() if queue.durable is False and queue.exclusive is False]
    if transient:
        yield AdviceItem(Advice.TRANSIENT, tuple(sorted(transient)))


def _lost(topology: Topology) -> Iterator[AdviceItem]:
    for name, faults in sorted(topology.letter_routes.faults.items()):
        for fault in faults:
            if fault.code not in _ON_PURPOSE:
                yield AdviceItem(Advice.LOST, (name,), fault=fault)


def _endless(topology: Topology) -> Iterator[AdviceItem]:
    """Yield queues whose rejected messages can go nowhere but into a queue that gives them back."""
    ways = LetterRouter(topology.dead_lettering.values(), topology.router, StepBudget())
    try:
        for name, dying in sorted(topology.dead_lettering.items()):
            on = {queue for queue, _ in ways.first(dying)}
            back = {queue for target in on for queue, _ in ways.first(ways.queues[target])}
            waits = all(ways.queues[target].expires for target in on)
            if back == {name} and name not in on and waits and not dying.expires:
                yield AdviceItem(Advice.ENDLESS, (name, *sorted(on)))
    except BudgetSpentError:
        return


def _idle_arguments(topology: Topology) -> Iterator[AdviceItem]:
    queues_by_reason: dict[tuple[str, str], list[str]] = {}
    for name, queue in sorted(topology.queues.items()):
        if queue.declared:
            for setting in effective(
                queue.declared, None, None, queue.type, topology.version, reported=topology.in_force(queue)
            ):
                if setting.remark and setting.source == ARGUMENT:
                    queues_by_reason.setdefault((f"x-{setting.name}", setting.remark), []).append(name)
    for (argument, remark), queues in queues_by_reason.items():
        yield AdviceItem(Advice.IDLE_ARGUMENT, tuple(queues), name=argument, says=remark)


def _idle_policies(topology: Topology) -> Iterator[AdviceItem]:
    """Yield policies that match queues, none of which has them."""
    used = {queue.policy for queue in topology.queues.values()}
    for policy in topology.policies.values():
        if policy.name in used or policy.apply_to in {"all", "exchanges"}:
            continue
        matched = [
            name
            for name, queue in sorted(topology.queues.items())
            if matching([policy], policy.vhost, name, queue.type, version=topology.version) is not None
        ]
        if matched and all(topology.queues[name].policy for name in matched):
            others = sorted({topology.queues[name].policy or "" for name in matched})
            yield AdviceItem(Advice.IDLE_POLICY, tuple(matched), name=policy.name, says=", ".join(others))
