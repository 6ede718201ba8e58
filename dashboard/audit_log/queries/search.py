"""Queries that filter and paginate the audit log entries that a user may see."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from django.db.models import Exists, OuterRef, Q, QuerySet, Subquery
from django.db.models.lookups import IsNull

from brokers.core import clock
from brokers.core.large_tables import list_distinct_values, match_unindexed
from brokers.jobs.models import LIVE, Job
from brokers.messages.ledger.spec import REPLAY
from brokers.rabbitmq.secrets import hide_secrets
from dashboard.accounts.action_names import build_action_filter, get_main_name
from dashboard.accounts.audit import ActionOutcome
from dashboard.accounts.models import AuditChange, AuditEntry, AuditStep
from dashboard.accounts.rights import Rights, Role

PER_PAGE = 50
# The audit log is never pruned, so counting has to stop somewhere.
MAX_COUNTED = 1_000
_MAX_CHOICES = 5_000
HIDDEN_PLACE = "a vhost that you can’t access"
_PLACE = ("to", "to_broker_id", "to_vhost", "declared_exchanges", "declared_bindings")
# An entry without an outcome is in progress for this long, or while its job runs. After that it was interrupted.
UNDER_WAY_FOR = timedelta(minutes=2)
RUNNING = "running"
DOUBT = "doubt"
OUTCOMES = {
    RUNNING: "In progress",
    ActionOutcome.DONE.value: "Done",
    ActionOutcome.REFUSED.value: "Refused",
    ActionOutcome.FAILED.value: "Failed",
    ActionOutcome.CANCELLED.value: "Canceled",
    ActionOutcome.UNKNOWN.value: "Outcome unknown",
    DOUBT: "Interrupted",
}
# Matches the entries of actions that change nothing.
NO_CHANGE = Q(
    action__in=(
        *("user.sign_in", "user.sign_out", "letters.look", "letters.dry_run", "aliveness_test"),
        *("letters.scan", "letters.view_scan", "letters.view_copies", "letters.cancel_scan", "letters.discard_scan"),
        *("letters.reveal", "letters.tap", "broker.test", "broker.poll_now", "channel.test"),
    )
) | (Q(action="letters.export") & ~Q(intent__has_key="take"))
_UNDO_STEPS = AuditStep.objects.filter(entry=OuterRef("pk")).exclude(sealed_undo=b"").order_by()
# For EXISTS, PostgreSQL may read the steps of all entries.
_HAS_UNDO = IsNull(Subquery(_UNDO_STEPS.values("pk")[:1]), False)
_REPLAY = Subquery(Job.objects.filter(match_unindexed("kind", REPLAY), audit_id=OuterRef("pk")).values("pk")[:1])
_HAS_LIVE_JOB = Exists(Job.objects.filter(audit_id=OuterRef("pk"), state__in=LIVE))


@dataclass(frozen=True, slots=True)
class Filter:
    """Criteria for filtering the audit log. Fields that are left empty are ignored.

    `action` can end in `*` to match a prefix, `subject` matches any substring, and `end_ms` is exclusive.
    """

    who: str = ""
    broker: str = ""
    vhost: str = ""
    action: str = ""
    subject: str = ""
    outcome: str = ""
    start_ms: int | None = None
    end_ms: int | None = None


@dataclass(frozen=True, slots=True)
class Page:
    """A page of audit entries, newest first. `older` and `newer` are the cursors of the adjacent pages, if any."""

    entries: Sequence[AuditEntry]
    total: int
    has_uncounted: bool
    older: int | None
    newer: int | None


@dataclass(frozen=True, slots=True)
class Choices:
    """The options for the audit log's filters, taken from the entries that the user may see."""

    people: list[str]
    brokers: list[str]
    actions: list[str]


def get_visible_entries(rights: Rights) -> QuerySet[AuditEntry]:
    """Return the audit entries that a user may see.

    Administrators of all brokers see every entry. Other users see their own entries and those of the brokers and vhosts
    that they administer. A token that is limited to one broker sees only that broker's entries.
    """
    rows = AuditEntry.objects.all()
    if rights.only_broker_id is not None:
        rows = rows.filter(broker_id=rights.only_broker_id)
    if rights.is_global_admin:
        return rows
    if rights.user_id is None:
        return rows.none()
    readable = Q(user_id=rights.user_id)
    for broker_id in sorted({scope.broker_id for scope in rights.scopes if scope.broker_id is not None}):
        if rights.has_role(Role.ADMINISTRATOR, broker_id):
            readable |= Q(broker_id=broker_id)
        elif any(scope.broker_id == broker_id and scope.role >= Role.ADMINISTRATOR for scope in rights.scopes):
            named = rows.filter(broker_id=broker_id).exclude(vhost="")
            test = rights.build_vhost_predicate_for_role(broker_id, Role.ADMINISTRATOR)
            vhosts = [name for name in named.order_by().values_list("vhost", flat=True).distinct() if test(name)]
            readable |= Q(broker_id=broker_id, vhost__in=vhosts)
    return rows.filter(readable)


def annotate_with_job_undo_and_replay(entries: QuerySet[AuditEntry]) -> QuerySet[AuditEntry]:
    """Add `has_live_job`, `has_undo` and `replay_id`, the ID of the replay that the action started, if any."""
    return entries.annotate(has_live_job=_HAS_LIVE_JOB, has_undo=_HAS_UNDO, replay_id=_REPLAY)


