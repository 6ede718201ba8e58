"""Reading the audit log: the entries that a user may see, filtered and paged."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from django.db.models import Exists, OuterRef, Q, QuerySet, Subquery
from django.utils import timezone

from brokers.jobs.models import LIVE, Job
from brokers.messages.replay.spec import REPLAY
from brokers.rabbitmq.secrets import hide_secrets
from dashboard.accounts.audit import ActOutcome
from dashboard.accounts.models import AuditEntry, AuditStep
from dashboard.accounts.rights import Rights, Role
from dashboard.ids import number_of

PER_PAGE = 50
HIDDEN_PLACE = "a vhost that you can’t access"
_PLACE = ("to", "to_broker_id", "to_vhost")
# An entry without an outcome is in progress for this long, or while its job runs. After that it was interrupted.
UNDER_WAY_FOR = timedelta(minutes=2)
RUNNING = "running"
DOUBT = "doubt"
OUTCOMES = {
    RUNNING: "In progress",
    ActOutcome.DONE.value: "Done",
    ActOutcome.REFUSED.value: "Refused",
    ActOutcome.FAILED.value: "Failed",
    ActOutcome.CANCELLED.value: "Canceled",
    ActOutcome.UNKNOWN.value: "Outcome unknown",
    DOUBT: "Interrupted",
}
# The entries that record no change.
NO_CHANGE = Q(
    action__in=(
        *("user.sign_in", "user.sign_out", "letters.look", "letters.dry_run", "aliveness_test"),
        *("broker.test", "broker.poll_now", "channel.test"),
    )
) | (Q(action="letters.export") & ~Q(intent__has_key="take"))
_HAS_UNDO = Exists(AuditStep.objects.filter(entry=OuterRef("pk")).exclude(sealed_undo=b""))
_REPLAY = Subquery(Job.objects.filter(audit_id=OuterRef("pk"), kind=REPLAY).values("pk")[:1])
_HAS_LIVE_JOB = Exists(Job.objects.filter(audit_id=OuterRef("pk"), state__in=LIVE))


@dataclass(frozen=True, slots=True)
class Filter:
    """The filters in the page's URL. An empty one matches everything. `before` and `after` are entry IDs."""

    who: str = ""
    broker: str = ""
    action: str = ""
    outcome: str = ""
    before: int | None = None
    after: int | None = None

    @classmethod
    def from_query(cls, query: Mapping[str, str]) -> Filter:
        """Read a query string, ignoring invalid values."""
        outcome = query.get("outcome", "")
        return cls(
            who=_plain(query.get("who", "")),
            broker=_plain(query.get("broker", "")),
            action=_plain(query.get("action", "")),
            outcome=outcome if outcome in OUTCOMES else "",
            before=number_of(query.get("before", "")),
            after=number_of(query.get("after", "")),
        )

    @property
    def narrows(self) -> bool:
        """Any filter other than paging is set."""
        return bool(self.who or self.broker or self.action or self.outcome)


@dataclass(frozen=True, slots=True)
class Page:
    """Entries, newest first; `older` and `newer` are ids for `before` and `after`, None at the ends."""

    entries: Sequence[AuditEntry]
    total: int
    older: int | None
    newer: int | None


@dataclass(frozen=True, slots=True)
class Choices:
    """The values to filter by, from the entries that the user may see."""

    people: list[str]
    brokers: list[str]
    actions: list[str]


def visible(rights: Rights) -> QuerySet[AuditEntry]:
    """Return the entries that a user may see.

    Administrators of all brokers see all; others their own, those of brokers that they administer, and of those vhosts
    that they administer. A token that is limited to one broker sees only entries of that broker.
    """
    rows = AuditEntry.objects.all()
    if rights.only_broker_id is not None:
        rows = rows.filter(broker_id=rights.only_broker_id)
    if rights.administers_all:
        return rows
    if rights.user_id is None:
        return rows.none()
    readable = Q(user_id=rights.user_id)
    for broker_id in sorted({scope.broker_id for scope in rights.scopes if scope.broker_id is not None}):
        if rights.may(Role.ADMINISTRATOR, broker_id):
            readable |= Q(broker_id=broker_id)
        elif any(scope.broker_id == broker_id and scope.role >= Role.ADMINISTRATOR for scope in rights.scopes):
            named = rows.filter(broker_id=broker_id).exclude(vhost="")
            test = rights.vhost_test(broker_id, Role.ADMINISTRATOR)
            vhosts = [name for name in named.order_by().values_list("vhost", flat=True).distinct() if test(name)]
            readable |= Q(broker_id=broker_id, vhost__in=vhosts)
    return rows.filter(readable)


