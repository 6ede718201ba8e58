"""Builds the report of an access review.

Reports of closed reviews are stored as JSON. Any new field needs a default, so that older reports still load.
"""

import datetime as dt
import hashlib
from collections.abc import Sequence
from typing import Final

import msgspec
from django.db.models import Q

from brokers.access.analysis.fixes import get_finding_vhosts
from brokers.access.analysis.index import PermissionIndex
from brokers.access.history import get_record_key
from brokers.access.live import CONNECTIONS_UNKNOWN, LiveAccess
from brokers.access.models import AccessChange, AccessSeen
from brokers.access.plans.regressions import find_clients_broken_by_steps, find_recent_steps_that_reduced_access
from brokers.access.queue_facts import load_queue_facts
from brokers.access.records import Change
from brokers.access.reviews.models import Entry, Review
from brokers.access.reviews.snapshot import AccessSnapshot, Coverage
from brokers.access.suggestions.limits import RECOMMENDED_AFTER_DAYS
from brokers.core import clock
from brokers.rabbitmq.permissions.findings import AccessFinding
from dashboard.access.queries.edits.history import OUTSIDE
from dashboard.access.queries.findings import TITLES, WHY, split_open_and_accepted_findings
from dashboard.access.queries.reviews.report_abilities import VhostAbilities
from dashboard.common.permission_changes import describe_change

MAX_CHANGES: Final = 20_000
_DOUBT: Final = "Its open connections may have other permissions."
# With any of these limits, Warren saw too little of a user to suggest a change.
_UNOBSERVED: Final = frozenset(
    {"polling", "management", "protocol", "truncated", "counters", "too_early", "new_access"}
)


class ReportEntry(msgspec.Struct, frozen=True):
    """One RabbitMQ user's permissions in an access review, and the reviewer's decision.

    `final` holds the resulting permissions, or None if the user is left without access. `abilities` describes them in
    words, and `on_every_queue` has their verbs that apply to every queue. `has_little_evidence` is about an applied
    change. These three are None if they weren't recorded.
    """

    user: str
    vhost: str
    reviewed: AccessSnapshot
    decision: str
    patterns: dict[str, str]
    comment: str
    decided_by: str
    decided_ms: int | None
    applied_by: str
    applied_ms: int | None
    plan: int | None
    final: dict[str, str] | None
    abilities: tuple[str, ...] | None = None
    has_little_evidence: bool | None = None
    on_every_queue: tuple[str, ...] | None = None


class ReportFinding(msgspec.Struct, frozen=True):
    """A problem that was neither fixed nor accepted. If `text` quotes a pattern, `summary` is a text without one."""

    severity: str
    title: str
    user: str
    vhost: str
    text: str
    code: str = ""
    summary: str = ""


class ReportRisk(msgspec.Struct, frozen=True):
    """An accepted finding or unused access. `until_ms` is None for unused access, whose acceptance doesn't expire."""

    title: str
    user: str
    vhost: str
    reason: str
    accepted_by: str
    accepted_ms: int | None
    until_ms: int | None


class ReportChange(msgspec.Struct, frozen=True):
    """A change to users, vhosts, permissions or limits."""

    at_ms: int
    author: str
    user: str
    vhost: str
    text: str
    plan: int | None


class ReportRefusal(msgspec.Struct, frozen=True):
    """Access that RabbitMQ refused because of a permission change that is still in effect."""

    user: str
    vhost: str
    kind: str
    name: str
    last_ms: int
    plan: int


class ReportClient(msgspec.Struct, frozen=True):
    """A connected user that the review has no entry for."""

    user: str
    vhost: str
    text: str


