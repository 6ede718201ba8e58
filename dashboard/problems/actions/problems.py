"""Audited actions on detected problems: acknowledging and silencing one or more problems of a broker."""

from collections.abc import Sequence
from contextlib import AbstractContextManager

from django.db import models, transaction

from brokers.core import clock
from brokers.core.severity import RANKS
from brokers.core.units.patterns import escape_glob
from brokers.findings.current import invalidate_current_findings
from brokers.findings.events import close_acknowledged_events
from brokers.findings.models import AcknowledgmentScope, Source
from brokers.findings.silences import periods
from brokers.findings.silences.models import Silence
from brokers.findings.silences.weekly_hours import WeeklyHours
from brokers.problems.acknowledgments import (
    Acknowledgment,
    remove_acknowledgment,
    stop_covering_other_symptoms,
    store_acknowledgment,
)
from brokers.problems.problem import Problem, ProblemStatus
from brokers.registry.selection import NameSelection
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.rights import Role
from dashboard.alerts.actions.alerts import describe_period
from dashboard.problems.queries.open_problems import clear_problem_count_cache, list_open_problems


class SilenceScope(models.TextChoices):
    """How much a silence covers: one problem, or all problems of the same object (such as a queue), vhost or broker."""

    PROBLEM = "problem"
    OBJECT = "object"
    VHOST = "vhost"
    BROKER = "broker"


def acknowledge_problems(actor: Actor, problems: Sequence[Problem], comment: str = "", severity: str = "") -> None:
    """Acknowledge problems, which stops the reminders and escalation of their alerts.

    If `severity` is given, alerts with a higher severity are not acknowledged. If a problem is already acknowledged,
    its comment is replaced. Raises ActionRefusedError.
    """
    for similar in _split_into_similar(problems):
        own = similar[0].severity.value
        _acknowledge_similar(actor, similar, comment, max(own, severity or own, key=RANKS.__getitem__))


def acknowledge_single_problem(actor: Actor, problem: Problem, comment: str) -> None:
    """Acknowledge a problem, but neither the current nor the later symptoms of its queue."""
    _acknowledge_similar(actor, [problem], comment, problem.severity.value, scope=AcknowledgmentScope.PROBLEM)


def _acknowledge_similar(
    actor: Actor,
    problems: Sequence[Problem],
    comment: str,
    severity: str,
    *,
    scope: AcknowledgmentScope = AcknowledgmentScope.INCIDENT,
) -> None:
    if not actor.rights.has_role(Role.OPERATOR, problems[0].broker.pk, problems[0].fault.vhost or None):
        # An incident can include another team's queue, whose problems would inherit the acknowledgment.
        scope = AcknowledgmentScope.PROBLEM
    with _audit_problem_action(actor, "problem.acknowledge", problems, {"comment": comment}), transaction.atomic():
        if inactive := next((problem for problem in problems if not problem.active), None):
            raise ActionRefusedError(f"This problem is {inactive.status.value}, so it can’t be acknowledged.")
        now = clock.now_ms()
        store_acknowledgment(problems, Acknowledgment(now, actor.who[:150], comment, scope), severity, now)
        if close_acknowledged_events(problems[0].broker.pk):
            invalidate_current_findings(problems[0].broker.pk)
    clear_problem_count_cache()


def unacknowledge_problems(actor: Actor, problems: Sequence[Problem]) -> None:
    """Remove the acknowledgment, so that reminders and escalation resume.

    The other symptoms of a failing queue stay acknowledged, but no longer cover the whole incident.
    """
    faults = {problem.fault for problem in problems}
    listed = list_open_problems(actor.rights, problems[0].broker.pk, None, clock.now_ms()).active
    incidents = {one.incident for one in listed if one.fault in faults and one.incident and one.incident.queue}
    others = [one for one in listed if one.incident in incidents and one.fault not in faults]
    for similar in _split_into_similar(problems):
        with _audit_problem_action(actor, "problem.unacknowledge", similar, {}), transaction.atomic():
            stop_covering_other_symptoms([one for one in others if one.fault.vhost == similar[0].fault.vhost])
            remove_acknowledgment(similar)
    clear_problem_count_cache()


