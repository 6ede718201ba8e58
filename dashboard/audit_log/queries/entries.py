"""Prepares audit entries for display, according to the user's permissions."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from django.urls import reverse

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActionOutcome
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights, Role
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.queries.labels import get_action_label


@dataclass(frozen=True, slots=True)
class VisibleAuditEntry:
    """An audit entry with only the details that the user may see.

    `state` is a key of `audit_queries.OUTCOMES`. `undo_url` is empty if the user can't undo the action.
    """

    entry: AuditEntry
    state: str
    details: dict[str, Any]
    result: str
    undo_url: str
    is_undone: bool

    @property
    def label(self) -> str:
        """The action's display name, such as "Delete queue"."""
        return get_action_label(self.entry.action)

    @property
    def state_label(self) -> str:
        """The outcome's display name, such as "In progress"."""
        return audit_queries.OUTCOMES[self.state]

    @property
    def is_action_named_in_result(self) -> bool:
        """Whether the entry's result text already names the action, which makes the action's label redundant."""
        action = self.entry.action
        return bool(self.result) and self.state == ActionOutcome.DONE and action.removesuffix(".undo") in OPERATIONS


def build_visible_audit_entries(rights: Rights, entries: Sequence[AuditEntry]) -> list[VisibleAuditEntry]:
    """Prepare audit entries for display, using at most one query.

    The entries must have been annotated by `audit_queries.annotate_with_job_undo_and_replay`.
    """
    reversible = {entry.pk for entry in entries if getattr(entry, "has_undo", False)}
    undone = audit_queries.find_undone_entry_ids(reversible)
    described = []
    for entry in entries:
        state = audit_queries.get_entry_state(entry)
        can_undo = entry.pk in reversible - undone and state != audit_queries.RUNNING and _can_offer_undo(rights, entry)
        url = reverse("pages:operation_undo", args=[entry.broker_id, entry.pk]) if can_undo else ""
        described.append(
            VisibleAuditEntry(entry, state, *audit_queries.get_visible_details(rights, entry), url, entry.pk in undone)
        )
    return described


def _can_offer_undo(rights: Rights, entry: AuditEntry) -> bool:
    """Return whether to show an Undo button. This is a rough check, and running the undo does the full one."""
    if entry.broker_id is None:
        return False
    if operation := OPERATIONS.get(entry.action):
        return can_run_operation(rights, operation, entry.broker_id, entry.vhost)
    return rights.has_role(Role.ADMINISTRATOR, entry.broker_id, entry.vhost or None)
