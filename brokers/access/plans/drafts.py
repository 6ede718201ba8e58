"""Computes the steps and the preview of an access plan from the requested edits."""

import hashlib
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from brokers.access.exchange_findings import OTHER_EXCHANGES
from brokers.access.plans.edits import Edit, EditError
from brokers.access.plans.effects import (
    AccessEffect,
    Objects,
    compute_access_changes_per_user,
    list_objects_in_vhosts_to_delete,
)
from brokers.access.plans.goal import compute_target_state
from brokers.access.plans.steps import (
    PlannedChange,
    compute_plan_steps,
    explain_topic_permission_conflict,
    find_topic_permission_conflict,
)
from brokers.access.plans.warnings import (
    PlanWarning,
    WarrenAccounts,
    build_plan_warnings,
    warn_about_copies,
    warn_about_new_names,
)
from brokers.access.queue_facts import QueueFacts
from brokers.access.queue_findings import OTHER_QUEUES, QueueAudit, drop_covered_findings
from brokers.access.records import Key, RecordKind, Records, Value
from brokers.access.state import AccessState
from brokers.rabbitmq.errors import quote_name
from brokers.rabbitmq.permissions.findings import (
    PERMISSIONS,
    AccessFinding,
    audit_permissions,
    format_name_list,
    has_full_permissions,
)
from brokers.rabbitmq.permissions.model import AccessIndex, PermissionRow, TopicRow, User
from brokers.rabbitmq.permissions.reach import NameSet

# Each changed expression is matched against every name in its vhost. Above this many pairs, findings are skipped.
_MOST_FOR_FINDINGS = 200_000
Temporary = Mapping[str, Objects]

_NOTHING = dict.fromkeys(PERMISSIONS, "")


class ConnectionsAtRisk(msgspec.Struct, frozen=True, omit_defaults=True):
    """A warning that a plan may break one user's open connections to a vhost."""

    user: str
    vhost: str
    count: int
    why: str
    names: tuple[str, ...] = ()


class PlanPreview(msgspec.Struct, frozen=True, omit_defaults=True):
    """A summary of what a plan would do, shown before the plan is applied.

    - `effects`: the access that users gain or lose. A long list is truncated, and `effects_total` is its full length.
    - `solved`: the audit findings that the plan fixes.
    - `deleted`: a hash of the contents of each vhost to be deleted, used to detect changes after the preview.
    - `unseen`: an error message, set if Warren could not check which connections the plan may break.
    """

    effects: tuple[AccessEffect, ...] = ()
    warnings: tuple[PlanWarning, ...] = ()
    connections: tuple[ConnectionsAtRisk, ...] = ()
    unseen: str = ""
    solved: tuple[str, ...] = ()
    effects_total: int = 0
    deleted: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class PlanDraft:
    steps: tuple[PlannedChange, ...]
    preview: PlanPreview
    fingerprint: str


def build_plan_draft(
    state: AccessState,
    edits: tuple[Edit, ...],
    watching: str,
    temporary: Callable[[Collection[str]], Temporary],
    facts: QueueFacts | None = None,
) -> PlanDraft:
    """Build an unsaved plan from a list of edits.

    - `watching`: the name of the monitoring user.
    - `temporary`: a callback that returns the non-durable queues and exchanges in the given vhosts. The definitions
      export omits these.
    - `facts`: who owns which queue, if known.

    Raises EditError if an edit is invalid or nothing would change.
    """
    after, planned = _compute_target_state_and_steps(state, edits)
    kinds = {RecordKind.PERMISSIONS, RecordKind.VHOST}
    more = temporary({step.key.vhost for step in planned if step.key.kind in kinds})
    deleted = list_objects_in_vhosts_to_delete(planned, state.access, more)
    warned = build_plan_warnings(planned, after, state.access, WarrenAccounts(watching, state.acting), deleted)
    solved, new = find_resolved_and_new_findings(
        state.access, state.records, after, planned, facts or QueueFacts(state.acting)
    )
    digests = hash_contents_of_vhosts_to_delete(planned, state.access)
    preview = PlanPreview(
        tuple(compute_access_changes_per_user(planned, state.access, more)),
        (*warned, *warn_about_new_names(planned), *warn_about_copies(edits, after), *new),
        solved=solved,
        deleted=digests,
    )
    return PlanDraft(tuple(planned), preview, _hash_plan(state, planned, warned))


