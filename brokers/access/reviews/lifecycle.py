"""Starts, refreshes and closes access reviews.

Every write first locks the review's row and checks that the review is still open.
"""

import datetime as dt
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

import msgspec
from django.db import transaction
from django.db.models import QuerySet

from brokers.access.models import OUTDATED, Plan, PlanState, PlanStep, StepOutcome, Trial
from brokers.access.records import RecordKind
from brokers.access.reviews.models import Decision, Entry, Review
from brokers.access.reviews.reading import ReviewData, ReviewError, fetch_permissions_and_usage
from brokers.access.trials.lifecycle import select_running_trials
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.registry.models import Broker

CHANGING: Final = (Decision.NARROW, Decision.REMOVE)
_CHANGED: Final = "The permissions changed after the decision by {}, so a new decision is required."


@dataclass(frozen=True, slots=True)
class NewReview:
    """The settings for a new access review. `days` is how many days of past usage the review covers."""

    name: str
    vhost: str
    lead: str
    due: dt.date | None
    days: int


def start_review(broker: Broker, new: NewReview, member: str) -> Review:
    """Create a review with one entry for each user and vhost. Raises BrokerError and ReviewError."""
    since_ms = clock.now_ms() - new.days * DAY_MS
    reading = fetch_permissions_and_usage(broker, new.vhost, since_ms)
    if new.vhost and new.vhost not in reading.vhosts:
        raise ReviewError(f"The vhost “{new.vhost}” doesn’t exist on {broker.name}.", "vhost")
    if not reading.snapshots:
        raise ReviewError("No user has permissions there, so there is nothing to review.", "vhost")
    with transaction.atomic():
        review = Review.objects.create(
            broker=broker,
            vhost=new.vhost,
            name=new.name,
            lead=(new.lead or member)[:150],
            due=new.due,
            since_ms=since_ms,
            read_ms=0,
            coverage_json={},
            started_by=member[:150],
            started_ms=reading.began_ms,
        )
        _update_entries_from_broker(review, reading)
    return review


@contextmanager
def lock_open_review(review: Review) -> Iterator[None]:
    """Lock the review's row in a transaction. Raises ReviewError if the review is closed or deleted."""
    with transaction.atomic():
        locked = Review.objects.select_for_update().only("closed_ms", "read_ms").filter(pk=review.pk).first()
        if locked is None:
            raise ReviewError("This review was deleted.")
        if locked.is_closed:
            raise ReviewError("This review is closed and can’t be changed.")
        review.read_ms = locked.read_ms
        yield


def refresh_review(review: Review) -> int:
    """Reload the permissions and usage data of an access review, and return how many more decisions are needed.

    The count covers new entries, and entries whose decision was discarded because the permissions changed. Entries with
    a valid decision keep the data that the reviewer saw. Raises BrokerError or ReviewError.
    """
    if review.is_closed:
        raise ReviewError("This review is closed and can’t be changed.")
    reading = fetch_permissions_and_usage(review.broker, review.vhost, review.since_ms)
    with lock_open_review(review):
        return _update_entries_from_broker(review, reading) if reading.began_ms >= review.read_ms else 0


def close_review(review: Review, member: str, build_report: Callable[[Review], str]) -> None:
    """Store the final report. Call `refresh_review` first. Raises ReviewError if the review can't be closed."""
    with lock_open_review(review):
        if obstacle := explain_why_not_closable(review):
            raise ReviewError(obstacle)
        discard_pending_changes(review)
        review.closed_ms, review.closed_by = clock.now_ms(), member[:150]
        review.report = build_report(review)
        review.save(update_fields=["closed_ms", "closed_by", "report"])


def explain_why_not_closable(review: Review) -> str:
    """Return why a review can't be closed yet, or ""."""
    if count := review.entries.filter(decision="").count():
        return f"{count:,} {'entry needs' if count == 1 else 'entries need'} a decision before you close the review."
    if count := review.entries.filter(decision__in=CHANGING, applied_ms=None).count():
        return f"Apply the remaining {'change' if count == 1 else f'{count:,} changes'} before you close the review."
    if trial := find_running_trial(review):
        return f"Stop trial {trial.pk} in Access › Reviews before you close the review."
    return ""


def delete_review(review: Review) -> None:
    """Delete an open review and its pending permission changes. Raises ReviewError."""
    with lock_open_review(review):
        if trial := find_running_trial(review):
            raise ReviewError(
                f"This review’s changes are running as trial {trial.pk}. Stop it in Access › Reviews first."
            )
        discard_pending_changes(review)
        Review.objects.filter(pk=review.pk).delete()