def list_silence_scopes(problems: Sequence[Problem]) -> list[SilenceScope]:
    """Return the choices for how broadly these problems can be silenced, narrowest first."""
    fault = problems[0].fault
    if any(problem.fault.vhost != fault.vhost for problem in problems):
        return [SilenceScope.PROBLEM]
    has_object = len(problems) == 1 and fault.kind in {"queue", "exchange", "node"}
    widest = SilenceScope.VHOST if fault.vhost else SilenceScope.BROKER
    return [SilenceScope.PROBLEM, *([SilenceScope.OBJECT] if has_object else []), widest]


def silence_problems(
    actor: Actor,
    problems: Sequence[Problem],
    scope: SilenceScope,
    ends_ms: int | None,
    reason: str,
    *,
    weekly: WeeklyHours | None = None,
) -> list[Silence]:
    """Silence problems until `ends_ms`, or during `weekly` hours. Raises SilenceError and ActionRefusedError."""
    if scope not in (allowed := list_silence_scopes(problems)):
        raise periods.SilenceError({"scope": f"Use one of these scopes: {', '.join(allowed)}."})
    periods.validate_silence(reason=reason, ends_ms=ends_ms, weekly=weekly)
    parts = _split_into_similar(problems) if scope is SilenceScope.PROBLEM else [problems]
    return [silence for part in parts for silence in _create_silences(actor, part, scope, ends_ms, reason, weekly)]


def _create_silences(
    actor: Actor,
    problems: Sequence[Problem],
    scope: SilenceScope,
    ends_ms: int | None,
    reason: str,
    weekly: WeeklyHours | None,
) -> list[Silence]:
    first, allowed = problems[0], list_silence_scopes(problems)
    names_by_code: dict[str, list[str]] = {}
    for problem in problems:
        names = names_by_code.setdefault(problem.fault.code if scope is SilenceScope.PROBLEM else "", [])
        if scope in {SilenceScope.PROBLEM, SilenceScope.OBJECT} and problem.fault.kind != "broker":
            names.append(problem.fault.name)
    pattern = escape_glob(first.fault.name) if SilenceScope.OBJECT in allowed else ""
    intent = {"reason": reason, **describe_period(ends_ms, weekly), "scope": scope.value}
    with _audit_problem_action(actor, "alert.silence", problems, intent), transaction.atomic():
        if first.status is ProblemStatus.RESOLVED:
            raise ActionRefusedError("This problem is already resolved.")
        created = [
            periods.create_silence(
                reason=reason,
                ends_ms=ends_ms,
                weekly=weekly,
                by_whom=actor.who,
                broker=first.broker,
                vhost=first.fault.vhost,
                selection=NameSelection.from_fields(pattern if names else ""),
                fault=code,
                title=first.title if code else "",
                severity=first.severity.value if code else "",
                kind=first.fault.kind if scope is SilenceScope.OBJECT else "",
                names=names or None,
            )
            for code, names in names_by_code.items()
        ]
    clear_problem_count_cache()
    return created


def _audit_problem_action(
    actor: Actor, action: str, problems: Sequence[Problem], intent: dict[str, object]
) -> AbstractContextManager[AuditedAction]:
    first = problems[0]
    # Viewers may see the subject, but not the names of a broker's users.
    listed = problems[:100]
    names = [one.title if one.source == Source.PERMISSIONS else one.fault.name or one.title for one in listed]
    return act(
        actor,
        action,
        needs=Role.OPERATOR,
        broker=first.broker,
        vhost=first.fault.vhost,
        queues=[] if intent.get("scope") == SilenceScope.VHOST else [one.fault.queue for one in problems],
        subject=names[0] if len(problems) == 1 else f"{len(problems):,} problems",
        intent={"problem": first.title, "keys": [one.fault.key for one in listed], "names": names, **intent},
    )


def _split_into_similar(problems: Sequence[Problem]) -> list[Sequence[Problem]]:
    """Split problems into parts that can share a permission check, an audit entry and a silence."""
    parts: dict[tuple[str, ...], list[Problem]] = {}
    for problem in problems:
        parts.setdefault((problem.fault.vhost, problem.fault.kind, problem.title, problem.severity), []).append(problem)
    return list(parts.values())