def compute_plan_fingerprint(state: AccessState, edits: tuple[Edit, ...], watching: str) -> str:
    """Return the hash that is used to detect whether a plan is out of date. Raises EditError."""
    after, planned = _compute_target_state_and_steps(state, edits)
    deleted = list_objects_in_vhosts_to_delete(planned, state.access, {})
    warned = build_plan_warnings(planned, after, state.access, WarrenAccounts(watching, state.acting), deleted)
    return _hash_plan(state, planned, warned)


def hash_contents_of_vhosts_to_delete(steps: Iterable[PlannedChange], access: AccessIndex) -> dict[str, str]:
    """Return a hash for each vhost. Temporary queues are left out."""
    deleted = list_objects_in_vhosts_to_delete(steps, access, {})
    return {vhost: hashlib.sha256(msgspec.json.encode(objects)).hexdigest() for vhost, objects in deleted.items()}


def _compute_target_state_and_steps(
    state: AccessState, edits: tuple[Edit, ...]
) -> tuple[Records, Sequence[PlannedChange]]:
    """Return the users and permissions that the edits should produce, and the steps to get there."""
    goal = compute_target_state(state.records, edits, state.access, state.acting)
    planned = compute_plan_steps(state.records, goal, state.acting)
    if not planned:
        raise EditError("Nothing would change: the broker already has these settings.")
    if (key := find_topic_permission_conflict(planned, goal.records)) is not None:
        raise EditError(explain_topic_permission_conflict(key.user, key.vhost))
    if len(planned) > 1 and any(step.password and step.key.user == state.acting for step in planned):
        # Warren could not sign in for the remaining steps.
        raise EditError(
            f"Warren signs in as {quote_name(state.acting)}. Change that user's password in a separate plan."
        )
    return goal.records, planned


def _hash_plan(state: AccessState, planned: Sequence[PlannedChange], warned: Iterable[PlanWarning]) -> str:
    """Hash everything that the user confirms: old and new values, warning codes and the objects to be deleted."""
    # Temporary queues come and go, so they must not make a plan stale.
    deleted = list_objects_in_vhosts_to_delete(planned, state.access, {})
    agreed: list[Any] = [[step.change, step.password, step.follows] for step in planned]
    codes = [warning.code for warning in warned]
    text = msgspec.json.encode([agreed, codes, sorted(deleted.items())], order="deterministic")
    return hashlib.sha256(text).hexdigest()


def find_resolved_and_new_findings(
    access: AccessIndex, before: Records, after: Records, planned: Sequence[PlannedChange], facts: QueueFacts
) -> tuple[tuple[str, ...], tuple[PlanWarning, ...]]:
    """Return the findings that a plan resolves, and a warning for each finding that is new or remains."""
    rows = {(step.key.user, step.key.vhost) for step in planned if step.key.kind is RecordKind.PERMISSIONS}
    names = Counter(vhost for vhost, _ in access.exchanges)
    names.update({vhost: len(queues) for vhost, queues in access.queues.items()})
    if sum(names[vhost] for _, vhost in rows) > _MOST_FOR_FINDINGS:
        return (), ()
    users = {step.key.user for step in planned if step.key.user}
    old_access, new_access = (_build_access_index_for_users(access, one, users, rows) for one in (before, after))
    old_audit, new_audit = _build_queue_audit(old_access, before, rows), _build_queue_audit(new_access, after, rows)
    new_audit.reuse_matches(old_audit)
    old = _audit_changed_rows(old_access, old_audit, rows, facts)
    new = _audit_changed_rows(new_access, new_audit, rows, facts)
    had_access, has_access = (
        {place for finding in findings.values() for place in _list_overreaching_rows(finding)}
        for findings in (old, new)
    )
    # The administrator tag ends the `everything` finding, but not the access.
    has_access |= {place for place, row in new_access.rows.items() if has_full_permissions(row, access.engine)}
    solved, warnings = [], []
    for key, finding in new.items():
        places = _list_overreaching_rows(finding)
        if finding != old.get(key) or (finding.user, finding.vhost) in rows or places & rows:
            remains = places <= had_access if places else finding == old.get(key)
            warnings.append(PlanWarning(finding.code, finding.severity, "Remains: " * remains + finding.says))
    for key, finding in old.items():
        row = new_access.rows.get((finding.user, finding.vhost))
        is_covered = finding.code == OTHER_EXCHANGES and row is not None and has_full_permissions(row, access.engine)
        if key in new or is_covered or _list_overreaching_rows(finding) & has_access:
            continue
        if kept := _list_remaining_excess(finding, new_access):
            where = f"{finding.user} in {finding.vhost}: {finding.permission}"
            says = f"Remains: {where} still matches {format_name_list(kept)}."
            warnings.append(PlanWarning(finding.code, finding.severity, says))
        else:
            solved.append(finding.says)
    return tuple(solved), tuple(warnings)


