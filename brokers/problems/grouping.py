"""Groups problems with one evident cause into incidents: an outage, a stopped application or a failing queue."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

import numpy as np
from django.db.models import Q

from brokers.alerts.causes import SLACK_MS, Cause, get_topic, iter_possible_causes
from brokers.alerts.models import Rule
from brokers.core.object_cache import cache_per_object
from brokers.core.text import formats
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.findings.finding import OUTAGE_DELAY_MS
from brokers.findings.models import Occurrence, Source
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Incident, Problem, ProblemStatus
from brokers.problems.queue_incidents import find_source_queue, group_by_queue, is_loss
from brokers.rabbitmq.libraries.client_names import is_default_client_name
from brokers.registry.details import decode_queue_detail
from brokers.status.details import get_queue_traits

_BACKLOG_CODES = frozenset({BACKLOG, Code.LOSING_MESSAGES, Code.EXPIRING})
# No outage changes a broker's topology or permissions.
_CONFIGURATION = frozenset({Source.ADVICE, Source.PERMISSIONS})


class Dependencies:
    """Looks up the nodes and applications that a broker's queues depend on."""

    def __init__(self, snapshot: LatestSnapshot | None) -> None:
        self.snapshot = snapshot

    @cached_property
    def nodes_by_queue(self) -> dict[tuple[str, str], tuple[str, ...]]:
        """The nodes whose failure explains a problem of each queue. A queue that can fail over has none."""
        queues = self.snapshot.table(Kind.QUEUE).objects if self.snapshot else ()
        return {(one.vhost, one.name): _list_required_nodes(one.detail, get_queue_traits(one).broken) for one in queues}

    def iter_causes(self, problem: Problem, rule: Rule | None) -> Iterator[Cause]:
        """Yield the faults that could explain a problem, or its alert from `rule`."""
        fault = problem.fault
        nodes = self.nodes_by_queue.get((fault.vhost, fault.name), ()) if fault.kind == Kind.QUEUE else ()
        if fault.code in {Code.PROBE_FAILED, Code.ADDRESS_UNREACHABLE} and self.snapshot:
            nodes = tuple(node.name for node in self.snapshot.table(Kind.NODE).objects)
        return iter_possible_causes(fault, problem.failed_health_check, rule, nodes)

    def find_departed_applications(self, problems: Sequence[Problem]) -> dict[tuple[str, str], tuple[str, ...]]:
        """Return the applications that last consumed those of the problems' queues that now have no consumers."""
        if self.snapshot is None or not problems:
            return {}
        table = self.snapshot.table(Kind.QUEUE)
        is_wanted = table.get_metric_values("consumers") == 0
        slots = [one.finding.slot for one in problems if one.finding and one.finding.slot is not None]
        if len(slots) == len(problems):
            is_wanted &= np.isin(table.slots, slots)
        queues = (table.objects[row] for row in np.flatnonzero(is_wanted).tolist())
        return {(one.vhost, one.name): get_queue_traits(one).last_consumers for one in queues}


def assign_incidents(snapshot: LatestSnapshot | None, problems: Sequence[Problem], now_ms: int) -> None:
    """Set `incident` on those problems of one broker that share a cause."""
    current = [one for one in problems if one.status is not ProblemStatus.PENDING and not one.is_recommendation]
    for problem in current:
        problem.source_queue = find_source_queue(problem, snapshot)
    # An expected fault is neither a symptom nor a cause.
    current = [one for one in current if one.status is not ProblemStatus.EXPECTED]
    if len(current) > 1:
        dependencies = Dependencies(snapshot)
        _group_by_outage(current, dependencies, now_ms)
        queues = group_by_queue([one for one in current if one.incident is None], now_ms)
        _group_by_application(queues, dependencies, now_ms)


def _group_by_outage(problems: Sequence[Problem], dependencies: Dependencies, now_ms: int) -> None:
    outages: dict[str, list[Problem]] = defaultdict(list)
    leaders: dict[tuple[str, str], Problem] = {}
    effects = []
    for problem in sorted((one for one in problems if not one.fault.vhost), key=lambda one: one.fault):
        if topic := get_topic(problem.fault, problem.failed_health_check, _get_rule(problem)):
            outages[topic].append(problem)
            # Nodes that fail together are one outage.
            shared = _find_first_failure(problem, leaders, now_ms) if problem.fault.code == Code.NODE_DOWN else ""
            first = leaders.setdefault((shared or topic, problem.fault.code), problem)
            if first is not problem:
                _join_incident(first, problem)  # the same alarm on another node
        else:
            effects.append(problem)
    if not outages:
        return
    effects += (one for one in problems if one.fault.vhost)
    for problem in effects:
        # Loss needs its own action, and an outage's title would hide it.
        if is_loss(problem) or problem.source in _CONFIGURATION:
            continue
        explaining = (
            outage
            for cause in dependencies.iter_causes(problem, _get_rule(problem))
            for outage in outages.get(cause.topic, ())
            if cause.explains(problem.since_ms or now_ms, outage.reported_since_ms or now_ms, None, now_ms)
        )
        if found := next(explaining, None):
            _join_incident(found, problem)


