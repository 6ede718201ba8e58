"""Changes how long a broker's history is kept. If history would be deleted, the user must type the broker's name."""

from dataclasses import asdict

from brokers.core.text import formats
from brokers.metrics.series.retention import Retention, set_retention
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Role
from dashboard.cluster.queries.retention import ResolutionDiskUsage, RetentionPlan


class UnconfirmedError(Exception):
    """The change would delete history and was not confirmed. The message is shown to the user."""


def apply_retention_plan(actor: Actor, plan: RetentionPlan, confirmed: str) -> Retention:
    """Save new settings for how long a broker's history is kept.

    If the change would delete history, `confirmed` must be the broker's name, or UnconfirmedError is raised. Also
    raises RefusedError and RetentionError.
    """
    broker = plan.broker
    if plan.deletes_history and confirmed.strip() != broker.name.strip():
        raise UnconfirmedError(
            f"{' '.join(map(describe_history_loss, plan.resolutions_losing_history))} "
            "Enter the broker's name to confirm. Nothing was changed."
        )
    with act(
        actor,
        "broker.retention",
        needs=Role.ADMINISTRATOR,
        broker=broker,
        subject=broker.name,
        intent={
            "from": asdict(plan.stored),
            "to": asdict(plan.retention),
            "deletes_bytes": plan.deleted_bytes,
        },
    ) as done:
        set_retention(broker.pk, plan.retention)
        if plan.deletes_history:
            done.detail = f"{formats.format_size(plan.deleted_bytes)} of history will be deleted within an hour."
        else:
            done.detail = "No history will be deleted."
    return plan.retention


def describe_history_loss(kept: ResolutionDiskUsage) -> str:
    """Return a warning about how much history a shorter retention setting would delete."""
    return (
        f"{kept.field.label}: {formats.format_size(kept.deleted_bytes)} of history older than {kept.value:,} "
        f"{kept.field.unit} would be deleted."
    )