def _build_queue_audit(access: AccessIndex, records: Records, changed: Set[tuple[str, str]]) -> QueueAudit:
    """Include every user of the changed vhosts, because who owns a queue can depend on their permissions."""
    vhosts = {vhost for _, vhost in changed}
    rows = {
        (key.user, key.vhost): PermissionRow(key.user, key.vhost, **value)
        for key, value in records.items()
        if key.kind is RecordKind.PERMISSIONS and key.vhost in vhosts
    }
    return QueueAudit(replace(access, rows=rows))


def _audit_changed_rows(
    access: AccessIndex, queues: QueueAudit, changed: Set[tuple[str, str]], facts: QueueFacts
) -> dict[tuple[str, ...], AccessFinding]:
    """Return the findings of a reduced access index, by key."""
    findings, of_vhosts = audit_permissions(access), queues.list_findings(facts)
    findings += drop_covered_findings((one for one in of_vhosts if (one.user, one.vhost) in changed), findings)
    return {_get_finding_key(finding): finding for finding in findings}


def _list_overreaching_rows(finding: AccessFinding) -> set[tuple[str, str]]:
    """Return the (user, vhost) pairs for which a finding reports access to other queues."""
    vhosts = {"everything": finding.names, OTHER_QUEUES: (finding.vhost,)}.get(finding.code, ())
    return {(finding.user, vhost) for vhost in vhosts}


def _list_remaining_excess(finding: AccessFinding, access: AccessIndex) -> list[str]:
    """Return the names that a finding complains about and that the user's new regex doesn't exclude."""
    row = access.rows.get((finding.user, finding.vhost))
    if row is None or not finding.excess:
        return []
    reach = NameSet(finding.excess, access.engine).find_reach(getattr(row, finding.permission))
    return sorted(reach.matched | reach.undecided)


def _get_finding_key(finding: AccessFinding) -> tuple[str, ...]:
    return finding.code, finding.user, finding.vhost, finding.permission, finding.expression


def _build_access_index_for_users(
    access: AccessIndex, records: Records, users: set[str], changed: Set[tuple[str, str]]
) -> AccessIndex:
    """Return a reduced copy of the access settings, for auditing only what a plan changes.

    The copy contains the given users and all administrators. Their permission patterns are blanked, except for those
    that the plan changes and those that grant full access.
    """

    def build_permission_row(key: Key, value: Value) -> PermissionRow:
        row = PermissionRow(key.user, key.vhost, **value)
        counts = (key.user, key.vhost) in changed or has_full_permissions(row, access.engine)
        return row if counts else PermissionRow(key.user, key.vhost, **_NOTHING)

    # One finding covers all administrators, so keep them all.
    relevant = {
        key: value
        for key, value in records.items()
        if key.user in users or (key.kind is RecordKind.USER and "administrator" in value["tags"])
    }
    topics: dict[tuple[str, str], tuple[TopicRow, ...]] = {}
    for key, value in relevant.items():
        if key.kind is RecordKind.TOPIC_PERMISSIONS:
            row = TopicRow(key.user, key.vhost, key.exchange, value["write"], value["read"])
            topics[key.user, key.vhost] = (*topics.get((key.user, key.vhost), ()), row)
    return replace(
        access,
        users={
            key.user: User(key.user, tuple(value["tags"]))
            for key, value in relevant.items()
            if key.kind is RecordKind.USER
        },
        vhosts=frozenset(key.vhost for key in records if key.kind is RecordKind.VHOST),
        rows={
            (key.user, key.vhost): build_permission_row(key, value)
            for key, value in relevant.items()
            if key.kind is RecordKind.PERMISSIONS
        },
        topics=topics,
    )