def _find_first_failure(problem: Problem, leaders: Mapping[tuple[str, str], Problem], now_ms: int) -> str:
    """Return the topic of another node that went down at about the same time, or ""."""
    starts = ((topic, one.since_ms or now_ms) for (topic, code), one in leaders.items() if code == Code.NODE_DOWN)
    return next((topic for topic, ms in starts if abs(ms - (problem.since_ms or now_ms)) < OUTAGE_DELAY_MS), "")


def _join_incident(outage: Problem, problem: Problem) -> None:
    incident = outage.incident or Incident(outage.fault.key, (outage.finding or outage).title, outage.fault)
    outage.incident = problem.incident = incident


def _group_by_application(queues: Sequence[Sequence[Problem]], dependencies: Dependencies, now_ms: int) -> None:
    """Join the queues that one application stopped consuming. `queues` has the symptoms of each queue."""
    backlogs = []
    symptoms = {}
    for members in queues:
        own = [one for one in members if one.fault.code in _BACKLOG_CODES and one.fault.name == one.source_queue]
        if own and not (own[0].incident and own[0].incident.cause):
            first = min(own, key=lambda one: one.since_ms or now_ms)
            backlogs.append(first)
            symptoms[first.fault] = members
    departed = dependencies.find_departed_applications(backlogs)
    # The same name in another vhost may be another deployment, such as staging.
    by_application: dict[tuple[str, str], list[Problem]] = defaultdict(list)
    for problem in backlogs:
        names = departed.get((problem.fault.vhost, problem.fault.name), ())
        if name := min(filter(_identifies_application, names), default=""):
            by_application[problem.fault.vhost, name].append(problem)
    stops = [
        (vhost, name, group)
        for (vhost, name), stopped in by_application.items()
        for group in _split_by_start(stopped, now_ms)
        if len(group) > 1
    ]
    if not stops:
        return
    broker_id = backlogs[0].fault.broker_id
    starts = _load_backlog_starts(broker_id, min(group[0].since_ms or now_ms for _, _, group in stops) - SLACK_MS)
    for vhost, name, group in stops:
        # The key is from the start of the stop. Recovered queues count, so that links keep working until the end.
        first_ms = group[0].since_ms or now_ms
        start_ms = min((ms for ms in starts[vhost] if 0 < first_ms - ms <= SLACK_MS), default=first_ms)
        key = ProblemIdentity(broker_id, "client", vhost, name, str(start_ms)).key
        # The application may have canceled its consumers and still be connected.
        incident = Incident(key, f"No consumers: {formats.isolate_bidi_text(name)} stopped consuming")
        for backlog in group:
            for problem in symptoms[backlog.fault]:
                problem.incident = incident


def _load_backlog_starts(broker_id: int, since_ms: int) -> defaultdict[str, list[int]]:
    """Return when each vhost's backlogs began, including those that have ended."""
    rows = Occurrence.objects.filter(
        Q(ended_ms=None) | Q(ended_ms__gte=since_ms),
        broker_id=broker_id,
        code__in=_BACKLOG_CODES,
        started_ms__gte=since_ms,
    )
    starts: defaultdict[str, list[int]] = defaultdict(list)
    for vhost, started_ms in rows.values_list("vhost", "started_ms").distinct():
        starts[vhost].append(started_ms)
    return starts


def _identifies_application(name: str) -> bool:
    """Different applications can share the `user@host` of an unnamed connection, and a library's default name."""
    return "@" not in name and not is_default_client_name(name)


def _split_by_start(problems: Sequence[Problem], now_ms: int) -> list[list[Problem]]:
    """Split problems into groups that began together."""
    groups: list[list[Problem]] = []
    for problem in sorted(problems, key=lambda one: (one.since_ms or now_ms, one.fault)):
        if not groups or (problem.since_ms or now_ms) - (groups[-1][0].since_ms or now_ms) > SLACK_MS:
            groups.append([])
        groups[-1].append(problem)
    return groups


def _get_rule(problem: Problem) -> Rule | None:
    return problem.alert.rule if problem.alert and problem.finding is None else None


@cache_per_object
def _list_required_nodes(encoded: bytes, is_down: bool) -> tuple[str, ...]:
    detail = decode_queue_detail(encoded)
    if len(detail.members) > 1:
        return detail.members if is_down else ()
    return (detail.node,) if detail.node else detail.members