class Report(msgspec.Struct, frozen=True):
    """The complete report of an access review.

    `findings` lists the open permission problems. It is None in a draft if the broker's permissions were unavailable.
    `refusals` is None in a report that was saved without checking for them. `members_sha256` is the checksum of the
    separately stored list of Warren's members and tokens.
    """

    review: int
    name: str
    broker: str
    vhost: str
    lead: str
    due: dt.date | None
    started_by: str
    started_ms: int
    closed_by: str
    closed_ms: int | None
    since_ms: int
    until_ms: int
    coverage: Coverage
    external_backends: tuple[str, ...]
    entries: list[ReportEntry]
    findings: list[ReportFinding] | None
    risks: list[ReportRisk]
    history_since_ms: int | None
    changes: list[ReportChange]
    omitted_changes: int
    refusals: list[ReportRefusal] | None = None
    members_sha256: str = ""
    # The users whose permission changes were undone during the review.
    undone_users: tuple[str, ...] = ()
    clients: tuple[ReportClient, ...] = ()
    # Why the entries' users may have more access on their open connections.
    gaps: str = ""
    # A closed report keeps the wording of the version that closed it.
    version: int = 1


def build_report(
    review: Review,
    index: PermissionIndex | None,
    findings: Sequence[AccessFinding] | None,
    live: LiveAccess,
    backends: tuple[str, ...],
) -> Report:
    """Build the report from the decisions made so far. `index` is None if the broker couldn't be read."""
    rows, abilities = list(review.entries.order_by("vhost", "user")), {}
    if index is not None:
        non_durable = load_queue_facts(review.broker, clock.now_ms()).non_durable
        abilities = {
            name: VhostAbilities(index, name, non_durable.get(name, ())) for name in {row.vhost for row in rows}
        }
    clients = {(one.user, one.vhost): one for one in live.list_vhost_clients(review.vhost)}
    connected = dict.fromkeys((*live.earlier.versions, *live.earlier.unrecorded, *live.namesakes), (_DOUBT,))
    connected |= {place: (client.summary,) for place, client in clients.items()}
    reviewed = {(row.user, row.vhost) for row in rows}
    entries = [
        ReportEntry(
            *(entry.user, entry.vhost, entry.snapshot, entry.decision, entry.patterns, entry.comment),
            *(entry.decided_by, entry.decided_ms, entry.applied_by, entry.applied_ms, entry.plan_id),
            final=entry.effective_permissions,
            abilities=abilities[entry.vhost].describe(entry.user, entry.effective_permissions)
            + connected.get((entry.user, entry.vhost), ())
            if abilities
            else None,
            on_every_queue=abilities[entry.vhost].list_every_queue_verbs(entry.effective_permissions)
            if abilities
            else None,
            has_little_evidence=_was_applied_on_little_evidence(entry),
        )
        for entry in rows
    ]
    users = {entry.user for entry in entries}
    in_scope = [finding for finding in findings or () if _is_finding_in_review_scope(finding, review.vhost, users)]
    unaccepted, accepted = split_open_and_accepted_findings(review.broker, in_scope)
    risks = [
        ReportRisk(
            TITLES.get(finding.code, finding.code),
            *(finding.user, finding.vhost, risk.reason, risk.created_by, risk.created_ms, risk.ends_ms),
        )
        for finding, risk in accepted
    ]
    risks += [
        ReportRisk("Unused access kept", one.user, one.vhost, one.comment, one.decided_by, one.decided_ms, None)
        for one in entries
        if one.decision == "keep" and one.reviewed.suggestion.is_recommended
    ]
    changes, omitted = _load_access_changes(review)
    return Report(
        review=review.pk,
        name=review.name,
        broker=review.broker.name,
        vhost=review.vhost,
        lead=review.lead,
        due=review.due,
        started_by=review.started_by,
        started_ms=review.started_ms,
        closed_by=review.closed_by,
        closed_ms=review.closed_ms,
        since_ms=review.since_ms,
        until_ms=review.read_ms,
        coverage=review.coverage,
        external_backends=backends,
        entries=entries,
        findings=None if findings is None else [_build_finding(finding) for finding in unaccepted],
        risks=risks,
        history_since_ms=AccessSeen.objects.filter(broker=review.broker).values_list("first_ms", flat=True).first(),
        changes=changes,
        omitted_changes=omitted,
        refusals=list_refusals_after_changes(review),
        members_sha256=hashlib.sha256(review.members.encode()).hexdigest() if review.members else "",
        undone_users=_list_undone_users(review),
        clients=tuple(ReportClient(*place, one.summary) for place, one in clients.items() if place not in reviewed),
        version=2,
        gaps=live.describe_doubts(review.vhost),
    )


