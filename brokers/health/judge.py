"""What is wrong with a broker: thresholds and conditions, and nothing of how it is said.

`judge` is pure. `problems_of` asks the database how the broker stands, and judges that.
"""

from __future__ import annotations

import math

from brokers.collect.asking.capability_cache import decode, without_prometheus
from brokers.collect.state import Condition, state_of
from brokers.health.analysis import Analysis, analyse
from brokers.health.dead_letters import DeadLetters
from brokers.health.filling import CRITICAL_S
from brokers.health.nodes import AT_THE_LIMIT, NEAR, NodeFigures
from brokers.health.problem import Code, Problem, Severity
from brokers.health.queues import QueueGroup
from brokers.lag.state import ConsumerState
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress, unreachable_address_of
from brokers.series.latest_snapshot import present

_RANK = {Severity.CRITICAL: 0, Severity.WARNING: 1, Severity.UNKNOWN: 2, Severity.NOTICE: 3}


def problems_of(broker: Broker, now_ms: int) -> list[Problem]:
    """Return what is wrong with a broker now, the worst first.

    Read the row with `select_related("poll_state")` to spare a query.
    """
    state = state_of(broker, now_ms)
    snapshot = present(broker.pk)
    poll = getattr(broker, "poll_state", None)
    analysis = Analysis() if snapshot is None else analyse(snapshot)
    capabilities = decode(poll.capabilities) if poll else None
    return judge(
        state.condition,
        analysis,
        failures=poll.failures if poll else 0,
        no_room=state.no_room,
        away=unreachable_address_of(broker),
        unexposed=capabilities is not None and bool(without_prometheus(capabilities)),
    )


def judge(
    condition: Condition,
    analysis: Analysis,
    *,
    failures: int = 0,
    no_room: bool = False,
    away: UnreachableAddress | None = None,
    unexposed: bool = False,
    blocked: bool = False,
) -> list[Problem]:
    """Return what is wrong, the worst first.

    `failures` are polls that failed in a row; `no_room`: there is no room to store what the broker answers. `away`: the
    entered management address does not answer, and others do; `unexposed`: a node's Prometheus should be there and
    can't be used. `blocked`: an alarm blocks publishers, on a node that is not in `analysis`. Of a broker that does not
    answer only that is said: its last figures are of the past.
    """
    if condition is Condition.PAUSED:
        return []
    if condition is Condition.NEW:
        return [Problem(Code.NEVER_REACHED, Severity.CRITICAL, weight=100)] if failures else []
    problems = _silence(condition, no_room=no_room)
    if condition is not Condition.UNREACHABLE:
        problems += _broker(analysis, away, unexposed=unexposed)
        for node in analysis.nodes:
            problems += _node(node)
        if blocked:
            problems.append(Problem(Code.PUBLISHERS_BLOCKED, Severity.CRITICAL, weight=95))
        problems += [judge_queues(group) for group in analysis.queues]
        problems += [_letters(group) for group in analysis.dead_letters if group.growing]
        closed = tuple(vhost.name for vhost in analysis.vhosts if vhost.readable is False)
        if closed:
            problems.append(Problem(Code.VHOST_CLOSED, Severity.NOTICE, vhosts=closed, value=len(closed)))
    return sorted(problems, key=lambda problem: (rank(problem.severity), -problem.weight))


def _broker(analysis: Analysis, away: UnreachableAddress | None, *, unexposed: bool) -> list[Problem]:
    """Return what is wrong with the broker as a whole."""
    problems = []
    # A node that is known to be down says it all.
    if away is not None and not any(node.name == away.node and node.running == 0 for node in analysis.nodes):
        problems.append(Problem(Code.ADDRESS_UNREACHABLE, Severity.CRITICAL, weight=85))
    if analysis.totals.get("probe_failed") == 1:
        problems.append(Problem(Code.PROBE_FAILED, Severity.CRITICAL, weight=80))
    if unexposed:
        problems.append(Problem(Code.PROMETHEUS_UNUSABLE, Severity.NOTICE, weight=20))
    if any(node.partitions for node in analysis.nodes):
        problems.append(Problem(Code.PARTITION, Severity.CRITICAL, weight=90))
    return problems


