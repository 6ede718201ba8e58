"""Answers "What changed?" for a problem's page and its notifications, with only the events linked to its object."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from django.db.models import Q

from brokers.access.models import AccessChange
from brokers.access.records import RecordKind
from brokers.alerts.causes import SLACK_MS
from brokers.core import clock
from brokers.findings.faults import COLLECTING_STOPPED, DAMAGED, POLICY_COPY, SHORTER_RETENTION
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from brokers.problems.queue_incidents import is_failing_work
from brokers.rabbitmq.policies.vhost import is_limit_policy
from brokers.timeline import compare
from brokers.timeline.models import AffectedObject
from brokers.timeline.state import POLICY_KINDS
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.timeline.queries.event import Category, Event
from dashboard.timeline.queries.read import OF_OBJECTS, list_changes_in_preceding_hour
from dashboard.timeline.queries.selection import TimelineTarget

# Anyone may read a channel, so it gets only the changes that a viewer can see.
_VIEWER = Rights(scopes=frozenset({Scope(Role.VIEWER)}))
_WITH_TIMELINE = frozenset({Kind.QUEUE, Kind.EXCHANGE, *POLICY_KINDS})
_REPLAYS = frozenset({"letters.replay", "letters.edit"})
_MOST_EVENTS = 8
_MOST_QUEUES = 5
# How many of a vhost's or broker's events are checked for a link.
_MOST_CANDIDATES = 50
# A restart or an alarm affects every client, but only for a short time.
_NODE_EFFECT_MS = 600_000
# One poll's changes to many objects are stored as one event. These are its titles for one of the objects.
_TITLES = {
    "queue.declare": "Queue {} declared",
    "queue.delete": "Queue {} deleted",
    "exchange.declare": "Exchange {} declared",
    "exchange.delete": "Exchange {} deleted",
    compare.LAST_CONSUMER_LEFT: "Last consumer left {}",
    compare.CONSUMERS_LEFT: "Consumers left {}",
    compare.CONSUMERS_RETURNED: "Consumers returned to {}",
}


def list_related_changes(rights: Rights, problem: Problem, start_ms: int) -> tuple[Event, ...]:
    """Return the changes in the hour before `start_ms` that are linked to the problem's object, newest first."""
    targets = _list_targets(problem)
    found = list(_iter_node_events(rights, problem, start_ms))
    # The queues of a limit or leak only identify the application.
    categories = frozenset({Category.NOTES}) if _is_about_limits(problem) else OF_OBJECTS
    for target in targets:
        events = list_changes_in_preceding_hour(rights, target, start_ms, categories=categories)
        found += [_narrow_to_targets(event, targets) for event in events]
    if problem.fault.kind not in _WITH_TIMELINE:
        found += _iter_other_events(rights, problem, start_ms)
    if problem.fault.code in {SHORTER_RETENTION, COLLECTING_STOPPED, POLICY_COPY, DAMAGED}:
        # Saving Warren's policy isn't the cause, and undoing that can destroy messages.
        found = [
            event for event in found if not (event.action.endswith("policy.set") and is_limit_policy(event.summary))
        ]
    if is_failing_work(problem) or problem.fault.is_failure_group:
        # A replay is a response to failures. It adds to them only if its messages failed again.
        found = [event for event in found if event.action not in _REPLAYS or event.has_failed_again]
    if problem.finding and problem.finding.is_inferred:
        # This entry is the problem itself.
        found = [one for one in found if one.action != "queue.purge" or one.at_ms < start_ms]
    distinct = {event.position: event for event in found}
    nearest = sorted(distinct.values(), key=lambda event: (event.is_frequent, -event.at_ms))[:_MOST_EVENTS]
    return tuple(sorted(nearest, key=lambda event: event.position, reverse=True))


def list_changes_for_notification(problem: Problem, start_ms: int) -> tuple[Event, ...]:
    return list_related_changes(_VIEWER, problem, start_ms)


def select_linked_changes(problem: Problem, events: Sequence[Event]) -> tuple[Event, ...]:
    """Filter the timeline of a problem's object, which is that of its vhost or broker if the object has none."""
    return tuple(event for event in events if problem.fault.kind in _WITH_TIMELINE or _is_linked(event, problem))


def _is_about_limits(problem: Problem) -> bool:
    resource, _, fault = problem.fault.code.partition("_")
    return resource in {"connection", "channel", "queue", "consumer"} and fault in {"limit", "leak"}