def annotated(entries: QuerySet[AuditEntry]) -> QuerySet[AuditEntry]:
    """Add `has_live_job`, `has_undo`, and `replay_id`, which is None unless the entry started a replay."""
    return entries.annotate(has_live_job=_HAS_LIVE_JOB, has_undo=_HAS_UNDO, replay_id=_REPLAY)


def undone_among(entry_ids: Collection[int]) -> set[int]:
    """Return the IDs of the entries that were undone, or that a job is undoing now."""
    if not entry_ids:
        return set()
    later = AuditEntry.objects.filter(pk__gt=min(entry_ids), action__endswith=".undo")
    undos = later.filter(Q(outcome=ActOutcome.DONE) | Q(_HAS_LIVE_JOB), intent__undoes__in=list(entry_ids))
    return {intent["undoes"] for intent in undos.values_list("intent", flat=True)}


def page(rights: Rights, filters: Filter) -> Page:
    """Return one page of `annotated` entries."""
    rows = _filtered(visible(rights), filters)
    total = rows.count()
    rows = annotated(rows)
    if filters.after is not None:
        entries = list(rows.filter(pk__gt=filters.after).order_by("id")[: PER_PAGE + 1])
        newer, entries = len(entries) > PER_PAGE, entries[:PER_PAGE][::-1]
        older = bool(entries)
    else:
        older_than = rows if filters.before is None else rows.filter(pk__lt=filters.before)
        entries = list(older_than.order_by("-id")[: PER_PAGE + 1])
        older, entries = len(entries) > PER_PAGE, entries[:PER_PAGE]
        newer = filters.before is not None
    return Page(
        entries=entries,
        total=total,
        older=entries[-1].pk if entries and older else None,
        newer=entries[0].pk if entries and newer else None,
    )


def visible_details(rights: Rights, entry: AuditEntry) -> tuple[dict[str, Any], str]:
    """Return an entry's intent and sentence without what names a place that the reader may not see. Pure."""
    # Earlier releases stored passwords in the query of a URI.
    intent: dict[str, Any] = hide_secrets(entry.intent)
    if _names_hidden_place(rights, entry):
        return {name: value for name, value in intent.items() if name not in _PLACE} | {"to": HIDDEN_PLACE}, ""
    # What a broker says of a failure names its nodes, which are for those who see the whole broker.
    sees_nodes = all(pk is None or rights.sees_whole(pk) for pk in (entry.broker_id, intent.get("to_broker_id")))
    has_error = entry.outcome in {ActOutcome.FAILED, ActOutcome.UNKNOWN}
    return intent, hide_secrets(entry.sentence) if sees_nodes or not has_error else ""


def _names_hidden_place(rights: Rights, entry: AuditEntry) -> bool:
    if rights.may(Role.VIEWER):
        return False
    if "to" in entry.intent:
        # Entries of before 0.2 have the words alone.
        return not rights.sees_vhost(entry.intent.get("to_broker_id") or 0, entry.intent.get("to_vhost") or "")
    # Those had the title of a replay in their sentence: `orders.dlq → orders in shop on another broker`.
    return " → " in entry.sentence


def choices(rights: Rights) -> Choices:
    """Return what the filters offer."""
    rows = visible(rights).order_by()
    names: dict[str, list[str]] = {}
    for column in ("who", "broker_name", "action"):
        names[column] = sorted(filter(None, rows.values_list(column, flat=True).distinct()[:500]))
    return Choices(names["who"], names["broker_name"], names["action"])


def state_of(entry: AuditEntry) -> str:
    """Return a key of OUTCOMES for an `annotated` entry."""
    if entry.outcome:
        return entry.outcome
    return RUNNING if getattr(entry, "has_live_job", False) or timezone.now() - entry.at < UNDER_WAY_FOR else DOUBT


def _filtered(rows: QuerySet[AuditEntry], filters: Filter) -> QuerySet[AuditEntry]:
    if filters.who:
        rows = rows.filter(who=filters.who)
    if filters.broker:
        rows = rows.filter(broker_name=filters.broker)
    if filters.action:
        rows = rows.filter(action=filters.action)
    if filters.outcome in {RUNNING, DOUBT}:
        under_way = Q(_HAS_LIVE_JOB) | Q(at__gte=timezone.now() - UNDER_WAY_FOR)
        rows = rows.filter(under_way if filters.outcome == RUNNING else ~under_way, outcome="")
    elif filters.outcome:
        rows = rows.filter(outcome=filters.outcome)
    return rows


def _plain(text: str) -> str:
    return text.replace("\x00", "")[:255]
