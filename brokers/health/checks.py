"""The conditions and thresholds of broker health checks.

`evaluate_health` runs no query. `find_broker_problems` loads its inputs from the database.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial

from brokers.collect.fetching.capability_cache import decode_capabilities, describe_prometheus_problems
from brokers.collect.state import Condition, get_broker_state
from brokers.health.analysis import HealthAnalysis, analyze_snapshot
from brokers.health.dead_letters import DeadLetters
from brokers.health.detectors import Detector, DetectorRun
from brokers.health.filling import CRITICAL_S
from brokers.health.nodes import AT_THE_LIMIT, NEAR, NodeHealth
from brokers.health.problem import Code, Problem, Severity
from brokers.health.queues import QueueGroup
from brokers.lag.exits.failure_state import FailureState
from brokers.lag.state import ConsumerState
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress, get_unreachable_status
from brokers.series.latest_snapshot import get_latest_snapshot

_RANK = {Severity.CRITICAL: 0, Severity.WARNING: 1, Severity.UNKNOWN: 2, Severity.NOTICE: 3}


def find_broker_problems(broker: Broker, now_ms: int, run: DetectorRun | None = None) -> list[Problem]:
    """Return a broker's current problems, most severe first.

    Load the broker with `select_related("poll_state")` to save a query. Pass `run` to learn which checks failed.
    """
    state = get_broker_state(broker, now_ms)
    snapshot = get_latest_snapshot(broker.pk)
    poll = getattr(broker, "poll_state", None)
    analysis = HealthAnalysis() if snapshot is None else analyze_snapshot(snapshot)
    capabilities = decode_capabilities(poll.capabilities) if poll else None
    return evaluate_health(
        run or DetectorRun(broker.pk),
        state.condition,
        analysis,
        failures=poll.failures if poll else 0,
        no_room=state.no_room,
        lacks_queues=state.lacks_queues,
        away=get_unreachable_status(broker),
        unexposed=capabilities is not None and bool(describe_prometheus_problems(capabilities)),
    )


def evaluate_health(
    run: DetectorRun,
    condition: Condition,
    analysis: HealthAnalysis,
    *,
    failures: int = 0,
    no_room: bool = False,
    lacks_queues: bool = False,
    away: UnreachableAddress | None = None,
    unexposed: bool = False,
    blocked: bool = False,
) -> list[Problem]:
    """Return a broker's problems, most severe first.

    An unreachable broker's metrics are stale, so only the outage itself is reported.

    - `failures`: the number of consecutive failed polls.
    - `no_room`: True if Warren's disk is full.
    - `lacks_queues`: True if the broker responds, but its queues can't be read.
    - `away`: details of the failure, if the configured management URL is unreachable.
    - `unexposed`: True if an expected Prometheus endpoint is unusable.
    - `blocked`: True if publishers are blocked by an alarm on a node that `analysis` doesn't include.
    """
    if condition is Condition.PAUSED:
        return []
    if condition is Condition.NEW:
        return [Problem(Code.NEVER_REACHED, Severity.CRITICAL, weight=100)] if failures else []
    checks: list[tuple[Detector, Callable[[], list[Problem]]]] = [
        (Detector.POLLING, partial(_check_polling_status, condition, no_room=no_room))
    ]
    problems = []
    if condition is not Condition.UNREACHABLE:
        checks += [
            (Detector.MANAGEMENT_URL, partial(_check_management_url, analysis, away)),
            (Detector.PROBE, partial(_check_probe, analysis)),
            (Detector.PARTITION, partial(_check_partitions, analysis)),
            (Detector.NODE_DOWN, partial(_check_node_availability, analysis)),
            (Detector.MEMORY, partial(_check_running_nodes, analysis, _check_memory)),
            (Detector.DISK, partial(_check_running_nodes, analysis, _check_disk)),
            (Detector.NODE_LIMITS, partial(_check_running_nodes, analysis, _check_fd_and_process_limits)),
            (Detector.ACCESS, partial(_check_access, analysis, unexposed=unexposed, lacks_queues=lacks_queues)),
        ]
        checks += [(Detector.QUEUE_SEVERITY, partial(_check_queue_group, group)) for group in analysis.queues]
        checks += [(Detector.QUEUE_SEVERITY, partial(_check_dead_letters, group)) for group in analysis.dead_letters]
        if blocked:
            problems.append(Problem(Code.PUBLISHERS_BLOCKED, Severity.CRITICAL, weight=95))
    for detector, check in checks:
        problems += run.collect(detector, check)
    return sorted(problems, key=lambda problem: (get_severity_rank(problem.severity), -problem.weight))


def _check_management_url(analysis: HealthAnalysis, away: UnreachableAddress | None) -> list[Problem]:
    # If the URL's node is known to be down, that problem is enough.
    if away is None or any(node.name == away.node and node.running == 0 for node in analysis.nodes):
        return []
    return [Problem(Code.ADDRESS_UNREACHABLE, Severity.CRITICAL, weight=85)]


def _check_probe(analysis: HealthAnalysis) -> list[Problem]:
    if analysis.totals.get("probe_failed") == 1:
        return [Problem(Code.PROBE_FAILED, Severity.CRITICAL, weight=80)]
    return []


def _check_partitions(analysis: HealthAnalysis) -> list[Problem]:
    if any(node.partitions for node in analysis.nodes):
        return [Problem(Code.PARTITION, Severity.CRITICAL, weight=90)]
    return []


def _check_access(analysis: HealthAnalysis, *, unexposed: bool, lacks_queues: bool) -> list[Problem]:
    problems = []
    if unexposed:
        problems.append(Problem(Code.PROMETHEUS_UNUSABLE, Severity.NOTICE, weight=20))
    if lacks_queues:
        problems.append(Problem(Code.QUEUES_UNREADABLE, Severity.WARNING, weight=70))
    if closed := tuple(vhost.name for vhost in analysis.vhosts if vhost.readable is False):
        problems.append(Problem(Code.VHOST_CLOSED, Severity.NOTICE, vhosts=closed, value=len(closed)))
    return problems


def get_severity_rank(severity: Severity) -> int:
    """Return a sort key that puts the highest severity first."""
    return _RANK[severity]


def get_severity_for_resource_usage(share: float | None) -> Severity | None:
    """Return the severity for a resource's usage, given as a fraction of its limit.

    Return None if the usage is low or unknown.
    """
    if share is None or share < NEAR:
        return None
    return Severity.CRITICAL if share >= AT_THE_LIMIT else Severity.WARNING


def _check_polling_status(condition: Condition, *, no_room: bool) -> list[Problem]:
    if no_room:
        return [Problem(Code.NOT_STORED, Severity.CRITICAL, weight=100)]
    if condition is Condition.UNREACHABLE:
        return [Problem(Code.UNREACHABLE, Severity.CRITICAL, weight=100)]
    return [Problem(Code.LATE, Severity.UNKNOWN, weight=100)] if condition is Condition.LATE else []


def _check_node_availability(analysis: HealthAnalysis) -> list[Problem]:
    return [Problem(Code.NODE_DOWN, Severity.CRITICAL, node, weight=80) for node in analysis.nodes if node.running == 0]


def _check_running_nodes(analysis: HealthAnalysis, check: Callable[[NodeHealth], list[Problem]]) -> list[Problem]:
    return [problem for node in analysis.nodes if node.running != 0 for problem in check(node)]


def _check_memory(node: NodeHealth) -> list[Problem]:
    used, limit = node.memory_used, node.memory_limit
    if node.memory_alarm == 1:
        return [Problem(Code.MEMORY_ALARM, Severity.CRITICAL, node, value=used, limit=limit, weight=95)]
    share = node.memory_share
    if share is None or share < NEAR:
        return []
    return [Problem(Code.MEMORY_HIGH, Severity.WARNING, node, value=used, limit=limit, weight=40 + 10 * share)]


def _check_disk(node: NodeHealth) -> list[Problem]:
    free, limit = node.disk_free, node.disk_limit
    if node.disk_alarm == 1:
        return [Problem(Code.DISK_ALARM, Severity.CRITICAL, node, value=free, limit=limit, weight=95)]
    return (
        [Problem(Code.DISK_LOW, Severity.WARNING, node, value=free, limit=limit, weight=45)]
        if node.is_disk_space_low
        else []
    )


def _check_fd_and_process_limits(node: NodeHealth) -> list[Problem]:
    problems = []
    for code, share, used, limit in (
        (Code.FILE_DESCRIPTORS, node.fd_share, node.fd_used, node.fd_limit),
        (Code.PROCESSES, node.processes_share, node.processes_used, node.processes_limit),
    ):
        severity = get_severity_for_resource_usage(share)
        if severity is not None and share is not None:
            problems.append(Problem(code, severity, node, value=used, limit=limit, weight=40 + 10 * share))
    return problems


# The problem code, severity and sort weight for each consumer state.
_QUEUES = {
    ConsumerState.STOPPED: (Code.NO_CONSUMER, Severity.WARNING, 10.0),
    ConsumerState.STALLED: (Code.STALLED, Severity.WARNING, 8.0),
    ConsumerState.FALLING_BEHIND: (Code.FALLING_BEHIND, Severity.WARNING, 5.0),
    ConsumerState.STARVED: (Code.STARVED, Severity.NOTICE, 3.0),
}
_FAILURES = {
    FailureState.FAILING: Code.FAILING,
    FailureState.REDELIVERY_LOOP: Code.REDELIVERY_LOOP,
    FailureState.EXPIRING: Code.EXPIRING,
}


def build_queue_problem(group: QueueGroup) -> Problem:
    if group.broken:
        return Problem(Code.QUEUE_DOWN, Severity.CRITICAL, queues=group, value=group.queues, weight=75)
    if group.is_losing_messages:
        weight = 60 + math.log10(1 + group.lost_rate)
        return Problem(Code.LOSING_MESSAGES, Severity.CRITICAL, queues=group, value=group.lost_rate, weight=weight)
    if group.full_in_s is not None:
        urgency = Severity.CRITICAL if group.full_in_s <= CRITICAL_S else Severity.WARNING
        return Problem(Code.FILLING, urgency, queues=group, value=group.full_in_s, weight=30)
    if group.failure is not None:
        urgency = Severity.CRITICAL if group.failure.is_critical else Severity.WARNING
        return Problem(_FAILURES[group.failure.state], urgency, queues=group, value=group.queues, weight=25)
    if group.stuck:
        return Problem(Code.STUCK_CONSUMER, Severity.WARNING, queues=group, value=len(group.stuck), weight=9)
    code, severity, weight = _QUEUES[group.state or ConsumerState.STOPPED]
    weight += math.log10(1 + group.messages)
    return Problem(code, severity, queues=group, value=group.messages, weight=weight)


def _check_queue_group(group: QueueGroup) -> list[Problem]:
    return [build_queue_problem(group)]


def _check_dead_letters(group: DeadLetters) -> list[Problem]:
    parts = {Severity.WARNING: group.select_growth(notices=False), Severity.NOTICE: group.select_growth(notices=True)}
    return [
        Problem(
            Code.DEAD_LETTERS_GROW, severity, dead_letters=part, value=part.grown, weight=7 + math.log10(1 + part.grown)
        )
        for severity, part in parts.items()
        if part.growing
    ]
