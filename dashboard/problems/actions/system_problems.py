"""Audited actions on system problems. They require the operator role on all brokers."""

from brokers.core import clock
from brokers.findings.models import SystemProblem
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role
from dashboard.problems.queries.system_problems import SystemProblemRow


def acknowledge_system_problem(actor: Actor, problem: SystemProblemRow, comment: str = "") -> None:
    """Stop a problem's reminders. Raises ActionRefusedError."""
    _update(
        actor, "problem.acknowledge", problem, comment, acknowledged_ms=clock.now_ms(), acknowledged_by=actor.who[:150]
    )


def unacknowledge_system_problem(actor: Actor, problem: SystemProblemRow) -> None:
    """Resume a problem's reminders. Raises ActionRefusedError."""
    _update(actor, "problem.unacknowledge", problem, "", acknowledged_ms=None, acknowledged_by="")


def _update(actor: Actor, action: str, problem: SystemProblemRow, comment: str, **values: object) -> None:
    # Only administrators may see the names of other users' tokens.
    title = "Expiring API token" if problem.kind == SystemProblem.Kind.TOKEN else problem.title
    with act(actor, action, needs=Role.OPERATOR, subject=title, intent={"problem": title, "comment": comment}):
        if not SystemProblem.objects.filter(pk=problem.id, ended_ms=None).update(comment=comment, **values):
            raise ActionRefusedError("This problem is already resolved.")
