"""Joins the symptoms of one failing queue: its own problems, its failure groups and its dead letters."""

from collections import defaultdict
from collections.abc import Sequence

from brokers.alerts.causes import CONSUMER_TIMEOUT
from brokers.core.severity import RANKS
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG, DELIVERY_LIMIT_LOSS, REJECTS_LOST, ProblemIdentity
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Incident, Problem
from brokers.registry.details import decode_queue_detail

# What a failure leaves behind stays open for days. It is related only to the symptoms that begin within this time.
RELATED_MS = 1_800_000
_FAILING_CODES = frozenset({Code.FAILING, Code.REDELIVERY_LOOP, Code.EXPIRING, REJECTS_LOST, DELIVERY_LIMIT_LOSS})


def get_queue_incident_key(broker_id: int, vhost: str, queue: str) -> str:
    """Return a key that stays the same while symptoms come and go."""
    return ProblemIdentity(broker_id, Kind.QUEUE.value, vhost, queue, "incident").key


def is_loss(problem: Problem) -> bool:
    return problem.fault.code == Code.LOSING_MESSAGES or bool(problem.finding and problem.finding.is_loss)


def is_failing_work(problem: Problem) -> bool:
    """Return whether a problem shows that messages are failing now."""
    return problem.fault.code in _FAILING_CODES or problem.failed_health_check is Code.DEAD_LETTERS_GROW


def is_aftermath(problem: Problem) -> bool:
    """Return whether a problem can stay open long after its queue has recovered."""
    is_event = bool(problem.finding and problem.finding.is_event)
    return is_event or problem.fault.is_failure_group or problem.source_queue != problem.fault.name


def find_source_queue(problem: Problem, snapshot: LatestSnapshot | None) -> str:
    """Return the queue that a problem is a symptom of, or "" if there is no evidence for one."""
    fault = problem.fault
    if fault.is_failure_group:
        return problem.queues[0][1] if len(problem.queues) == 1 else ""
    if problem.finding and problem.finding.source_queue:
        return problem.finding.source_queue
    if not fault.is_queue_condition:
        return ""
    if snapshot and fault.code == BACKLOG and problem.alerts and problem.failed_health_check is None:
        return _find_only_dead_letter_source(snapshot, problem.alerts[0].slot) or fault.name
    return fault.name


def group_by_queue(problems: Sequence[Problem], now_ms: int) -> list[list[Problem]]:
    """Set `incident` on the problems that share a source queue, and return each queue's current symptoms."""
    by_queue: dict[tuple[str, str], list[Problem]] = defaultdict(list)
    for problem in problems:
        if problem.source_queue:
            by_queue[problem.fault.vhost, problem.source_queue].append(problem)
    for (vhost, queue), members in by_queue.items():
        if len(members) > 1:
            key = get_queue_incident_key(members[0].fault.broker_id, vhost, queue)
            current, earlier = _split_off_earlier_failures(members, now_ms)
            _join(current, key)
            _join(earlier, f"{key}-earlier")
            members[:] = current
    return list(by_queue.values())


def select_starting_symptoms(members: Sequence[Problem]) -> Sequence[Problem]:
    """Return those of the sorted problems whose start can be the incident's. An old one doesn't backdate it."""
    candidates = [one for one in members if not is_aftermath(one) or is_failing_work(one)] or members
    oldest_ms = (candidates[0].since_ms or 0) - RELATED_MS
    return [one for one in candidates if (one.since_ms or 0) >= oldest_ms]


def sort_symptoms(members: Sequence[Problem]) -> list[Problem]:
    """Sort an incident's problems, starting with the one that describes it best."""
    return sorted(
        members,
        key=lambda one: (
            not one.active,
            one.fault.code != CONSUMER_TIMEOUT,
            RANKS[one.severity],
            not is_loss(one),
            is_aftermath(one),
            one.fault.code not in _FAILING_CODES,
            not one.fault.is_failure_group,
            -(one.since_ms or 0) if one.fault.is_failure_group else 0,
            one.fault,
        ),
    )


def _find_only_dead_letter_source(snapshot: LatestSnapshot, slot: int) -> str:
    table = snapshot.table(Kind.QUEUE)
    row = table.find_row(slot)
    # The backlog of a dead-letter queue that has consumers may be their fault.
    if row is None or table.get_metric_values("consumers")[row] > 0:
        return ""
    detail = decode_queue_detail(table.objects[row].detail)
    return detail.dead_letters_of[0] if len(detail.dead_letters_of) == 1 else ""


def _split_off_earlier_failures(members: Sequence[Problem], now_ms: int) -> tuple[list[Problem], list[Problem]]:
    """Last week's exception doesn't explain today's backlog, unless the queue's work is failing again."""
    ongoing = [one for one in members if not is_aftermath(one)]
    if not ongoing or any(map(is_failing_work, members)):
        return list(members), []
    oldest_ms = min(one.since_ms or now_ms for one in ongoing) - RELATED_MS
    current = [one for one in members if (one.since_ms or now_ms) >= oldest_ms]
    earlier = [one for one in members if (one.since_ms or now_ms) < oldest_ms]
    return current, earlier


def _join(members: Sequence[Problem], key: str) -> None:
    if len(members) < 2:
        return
    lead = sort_symptoms(members)[0]
    cause = lead.fault if lead.fault.code == CONSUMER_TIMEOUT else None
    incident = Incident(key, lead.title, cause, lead.source_queue, lead.fault)
    for problem in members:
        problem.incident = incident