def _list_targets(problem: Problem) -> list[TimelineTarget]:
    fault = problem.fault
    # A shovel can affect the queues of another vhost, which the readers of its notification may not see.
    affected = [queue for queue in problem.queues if fault.vhost in {"", queue[0]}]
    queues = [(fault.vhost, problem.source_queue)] if problem.source_queue else affected[:_MOST_QUEUES]
    targets = [TimelineTarget(fault.broker_id, vhost, Kind.QUEUE, name) for vhost, name in queues]
    # A dead-letter queue's own timeline includes all of its source queues.
    if fault.kind in {Kind.EXCHANGE, *POLICY_KINDS} or (fault.kind == Kind.QUEUE and not targets):
        targets.append(TimelineTarget(fault.broker_id, fault.vhost, fault.kind, fault.name))
    return targets


def _iter_node_events(rights: Rights, problem: Problem, start_ms: int) -> Iterator[Event]:
    fault = problem.fault
    broker = TimelineTarget(fault.broker_id)
    for event in list_changes_in_preceding_hour(rights, broker, start_ms, categories={Category.NODES}):
        lead_ms = start_ms - event.at_ms
        is_own = fault.kind == Kind.BROKER or (fault.kind == Kind.NODE and event.summary == fault.name)
        is_same_fault = event.action.startswith(f"node.{fault.code.removeprefix('node_')}")
        if is_own and is_same_fault and lead_ms < SLACK_MS:
            continue
        if is_own or lead_ms <= _NODE_EFFECT_MS:
            yield event


def _iter_other_events(rights: Rights, problem: Problem, start_ms: int) -> Iterator[Event]:
    """Yield the events of an object without its own timeline, such as a node, a user or a shovel."""
    fault = problem.fault
    for category in (Category.NOTES, Category.ACCESS, Category.CONFIGURATION):
        # A plan or an import that sets a vhost's limits belongs to the whole broker.
        is_wide = category is not Category.NOTES and _is_about_limits(problem)
        place = TimelineTarget(fault.broker_id, "" if is_wide else fault.vhost)
        events = list_changes_in_preceding_hour(rights, place, start_ms, _MOST_CANDIDATES, categories={category})
        yield from (event for event in events if _is_linked(event, problem))


def _is_linked(event: Event, problem: Problem) -> bool:
    fault = problem.fault
    area = event.action.partition(".")[0]
    if fault.vhost and event.vhost not in {"", fault.vhost}:
        return False
    if event.category is Category.NOTES:
        # A note's detail is its queue pattern.
        return not event.detail and event.vhost in {"", fault.vhost}
    if area == "vhost":
        # Creating or describing a vhost breaks nothing.
        return event.vhost == fault.vhost and event.action in {"vhost.delete", "vhost.start"}
    if area == "vhost_limit":
        return event.vhost == fault.vhost and _is_about_limits(problem)
    if area in {"access", "definitions", "parameter", "user_limit"} and _is_about_limits(problem):
        return _has_changed_limits(event, problem)
    if area in {"queue", "exchange", "binding", *POLICY_KINDS}:
        return False
    return bool(fault.name) and event.summary == fault.name


def _has_changed_limits(event: Event, problem: Problem) -> bool:
    fault = problem.fault
    own = Q(kind=RecordKind.VHOST_LIMITS, vhost=fault.vhost) | Q(kind=RecordKind.USER_LIMITS, user=fault.name)
    changes = AccessChange.objects.filter(own, broker_id=fault.broker_id)
    if event.position.source == "access":
        return changes.filter(at_ms=event.at_ms, vhost=event.vhost).exists()
    if event.plan_id is not None:
        return changes.filter(plan_id=event.plan_id).exists()
    ended = AuditEntry.objects.get(pk=event.position.number).finished_at or clock.now()
    return changes.filter(since_ms__range=(event.at_ms, ended.timestamp() * 1000)).exclude(by_whom="").exists()


def _narrow_to_targets(event: Event, targets: Sequence[TimelineTarget]) -> Event:
    """Leave out the other objects that changed in the same poll."""
    if event.position.source != "change" or event.summary or event.action not in _TITLES:
        return event
    kind = Kind.EXCHANGE if event.action.startswith("exchange.") else Kind.QUEUE
    changed = set(AffectedObject.objects.filter(change=event.position.number, kind=kind).values_list("name", flat=True))
    names = sorted(changed & {target.name for target in targets if target.kind == kind})
    if not names or len(names) == len(changed):
        return event
    return replace(event, title=_TITLES[event.action].format(", ".join(names)), detail="")
