"""Selecting the audit entries of a scope or an object, and describing each for one reader."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from django.db.models import Exists, OuterRef, Q
from django.urls import reverse

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts import trail
from dashboard.accounts.audit import ActOutcome
from dashboard.accounts.models import AuditEntry, AuditStep
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights, Role
from dashboard.queries.activity.labels import icon_of, label_of

# The prefixes of the actions whose subject is an object of this kind.
_AREAS: Final = {
    "queue": ("queue.", "letters.", "messages.get", "replica.", "retry."),
    "exchange": ("exchange.", "messages.publish", "letters.publish", "super_stream."),
    "policy": ("policy.", "operator_policy."),
    "connection": ("connection.",),
}


@dataclass(frozen=True, slots=True)
class Activity:
    """An audit entry as one reader may see it. `state` is a key of `trail.OUTCOMES`. `undo_url` may be empty."""

    entry: AuditEntry
    state: str
    details: dict[str, Any]
    result: str
    undo_url: str
    is_undone: bool

    @property
    def label(self) -> str:
        """The action's name: "Delete queue"."""
        return label_of(self.entry.action)

    @property
    def icon(self) -> str:
        """The icon of the action's area."""
        return icon_of(self.entry.action)

    @property
    def state_label(self) -> str:
        """The outcome's name: "In progress"."""
        return trail.OUTCOMES[self.state]

    @property
    def result_names_action(self) -> bool:
        """The result says what was done to which object, so a list needs no label beside it."""
        action = self.entry.action
        return bool(self.result) and self.state == ActOutcome.DONE and action.removesuffix(".undo") in OPERATIONS


def recent_activity(
    rights: Rights, broker_id: int | None = None, vhost: str = "", kind: str = "", name: str = "", limit: int = 10
) -> list[Activity]:
    """Return the latest changes that a user may see: on all brokers, on one, in a vhost, or to one object.

    `kind` is queue, exchange, policy or connection. Reads, refusals and failures are only in the audit log.
    """
    entries = trail.visible(rights).exclude(trail.NO_CHANGE)
    entries = entries.exclude(outcome__in=(ActOutcome.REFUSED, ActOutcome.FAILED))
    entries = entries.filter(broker__isnull=False) if broker_id is None else entries.filter(broker_id=broker_id)
    if vhost:
        entries = entries.filter(vhost=vhost)
    if kind:
        entries = entries.filter(_concerns(kind, name))
    return describe_entries(rights, list(trail.annotated(entries).order_by("-id")[:limit]))


def describe_entries(rights: Rights, entries: Sequence[AuditEntry]) -> list[Activity]:
    """Describe entries from `trail.annotated`, with at most one more query."""
    reversible = {entry.pk for entry in entries if getattr(entry, "has_undo", False) or entry.intent.get("undo")}
    undone = trail.undone_among(reversible)
    described = []
    for entry in entries:
        state = trail.state_of(entry)
        can_undo = entry.pk in reversible - undone and state != trail.RUNNING and _may_undo(rights, entry)
        url = reverse("pages:operation_undo", args=[entry.broker_id, entry.pk]) if can_undo else ""
        described.append(Activity(entry, state, *trail.visible_details(rights, entry), url, entry.pk in undone))
    return described


def _may_undo(rights: Rights, entry: AuditEntry) -> bool:
    """Decide whether to offer Undo. The undo itself checks the permission for each of its steps."""
    if entry.broker_id is None:
        return False
    if operation := OPERATIONS.get(entry.action):
        return may(rights, operation, entry.broker_id, entry.vhost)
    return rights.may(Role.ADMINISTRATOR, entry.broker_id, entry.vhost or None)


def _concerns(kind: str, name: str) -> Q:
    own_actions = Q(*(Q(action__startswith=area) for area in _AREAS[kind]), _connector=Q.OR)
    # The subject of a publish is its exchange or, with the default exchange, the queue.
    to_exchange = Q(intent__has_key="exchange")
    own_actions &= ~Q(action="letters.publish") | (to_exchange if kind == "exchange" else ~to_exchange)
    # A bulk action names its objects in its steps.
    in_steps = Exists(AuditStep.objects.filter(entry=OuterRef("pk"), subject=name))
    condition = own_actions & (Q(subject=name) | Q(in_steps))
    # A binding's subject is "source → destination". The entry of an undo doesn't record the destination's type.
    has_kind = Q(intent__values__destination_type=kind) | Q(action__endswith=".undo")
    bound = Q(subject__endswith=f" → {name}") & has_kind
    if kind == "exchange":
        bound |= Q(subject__startswith=f"{name} → ")
    return condition | (Q(action__startswith="binding.") & bound) if kind in {"queue", "exchange"} else condition
