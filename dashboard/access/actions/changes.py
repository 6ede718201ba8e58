"""Writes the old and new values of changed RabbitMQ users and permissions to the audit log."""

from typing import Any, Final

from django.db import transaction

from brokers.access.models import Plan, PlanStep, StepOutcome
from brokers.access.plans.plan_storage import load_planned_change
from brokers.core.units.plurals import format_count_with_noun
from dashboard.accounts.audit import AuditedAction
from dashboard.accounts.models import AuditEntry
from dashboard.common.permission_changes import describe_change

# The maximum number of changes listed in the audit log entry. The plan keeps all of them.
_IN_TRAIL: Final = 500


def summarize_plan_for_audit_log(plan: Plan) -> dict[str, Any]:
    rows = plan.steps.order_by("number")
    changes = [
        str(describe_change(step.change, password=step.password)) for step in map(load_planned_change, rows[:_IN_TRAIL])
    ]
    total = rows.count()
    more = {"more": format_count_with_noun(total - _IN_TRAIL, "change")} if total > _IN_TRAIL else {}
    return {"changes": changes, **more}


def audit_applied_steps(entry_id: int, plan: Plan) -> None:
    """Replace an audit entry's changes with the steps applied so far, so that a resumed job adds no duplicates."""
    entry = AuditEntry.objects.get(pk=entry_id)
    steps = plan.steps.filter(outcome=StepOutcome.DONE, at_ms__gte=int(entry.at.timestamp() * 1000)).order_by("number")
    with transaction.atomic():
        entry.changes.all().delete()
        AuditedAction(entry_id).record_changes(
            (step.before, _get_new_values(step), _format_audit_subject(step)) for step in steps
        )


def _get_new_values(step: PlanStep) -> dict[str, object] | None:
    # The audit log hides the value, and shows only that there is a new password.
    after: dict[str, object] | None = step.after
    return {**after, "password": "new"} if step.password and after is not None else after


def _format_audit_subject(step: PlanStep) -> str:
    names = " / ".join(filter(None, (step.user, step.vhost, step.exchange)))
    return f"{step.kind.replace('_', ' ')} {names}"