def _list_undone_users(review: Review) -> tuple[str, ...]:
    rows = AccessChange.objects.filter(broker=review.broker, at_ms__gte=review.started_ms, plan__undo_of__isnull=False)
    undone = set(rows.values_list("user", "vhost")).intersection(review.entries.values_list("user", "vhost"))
    return tuple(sorted({user for user, _ in undone}))


def list_refusals_after_changes(review: Review) -> list[ReportRefusal]:
    """Return the refusals in a review's scope that recent permission changes have caused."""
    now_ms = clock.now_ms()
    steps = find_recent_steps_that_reduced_access(review.broker, now_ms)
    in_scope = [one for one in steps if review.vhost in {"", one.step.vhost}]
    return [
        ReportRefusal(one.user, one.vhost, one.kind, one.name, one.last_ms, regression.step.plan_id)
        for regression in find_clients_broken_by_steps(review.broker, in_scope, now_ms)
        for one in regression.refusals
    ]


def encode_report(report: Report) -> str:
    return msgspec.json.encode(report).decode()


def decode_stored_report(review: Review) -> Report:
    return msgspec.json.decode(review.report, type=Report)


def compute_report_checksum(review: Review) -> str:
    """Return the SHA-256 of a closed review's JSON export."""
    return hashlib.sha256(review.report.encode()).hexdigest()


def _was_applied_on_little_evidence(entry: Entry) -> bool:
    """Judge by the evidence that the reviewer saw, which can be much less than there is at closing."""
    if not entry.applied_ms:
        return False
    review, suggestion = entry.review, entry.snapshot.suggestion
    events_ms = review.coverage.compute_observed_ms("events", review.read_ms - review.since_ms)
    until_applied_ms = entry.applied_ms - (review.coverage.sources["events"].first_ms or entry.applied_ms)
    is_brief = min(events_ms, until_applied_ms) < RECOMMENDED_AFTER_DAYS * clock.DAY_MS
    return is_brief or suggestion.is_tentative or not _UNOBSERVED.isdisjoint(suggestion.limits)


def _is_finding_in_review_scope(finding: AccessFinding, vhost: str, users: set[str]) -> bool:
    vhosts = get_finding_vhosts(finding)
    if finding.code == CONNECTIONS_UNKNOWN:
        return True
    return not vhost or (vhost in vhosts if vhosts else bool(users & {finding.user, *finding.names}))


def _build_finding(finding: AccessFinding) -> ReportFinding:
    title = TITLES.get(finding.code, finding.code)
    summary = ""
    if finding.expression and any(text in finding.says for text in (finding.expression, repr(finding.expression))):
        summary = f"The {finding.permission} pattern of {finding.user} in {finding.vhost}. {WHY.get(finding.code, '')}"
    return ReportFinding(
        finding.severity.value, title, finding.user, finding.vhost, finding.says, finding.code, summary.strip()
    )


def _load_access_changes(review: Review) -> tuple[list[ReportChange], int]:
    rows = AccessChange.objects.filter(broker=review.broker, at_ms__gte=review.since_ms)
    if review.vhost:
        rows = rows.filter(Q(vhost=review.vhost) | Q(vhost="", user__in=review.entries.values("user")))
    changes = [
        ReportChange(
            row.at_ms,
            row.by_whom or (f"{row.author} (outside Warren)" if row.author else OUTSIDE),
            row.user,
            row.vhost,
            str(describe_change(Change(get_record_key(row), row.before, row.after), password=row.password)),
            row.plan_id,
        )
        for row in rows.order_by("-at_ms", "-pk")[:MAX_CHANGES]
    ]
    return changes[::-1], rows.count() - len(changes)
