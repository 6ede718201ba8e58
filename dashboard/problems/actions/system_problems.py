"""Audited actions on system problems. They require the operator role on all brokers."""

from collections.abc import Iterator
from contextlib import contextmanager

from brokers.core import clock
from brokers.findings.models import AcknowledgmentScope
from brokers.findings.system import SystemKind
from brokers.problems.acknowledgments import UNACKNOWLEDGED, Acknowledgment
from brokers.problems.records import update_records
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role
from dashboard.problems.queries.system_problems import SystemProblemRow


def acknowledge_system_problem(actor: Actor, problem: SystemProblemRow, comment: str = "") -> None:
    """Stop a problem's reminders. Raises ActionRefusedError."""
    given = Acknowledgment(clock.now_ms(), actor.who[:150], comment, AcknowledgmentScope.PROBLEM)
    with _audit(actor, "problem.acknowledge", problem, comment):
        update_records([problem.id], **given.to_columns(problem.severity))


def unacknowledge_system_problem(actor: Actor, problem: SystemProblemRow) -> None:
    """Resume a problem's reminders. Raises ActionRefusedError."""
    with _audit(actor, "problem.unacknowledge", problem, ""):
        update_records([problem.id], **UNACKNOWLEDGED)


@contextmanager
def _audit(actor: Actor, action: str, problem: SystemProblemRow, comment: str) -> Iterator[None]:
    # Only administrators may see the names of other users' tokens.
    title = "Expiring API token" if problem.kind == SystemKind.TOKEN else problem.title
    with act(actor, action, needs=Role.OPERATOR, subject=title, intent={"problem": title, "comment": comment}):
        if problem.ended_ms:
            raise ActionRefusedError("This problem is already resolved.")
        yield
