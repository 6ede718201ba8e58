"""Finds configuration problems in a vhost's queues, exchanges and policies."""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.rabbitmq.dead_letters.routes import DeadLetterRouter
from brokers.rabbitmq.policies.policy import ARGUMENT, find_matching_policy, get_effective_settings
from brokers.rabbitmq.routing.keys import BudgetSpentError, StepBudget
from brokers.topology.reading import Topology


class Advice(StrEnum):
    """The kinds of problem that Warren gives advice about."""

    LOST = "lost"  # dead letters are lost; `fault` gives the reason
    ENDLESS = "endless"  # a rejected message is retried forever, with no limit on the broker
    IDLE_ARGUMENT = "idle_argument"  # the argument `name` has no effect; `says` gives the reason
    IDLE_POLICY = "idle_policy"  # the policy `name` applies to nothing, because other policies override it
    MIRRORED = "mirrored"  # the policy `name` uses classic queue mirroring, which 4.0 removed
    TRANSIENT = "transient"  # queues that are neither durable nor exclusive, which 4.3 refuses
    # These come from `live_advice.py`.
    UNLIMITED_PREFETCH = "unlimited_prefetch"  # the client `name` holds `figure` messages
    EVAPORATES = "evaporates"  # `figure` dead letters will expire
    UNBOUNDED = "unbounded"  # `figure` messages are ready, without a consumer or a limit
    UNREPLICATED = "unreplicated"  # `figure` messages are stored on only one node of a cluster
    CONNECTION_CHURN = "connection_churn"  # `figure` connections are opened per second
    UNSUPPORTED = "unsupported"  # the RabbitMQ version `name` is out of support


@dataclass(frozen=True, slots=True)
class AdviceItem:
    """One piece of advice and the queues that it concerns."""

    advice: Advice
    queues: tuple[str, ...]
    name: str = ""
    says: str = ""
    fault: DeadLetterProblem | None = None
    figure: float = 0

    @property
    def key(self) -> str:
        """A stable hash that identifies this advice. It changes if the set of affected queues changes."""
        # Transient queues come and go with their clients.
        queues = () if self.advice is Advice.TRANSIENT else self.queues
        parts = [self.advice, *sorted(queues), self.name, self.fault.code if self.fault else ""]
        return hashlib.sha256("\0".join(parts).encode("utf-8", "replace")).hexdigest()


# A TTL on a dead-letter queue matters only while the queue has messages (see `live_advice.py`).
_ON_PURPOSE = frozenset({Code.EVAPORATES, Code.CAUGHT})


def get_topology_advice(topology: Topology) -> tuple[AdviceItem, ...]:
    rules = (
        _iter_dead_letter_route_advice,
        _iter_endless_retry_advice,
        _iter_ineffective_argument_advice,
        _iter_overridden_policy_advice,
        _iter_deprecated_feature_advice,
    )
    return tuple(advised for rule in rules for advised in rule(topology))


def _iter_deprecated_feature_advice(topology: Topology) -> Iterator[AdviceItem]:
    for policy in topology.policies.values():
        if "ha-mode" in policy.keys:
            yield AdviceItem(Advice.MIRRORED, (), policy.name)
    transient = [name for name, queue in topology.queues.items() if queue.durable is False and queue.exclusive is False]
    if transient:
        yield AdviceItem(Advice.TRANSIENT, tuple(sorted(transient)))


def _iter_dead_letter_route_advice(topology: Topology) -> Iterator[AdviceItem]:
    for name, faults in sorted(topology.dead_letter_routes.faults.items()):
        for fault in faults:
            if fault.code not in _ON_PURPOSE:
                yield AdviceItem(Advice.LOST, (name,), fault=fault)


def _iter_endless_retry_advice(topology: Topology) -> Iterator[AdviceItem]:
    ways = DeadLetterRouter(topology.dead_letter_settings_by_queue.values(), topology.router, StepBudget())
    try:
        for name, dying in sorted(topology.dead_letter_settings_by_queue.items()):
            on = {queue for queue, _ in ways.find_dead_letter_targets(dying)}
            back = {queue for target in on for queue, _ in ways.find_dead_letter_targets(ways.queues[target])}
            waits = all(ways.queues[target].expires for target in on)
            if back == {name} and name not in on and waits and not dying.expires:
                yield AdviceItem(Advice.ENDLESS, (name, *sorted(on)))
    except BudgetSpentError:
        return


def _iter_ineffective_argument_advice(topology: Topology) -> Iterator[AdviceItem]:
    queues_by_reason: dict[tuple[str, str], list[str]] = {}
    for name, queue in sorted(topology.queues.items()):
        if queue.declared_arguments:
            policy = topology.get_effective_policy(queue)
            for setting in get_effective_settings(
                queue.declared_arguments, None, None, queue.type, topology.version, reported=policy
            ):
                if setting.remark and setting.source == ARGUMENT:
                    queues_by_reason.setdefault((f"x-{setting.name}", setting.remark), []).append(name)
    for (argument, remark), queues in queues_by_reason.items():
        yield AdviceItem(Advice.IDLE_ARGUMENT, tuple(queues), name=argument, says=remark)


def _iter_overridden_policy_advice(topology: Topology) -> Iterator[AdviceItem]:
    """Yield advice for each policy that has no effect because other policies take precedence on its queues."""
    used = {queue.policy for queue in topology.queues.values()}
    for policy in topology.policies.values():
        if policy.name in used or policy.apply_to in {"all", "exchanges"}:
            continue
        matched = [
            name
            for name, queue in sorted(topology.queues.items())
            if find_matching_policy([policy], policy.vhost, name, queue.type, version=topology.version) is not None
        ]
        if matched and all(topology.queues[name].policy for name in matched):
            others = sorted({topology.queues[name].policy or "" for name in matched})
            yield AdviceItem(Advice.IDLE_POLICY, tuple(matched), name=policy.name, says=", ".join(others))