def find_undone_entry_ids(entry_ids: Collection[int]) -> set[int]:
    """Return the IDs of the audit entries whose action has been undone or is being undone."""
    if not entry_ids:
        return set()
    later = AuditEntry.objects.filter(pk__gt=min(entry_ids), action__endswith=".undo")
    undos = later.filter(Q(outcome=ActionOutcome.DONE) | Q(_HAS_LIVE_JOB), intent__undoes__in=list(entry_ids))
    return {intent["undoes"] for intent in undos.values_list("intent", flat=True)}


def paginate_entries(rows: QuerySet[AuditEntry], *, before: int | None = None, after: int | None = None) -> Page:
    """Return the page of entries before or after an entry ID."""
    total = rows.order_by().values("pk")[: MAX_COUNTED + 1].count()
    if after is not None:
        entries = list(rows.filter(pk__gt=after).order_by("id")[: PER_PAGE + 1])
        newer, entries = len(entries) > PER_PAGE, entries[:PER_PAGE][::-1]
        older = bool(entries)
    else:
        older_than = rows if before is None else rows.filter(pk__lt=before)
        entries = list(older_than.order_by("-id")[: PER_PAGE + 1])
        older, entries = len(entries) > PER_PAGE, entries[:PER_PAGE]
        newer = before is not None
    return Page(
        entries=entries,
        total=min(total, MAX_COUNTED),
        has_uncounted=total > MAX_COUNTED,
        older=entries[-1].pk if entries and older else None,
        newer=entries[0].pk if entries and newer else None,
    )


def get_visible_details(rights: Rights, entry: AuditEntry) -> tuple[dict[str, Any], str]:
    """Return an audit entry's details and result message, hiding names that the user may not see."""
    # Entries are never rewritten, and an old one can have a password in the query of a URI.
    intent: dict[str, Any] = hide_secrets(entry.intent)
    if entry.action.startswith("access.") and not rights.has_role(Role.OPERATOR, entry.broker_id, entry.vhost or None):
        # Members see their own refused attempts, and a plan or finding can name any user or vhost of the broker.
        intent = {}
    if _mentions_hidden_vhost(rights, entry):
        return {name: value for name, value in intent.items() if name not in _PLACE} | {"to": HIDDEN_PLACE}, ""
    # A broker's error messages name its nodes, which only users with access to the whole broker may see.
    sees_nodes = all(
        pk is None or rights.can_see_whole_broker(pk) for pk in (entry.broker_id, intent.get("to_broker_id"))
    )
    has_error = entry.outcome in {ActionOutcome.FAILED, ActionOutcome.UNKNOWN}
    return intent, hide_secrets(entry.detail) if sees_nodes or not has_error else ""


def _mentions_hidden_vhost(rights: Rights, entry: AuditEntry) -> bool:
    if rights.has_role(Role.VIEWER):
        return False
    if "to" in entry.intent:
        # Entries from before 0.2 have only the destination's description, without `to_broker_id` and `to_vhost`.
        return not rights.can_see_vhost(entry.intent.get("to_broker_id") or 0, entry.intent.get("to_vhost") or "")
    # In those releases, the message contained the replay's title: `orders.dlq → orders in shop on another broker`.
    return " → " in entry.detail


def list_filter_choices(rights: Rights) -> Choices:
    rows = get_visible_entries(rights).order_by()
    names: dict[str, list[str]] = {}
    for column in ("who", "broker_name", "action"):
        if rights.is_global_admin and rights.only_broker_id is None:
            names[column] = sorted(list_distinct_values(AuditEntry, column, _MAX_CHOICES))
        else:
            names[column] = sorted(filter(None, rows.values_list(column, flat=True).distinct()[:_MAX_CHOICES]))
    return Choices(names["who"], names["broker_name"], sorted(set(map(get_main_name, names["action"]))))


def get_entry_state(entry: AuditEntry) -> str:
    """Return an audit entry's outcome. If it has none, return a state that means running or interrupted.

    The entry must have been loaded with `annotate_with_job_undo_and_replay`.
    """
    if entry.outcome:
        return entry.outcome
    return RUNNING if getattr(entry, "has_live_job", False) or clock.now() - entry.at < UNDER_WAY_FOR else DOUBT


def filter_entries(rights: Rights, filters: Filter) -> QuerySet[AuditEntry]:
    """Return the entries that a user may see and that match the filters, newest first."""
    exact = {"who": filters.who, "broker_name": filters.broker, "vhost": filters.vhost}
    rows = get_visible_entries(rights).filter(**{column: value for column, value in exact.items() if value})
    if filters.action:
        rows = rows.filter(build_action_filter(filters.action))
    if filters.subject:
        # A bulk action names its objects in its changes, or only in its steps if it changed no settings.
        named = Q(subject__icontains=filters.subject)
        in_changes, in_steps = (model.objects.filter(named).values("entry") for model in (AuditChange, AuditStep))
        rows = rows.filter(named | Q(pk__in=in_changes) | Q(pk__in=in_steps))
    if filters.start_ms is not None:
        rows = rows.filter(at__gte=datetime.fromtimestamp(filters.start_ms / 1000, UTC))
    if filters.end_ms is not None:
        rows = rows.filter(at__lt=datetime.fromtimestamp(filters.end_ms / 1000, UTC))
    if filters.outcome in {RUNNING, DOUBT}:
        under_way = Q(_HAS_LIVE_JOB) | Q(at__gte=clock.now() - UNDER_WAY_FOR)
        rows = rows.filter(under_way if filters.outcome == RUNNING else ~under_way, outcome="")
    elif filters.outcome:
        rows = rows.filter(outcome=filters.outcome)
    return rows
