"""Reports clients that stopped working after their permissions were reduced."""

from __future__ import annotations

from typing import Final

from django.urls import reverse

from brokers.access.plans.regressions import (
    Regression,
    find_clients_broken_by_steps,
    find_recent_steps_that_reduced_access,
)
from brokers.clock import HOUR_MS
from brokers.problems.faults import ProblemIdentity
from brokers.problems.models import Occurrence, Source
from brokers.registry.models import Broker
from dashboard.problems.checks import CheckResult
from dashboard.problems.permissions import find_permission_problems
from dashboard.queries.wording import format_truncated_list

# Checks run more often in the first hour after a narrowing, when most clients restart.
_FIRST_HOUR_MS, _OFTEN_MS = HOUR_MS, 20_000
_NAMED: Final = 3


def find_access_problems(broker: Broker, now_ms: int) -> CheckResult:
    """Return a broker's security findings, plus a problem for each client that may be broken by a recent permission
    change.
    """
    result, steps = find_permission_problems(broker, now_ms), find_recent_steps_that_reduced_access(broker, now_ms)
    result.found[:0] = [
        _build_problem_record(broker, one) for one in find_clients_broken_by_steps(broker, steps, now_ms)
    ]
    if any(now_ms - (step.at_ms or 0) < _FIRST_HOUR_MS for step in steps):
        result.every_ms = _OFTEN_MS
    return result


def _build_problem_record(broker: Broker, regression: Regression) -> Occurrence:
    step = regression.step
    change = f"Plan {step.plan_id} {'narrowed' if step.after else 'removed'} the permissions of “{step.user}”."
    if regression.refusals:
        code, severity, title = "refused", "critical", "Access refused after a permission change"
        objects = list(dict.fromkeys(f"{one.kind} “{one.name or one.vhost}”" for one in regression.refusals))
        detail = f"Since then, RabbitMQ has refused access to {format_truncated_list(objects[:_NAMED], len(objects))}."
    else:
        code, severity, title = "absent", "warning", "Client missing after a permission change"
        queues = [f"“{name}”" for name in regression.queues]
        stopped = f"consuming from {format_truncated_list(queues[:_NAMED], len(queues))}" if queues else "connecting"
        detail = f"The user has since stopped {stopped}."
    return Occurrence.from_identity(
        ProblemIdentity(broker.pk, "user", step.vhost, step.user, f"permissions.{code}_after_change"),
        source=Source.PERMISSIONS,
        severity=severity,
        title=title,
        detail=f"{change} {detail}",
        links=[
            ["Undo…", reverse("pages:access_undo_step", args=[broker.pk, step.plan_id, step.number])],
            ["View plan", reverse("pages:access_plan", args=[broker.pk, step.plan_id])],
        ],
    )