def discard_pending_changes(review: Review) -> None:
    """Withdraw a review's pending permission changes, so that outdated decisions can't be applied."""
    _withdraw_plans(Plan.objects.filter(pk__in=review.entries.values("plan")))


def find_running_trial(review: Review) -> Trial | None:
    return select_running_trials().filter(plan__in=review.entries.values("plan")).first()


def _withdraw_plans(plans: QuerySet[Plan]) -> bool:
    """Delete unapplied plans. The plan of a trial is only marked as outdated. Return whether there was one."""
    unapplied = plans.filter(state=PlanState.PLANNED)
    # The update comes first, because it waits for a trial that is just starting.
    if not unapplied.update(fingerprint=OUTDATED):
        return False
    unapplied.filter(trial=None).delete()
    return unapplied.exists()


def update_reviews_after_permission_changes(plan: Plan) -> None:
    """Update the open access reviews to reflect the permission changes that `plan` made."""
    reviews = list(Review.objects.filter(broker_id=plan.broker_id, closed_ms=None).defer("report"))
    if not reviews:
        return
    done = plan.steps.filter(kind=RecordKind.PERMISSIONS, outcome=StepOutcome.DONE)
    steps = {(step.user, step.vhost): step for step in done}
    for review in reviews:
        try:
            with lock_open_review(review):
                for entry in review.entries.all():
                    if step := steps.get((entry.user, entry.vhost)):
                        _sync_entry_with_broker(entry, step.after, step)
        except ReviewError:
            continue  # The review was closed or deleted just now.


def _update_entries_from_broker(review: Review, reading: ReviewData) -> int:
    unseen, reopened, refreshed = dict(reading.snapshots), 0, []
    for entry in review.entries.all():
        snapshot = unseen.pop((entry.user, entry.vhost), None)
        if (entry.applied_ms or 0) >= reading.began_ms:
            continue  # The entry is newer than the reading.
        reopened += _sync_entry_with_broker(entry, snapshot.permissions if snapshot else None, None)
        if snapshot and not entry.decision:
            entry.snapshot_json = msgspec.to_builtins(snapshot)
            refreshed.append(entry)
    Entry.objects.bulk_update(refreshed, ["snapshot_json"], batch_size=200)
    new = [
        Entry(review=review, user=user, vhost=vhost, snapshot_json=msgspec.to_builtins(snapshot))
        for (user, vhost), snapshot in unseen.items()
    ]
    Entry.objects.bulk_create(new, batch_size=200)
    review.read_ms, review.coverage_json = reading.began_ms, msgspec.to_builtins(reading.coverage)
    review.save(update_fields=["read_ms", "coverage_json"])
    return reopened + len(new)


def _sync_entry_with_broker(entry: Entry, current: Mapping[str, str] | None, step: PlanStep | None) -> bool:
    """Update an entry to match the broker. Return whether an unexpected change requires a new decision."""
    if entry.is_access_change and current == entry.target:
        if entry.applied_ms is None:
            _mark_entry_as_applied(entry, step)
        return False
    if current == entry.snapshot.permissions and entry.applied_ms is None:
        return False
    if not _withdraw_plans(Plan.objects.filter(pk=entry.plan_id or 0)):
        entry.plan = None
    if current is None:
        entry.delete()
        return False
    was_decided = bool(entry.decision)
    if was_decided:
        entry.notice = _CHANGED.format(entry.decided_by)
    # The old suggestion could grant more than the new permissions do, or be the one that was just undone.
    entry.snapshot_json |= {"permissions": dict(current), "suggestion": {"limits": ["outdated"]}}
    entry.decision = entry.comment = entry.decided_by = entry.applied_by = ""
    entry.patterns, entry.decided_ms, entry.applied_ms = {}, None, None
    entry.version += 1
    entry.save()
    return was_decided


def _mark_entry_as_applied(entry: Entry, step: PlanStep | None) -> None:
    if step is None:
        # Warren may have stopped right after the step. Without a step, the change was made outside Warren.
        steps = PlanStep.objects.filter(plan_id=entry.plan_id or 0, outcome=StepOutcome.DONE)
        step = steps.filter(kind=RecordKind.PERMISSIONS, user=entry.user, vhost=entry.vhost).first()
    entry.plan_id, entry.applied_by = (step.plan_id, step.by_whom) if step else (None, "")
    entry.applied_ms = (step.at_ms if step else None) or clock.now_ms()
    entry.save(update_fields=["plan", "applied_by", "applied_ms"])
