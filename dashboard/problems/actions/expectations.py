"""Audited actions that mark a fault as expected, and undo that."""

from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Literal

from django.db import transaction

from brokers.core import clock
from brokers.detection.expectations.storage import replace_expectation
from brokers.findings.current import get_current_findings, invalidate_current_findings
from brokers.findings.finding import Finding
from brokers.findings.silences.levels import format_level
from brokers.findings.silences.matching import build_expectation, can_recur
from brokers.findings.silences.models import Origin, Silence
from brokers.problems.problem import Problem
from brokers.registry.models import Broker
from brokers.teams.models import QueueProfile
from brokers.teams.storage import update_queue_profile
from brokers.teams.work_overrides import apply_work_overrides
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.rights import Role
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.problems.queries.expectations import (
    build_no_consumer_finding,
    has_work_pattern,
    is_for_operators,
    select_unused_mark,
)
from dashboard.problems.queries.open_problems import clear_problem_count_cache


class InvalidExpectationError(ActionRefusedError):
    def __init__(self, field: str, message: str) -> None:
        super().__init__(message)
        self.errors = {field: message}


@dataclass(frozen=True, slots=True, kw_only=True)
class Terms:
    """What a user expects. An `up_to` of None allows any level."""

    reason: str
    recurring: bool
    up_to: float | Literal["default"] | None = "default"
    # Another fault that the problem's title names. It is expected this time only, at its default level.
    included: Finding | None = None


def get_finding(problem: Problem) -> Finding:
    """Return the finding that can be marked as expected. Raises ActionRefusedError."""
    if problem.finding is not None:
        return problem.finding
    if problem.alerts:
        raise ActionRefusedError("Only an alert rule reports this problem. Change the rule, or silence it for a time.")
    raise ActionRefusedError("This problem is no longer detected.")


def mark_as_expected(actor: Actor, broker: Broker, finding: Finding, terms: Terms) -> Silence:
    """Record a finding's level, replacing any earlier expectation. Raises InvalidExpectationError."""
    row = build_expectation(broker.pk, finding, Origin.USER, clock.now_ms())
    row.created_by = actor.who[:150]
    row.reason = terms.reason
    row.recurring = terms.recurring
    if terms.up_to != "default":
        row.up_to = terms.up_to
    with _audit(actor, "problem.expect", row):
        _validate(finding, terms)
        replace_expectation(row)
    if terms.included:
        mark_as_expected(actor, broker, terms.included, Terms(reason=terms.reason, recurring=False))
    clear_problem_count_cache()
    return row


def _validate(finding: Finding, terms: Terms) -> None:
    if terms.recurring and not can_recur(finding):
        raise InvalidExpectationError("recurring", "An outage or a one-time event can be silenced only this time.")
    if terms.up_to is None or terms.up_to == "default":
        return
    if finding.level is None:
        raise InvalidExpectationError("up_to", "This problem has no level.")
    if terms.up_to < finding.level:
        level = format_level(finding.level, finding.unit)
        raise InvalidExpectationError("up_to", f"The level is now {level}. Enter a higher number.")


def mark_as_unexpected(actor: Actor, row: Silence) -> None:
    """Undo an expectation, or answer a question with no. If the fault still exists, it is a problem again."""
    with _audit(actor, "problem.unexpect", row), transaction.atomic():
        if row.origin == Origin.TEAM:
            raise ActionRefusedError("A team file silences this problem. Remove the entry from that file.")
        row.origin = Origin.REJECTED
        replace_expectation(row)
    clear_problem_count_cache()


def set_work_pattern(
    actor: Actor, broker: Broker, vhost: str, name: str, *, pattern: str, interval: str, reason: str
) -> None:
    """Set how a queue is consumed. An empty pattern is learned again."""
    intent = {"reason": reason}
    with (
        act(
            actor, "queue.work_pattern", needs=Role.OPERATOR, broker=broker, vhost=vhost, queues=[name], intent=intent
        ) as done,
        transaction.atomic(),
    ):
        old = QueueProfile.objects.filter(broker=broker, vhost=vhost, name=name).first() or QueueProfile()
        before = {"work_pattern": old.work_pattern, "work_interval": old.work_interval}
        after = {"work_pattern": pattern, "work_interval": interval}
        update_queue_profile(broker, vhost, name, {**after, "work_reason": reason}, actor.who)
        apply_work_overrides([broker])
        select_unused_mark(broker.pk, vhost, name).delete()
        Silence.expectations.filter(broker=broker, vhost=vhost, name=name, origin=Origin.WORK_PATTERN).delete()
        if pattern:
            _hide_until_pattern_applies(actor, broker, vhost, name)
        invalidate_current_findings(broker.pk)
        done.record_change(before, after)
    clear_problem_count_cache()


def _hide_until_pattern_applies(actor: Actor, broker: Broker, vhost: str, name: str) -> None:
    for finding in get_current_findings(broker.pk).by_queue.get((vhost, name), ()):
        if has_work_pattern(finding) and not finding.is_expected:
            row = build_expectation(broker.pk, finding, Origin.WORK_PATTERN, clock.now_ms())
            row.created_by = actor.who[:150]
            replace_expectation(row)


def mark_as_unused(actor: Actor, broker: Broker, queue: VisibleQueue, reason: str) -> None:
    """Expect a queue to have no consumers, whether or not that is a problem yet."""
    finding = build_no_consumer_finding(queue.vhost, queue.name, queue.get_metric("ready"))
    mark_as_expected(actor, broker, finding, Terms(reason=reason, recurring=True))


def _audit(actor: Actor, action: str, row: Silence) -> AbstractContextManager[AuditedAction]:
    # Viewers may see the subject, but not the names of a broker's users.
    subject = row.title if is_for_operators(row) else row.name or row.title
    terms = {name: getattr(row, name) for name in ("reason", "level", "unit", "recurring")}
    intent = {"problem": row.title, "code": row.fault, "up_to": row.known_up_to, **terms}
    return act(
        actor,
        action,
        needs=Role.OPERATOR,
        broker=row.broker,
        vhost=row.vhost,
        queues=row.queues,
        subject=subject,
        intent=intent,
    )
