"""Records reviewers' decisions and turns them into a plan of permission changes."""

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from brokers.access.models import Plan, PlanState
from brokers.access.plans.edits import Edit
from brokers.access.plans.plan_runner import get_plan_state
from brokers.access.plans.plan_storage import create_access_plan
from brokers.access.reviews.lifecycle import CHANGING, discard_pending_changes, lock_open_review, refresh_review
from brokers.access.reviews.models import Decision, Entry, Review
from brokers.access.reviews.reading import ReviewError
from brokers.access.suggestions.patterns import list_example_names
from brokers.access.suggestions.suggest import count_names_no_longer_matched
from brokers.core import clock
from brokers.rabbitmq.permissions.expression import EVERY_NAME, LONGEST, get_regex_engine, match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE
from brokers.registry.models import BrokerObject

MAX_COMMENT: Final = 2_000
_FIELDS: Final = ("decision", "patterns", "comment", "decided_by", "decided_ms", "notice", "version")


@dataclass(frozen=True, slots=True)
class DecisionInput:
    """A reviewer's decision about one user's access.

    - `patterns`: the new permission patterns, if the decision is to reduce access. They default to the patterns that
      Warren suggested.
    - `version`: the version of the review entry that the reviewer saw, used to detect concurrent edits. Pass None to
      skip this check.
    """

    decision: Decision
    comment: str = ""
    patterns: Mapping[str, str] = field(default_factory=dict)
    version: int | None = None


def record_decision(review: Review, entry_id: int, verdict: DecisionInput, member: str) -> Entry:
    """Save a reviewer's decision without applying it to the broker. Raises ReviewError."""
    with lock_open_review(review):
        entry = review.entries.select_related("plan").filter(pk=entry_id).first()
        if entry is None:
            raise ReviewError("This user no longer has permissions in the vhost.")
        if entry.applied_ms is not None:
            raise ReviewError("This decision was already applied. Undo its plan to decide again.")
        if entry.plan and get_plan_state(entry.plan) is PlanState.APPLYING:
            raise ReviewError("This decision is being applied. Wait until its plan finishes.")
        if verdict.version not in {None, entry.version}:
            what = f"{entry.decided_by} recorded a decision" if entry.decision else "The permissions changed"
            raise ReviewError(f"{what} while you were reviewing this user. Check the entry and try again.")
        patterns = _validate_patterns(review, entry, verdict.patterns) if verdict.decision == Decision.NARROW else {}
        if verdict.decision == Decision.KEEP and entry.snapshot.suggestion.is_recommended and not verdict.comment:
            raise ReviewError("Explain why this user keeps access that it didn’t use.", "comment")
        if entry.is_access_change or verdict.decision in CHANGING:
            discard_pending_changes(review)
        _set_decision(entry, verdict.decision, patterns, verdict.comment, member)
        entry.save(update_fields=_FIELDS)
    return entry


def hash_entries(entries: Iterable[Entry]) -> str:
    """Return a hash of the entries' permissions and suggestions, to detect changes while a dialog is open."""
    shown = sorted(
        (entry.pk, entry.snapshot.permissions, suggestion.action, suggestion.patterns, suggestion.is_tentative)
        for entry in entries
        for suggestion in [entry.snapshot.suggestion]
    )
    return hashlib.sha256(json.dumps(shown, sort_keys=True).encode()).hexdigest()


def record_remaining_decisions(
    review: Review, member: str, comment: str, *, use_suggestions: bool, seen: str, include_tentative: bool = False
) -> int:
    """Record a decision for each undecided entry in an access review, and return the number of entries.

    If `use_suggestions` is true, each decision follows Warren's suggestion, and entries with too little evidence stay
    undecided unless `include_tentative` is set. Otherwise, the decision is to keep the user's access.

    `seen` is the hash of the undecided entries that the reviewer saw. Raises ReviewError.
    """
    with lock_open_review(review):
        entries = list(review.entries.filter(decision=""))
        if hash_entries(entries) != seen:
            raise ReviewError("The undecided entries changed while this dialog was open. Check them and try again.")
        if use_suggestions and not include_tentative:
            entries = [entry for entry in entries if not entry.snapshot.suggestion.is_tentative]
        for entry in entries:
            suggestion = entry.snapshot.suggestion
            decision = Decision(suggestion.action) if use_suggestions else Decision.KEEP
            _set_decision(entry, decision, suggestion.patterns if use_suggestions else {}, comment, member)
        discard_pending_changes(review)
        Entry.objects.bulk_update(entries, _FIELDS, batch_size=100)
    return len(entries)


def create_plan_from_decisions(review: Review, member: str) -> Plan:
    """Plan the changes that were decided but not yet applied. Raises BrokerError, EditError or ReviewError."""
    refresh_review(review)
    pending = review.entries.filter(decision__in=CHANGING, applied_ms=None).order_by("pk")
    entries = list(pending)
    if not entries:
        raise ReviewError("There are no changes to apply. If a user’s permissions changed, decide on that user again.")
    plan = create_access_plan(review.broker, tuple(map(_build_permission_edit, entries)), member)
    try:
        with lock_open_review(review):
            if list(pending.values_list("pk", "version")) != [(entry.pk, entry.version) for entry in entries]:
                raise ReviewError("Another reviewer just changed a decision. Check the decisions and try again.")
            discard_pending_changes(review)
            pending.update(plan=plan)
    except ReviewError:
        plan.delete()
        raise
    return plan


def _build_permission_edit(entry: Entry) -> Edit:
    if entry.decision == Decision.REMOVE:
        return Edit("clear_permissions", user=entry.user, vhost=entry.vhost)
    return Edit("set_permissions", user=entry.user, vhost=entry.vhost, **entry.patterns)


def _set_decision(entry: Entry, decision: Decision, patterns: Mapping[str, str], comment: str, member: str) -> None:
    entry.decision, entry.patterns, entry.comment, entry.notice = decision, dict(patterns), comment, ""
    entry.decided_by, entry.decided_ms = member[:150], clock.now_ms()
    entry.version += 1


def _validate_patterns(review: Review, entry: Entry, entered: Mapping[str, str]) -> dict[str, str]:
    """Return the patterns that differ from the current ones. Raises ReviewError if one is invalid or grants more."""
    current, suggestion = entry.snapshot.permissions, entry.snapshot.suggestion
    patterns = {name: text for name, text in (entered or suggestion.patterns).items() if text != current[name]}
    if not patterns:
        raise ReviewError("Change at least one pattern, or choose Keep.", "decision")
    engine = get_regex_engine(review.coverage.rabbitmq, "")
    for permission, pattern in patterns.items():
        if len(pattern.encode(errors="replace")) > LONGEST:
            raise ReviewError(f"Enter a pattern of up to {LONGEST:,} bytes.", permission)
        if match_expression(pattern, DEFAULT_EXCHANGE, engine).invalid:
            raise ReviewError("This is not a valid regular expression.", permission)
        is_proven = pattern in {suggestion.patterns.get(permission), suggestion.observed_only.get(permission)}
        if is_proven or current[permission] in EVERY_NAME:
            continue
        objects = BrokerObject.objects.filter(broker=review.broker, vhost=entry.vhost, gone_ms=None)
        names = objects.filter(kind__in=("queue", "exchange")).exclude(name="").values_list("name", flat=True)
        if pattern in EVERY_NAME or count_names_no_longer_matched(
            pattern, current[permission], list_example_names(pattern) | {DEFAULT_EXCHANGE, *names}, engine
        ):
            raise ReviewError("This pattern grants new access. A review can only narrow permissions.", permission)
    return patterns