def rank(severity: Severity) -> int:
    """Return the place of a severity, the worst first."""
    return _RANK[severity]


def level(share: float | None) -> Severity | None:
    """Return how much it presses that so much of a limit is used; None where it is unknown or there is room."""
    if share is None or share < NEAR:
        return None
    return Severity.CRITICAL if share >= AT_THE_LIMIT else Severity.WARNING


def _silence(condition: Condition, *, no_room: bool) -> list[Problem]:
    if no_room:
        return [Problem(Code.NOT_STORED, Severity.CRITICAL, weight=100)]
    if condition is Condition.UNREACHABLE:
        return [Problem(Code.UNREACHABLE, Severity.CRITICAL, weight=100)]
    return [Problem(Code.LATE, Severity.UNKNOWN, weight=100)] if condition is Condition.LATE else []


def _node(node: NodeFigures) -> list[Problem]:
    if node.running == 0:
        return [Problem(Code.NODE_DOWN, Severity.CRITICAL, node, weight=80)]
    return [*_memory(node), *_disk(node), *_handles(node)]


def _memory(node: NodeFigures) -> list[Problem]:
    used, limit = node.memory_used, node.memory_limit
    if node.memory_alarm == 1:
        return [Problem(Code.MEMORY_ALARM, Severity.CRITICAL, node, value=used, limit=limit, weight=95)]
    share = node.memory_share
    if share is None or share < NEAR:
        return []
    return [Problem(Code.MEMORY_HIGH, Severity.WARNING, node, value=used, limit=limit, weight=40 + 10 * share)]


def _disk(node: NodeFigures) -> list[Problem]:
    free, limit = node.disk_free, node.disk_limit
    if node.disk_alarm == 1:
        return [Problem(Code.DISK_ALARM, Severity.CRITICAL, node, value=free, limit=limit, weight=95)]
    return [Problem(Code.DISK_LOW, Severity.WARNING, node, value=free, limit=limit, weight=45)] if node.disk_low else []


def _handles(node: NodeFigures) -> list[Problem]:
    problems = []
    for code, share, used, limit in (
        (Code.FILE_DESCRIPTORS, node.fd_share, node.fd_used, node.fd_limit),
        (Code.PROCESSES, node.processes_share, node.processes_used, node.processes_limit),
    ):
        severity = level(share)
        if severity is not None and share is not None:
            problems.append(Problem(code, severity, node, value=used, limit=limit, weight=40 + 10 * share))
    return problems


# Of a state that a queue's consumers are in: its code, how much it presses, and its weight among the like.
_QUEUES = {
    ConsumerState.STOPPED: (Code.NO_CONSUMER, Severity.WARNING, 10.0),
    ConsumerState.STALLED: (Code.STALLED, Severity.WARNING, 8.0),
    ConsumerState.FALLING_BEHIND: (Code.FALLING_BEHIND, Severity.WARNING, 5.0),
    ConsumerState.STARVED: (Code.STARVED, Severity.NOTICE, 3.0),
}


def judge_queues(group: QueueGroup) -> Problem:
    """Return the problem of a group of queues."""
    if group.broken:
        return Problem(Code.QUEUE_DOWN, Severity.CRITICAL, queues=group, value=group.queues, weight=75)
    if group.loses:
        weight = 60 + math.log10(1 + group.lost_rate)
        return Problem(Code.LOSING_MESSAGES, Severity.CRITICAL, queues=group, value=group.lost_rate, weight=weight)
    if group.full_in_s is not None:
        urgency = Severity.CRITICAL if group.full_in_s <= CRITICAL_S else Severity.WARNING
        return Problem(Code.FILLING, urgency, queues=group, value=group.full_in_s, weight=30)
    if group.stuck:
        return Problem(Code.STUCK_CONSUMER, Severity.WARNING, queues=group, value=len(group.stuck), weight=9)
    code, severity, weight = _QUEUES[group.state or ConsumerState.STOPPED]
    weight += math.log10(1 + group.messages)
    return Problem(code, severity, queues=group, value=group.messages, weight=weight)


def _letters(group: DeadLetters) -> Problem:
    weight = 7 + math.log10(1 + group.grown)
    return Problem(Code.DEAD_LETTERS_GROW, Severity.WARNING, letters=group, value=group.grown, weight=weight)
