"""Finds clients that broke after a plan narrowed their permissions."""

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from django.db.models import Max

from brokers.access import history
from brokers.access.models import MAY_REDUCE_ACCESS, AccessChange, AccessSeen, Plan, PlanStep, StepOutcome
from brokers.access.plans.effects import find_access_losses
from brokers.access.plans.in_use import is_permission_revoked
from brokers.access.plans.plan_storage import load_plan_preview
from brokers.access.records import Key, RecordKind, Value
from brokers.access.suggestions.observed import build_observed_operation
from brokers.access.suggestions.vhost_objects import VhostObjects
from brokers.access.usage.evidence import (
    RecordedOperation,
    Refusal,
    Usage,
    read_activity_per_user_and_vhost,
    read_refused_operations,
)
from brokers.access.usage.models import CoveredPeriod, Observation
from brokers.access.usage.operations import UsageOperation, UsageSource
from brokers.core.clock import DAY_MS
from brokers.core.large_tables import match_unindexed
from brokers.rabbitmq.permissions.expression import Engine
from brokers.registry.models import Broker

# A missing permission often shows only at the client's next restart, so refusals are watched for much longer.
REFUSAL_WATCH_MS, ABSENCE_WATCH_MS = 35 * DAY_MS, 7 * DAY_MS
ABSENT_AFTER_MS: Final = 5 * 60_000
_MIN_RUNS: Final = 3


@dataclass(frozen=True, slots=True)
class Regression:
    """A client that seems to have stopped working because a plan removed its access.

    - `refusals`: the client's requests that the broker denied.
    - `queues`: the queues that the client stopped consuming from, if it still connects to the broker.
    - `since_ms`: when the user's permissions last changed.
    - `current`: the user's permissions since then.
    """

    step: PlanStep
    refusals: Sequence[Refusal] = ()
    queues: Sequence[str] = ()
    since_ms: int = 0
    current: Value | None = None

    @property
    def first_refused_ms(self) -> int | None:
        """The time of the first known refusal after the change."""
        times = (at_ms for refusal in self.refusals for at_ms in (refusal.first_ms, refusal.last_ms))
        return min((at_ms for at_ms in times if at_ms >= self.since_ms), default=None)


@dataclass(frozen=True, slots=True)
class WatchedStep:
    """An applied step, and the permissions as they have been since `since_ms`, which may be after a later edit."""

    step: PlanStep
    current: Value | None
    since_ms: int


def find_recent_steps_that_reduced_access(broker: Broker, now_ms: int) -> list[WatchedStep]:
    """Return the recently applied permission changes that may still reduce access, newest first."""
    steps = PlanStep.objects.filter(
        MAY_REDUCE_ACCESS,
        match_unindexed("plan__broker", broker.pk),
        outcome=StepOutcome.DONE,
        at_ms__gte=now_ms - REFUSAL_WATCH_MS,
    )
    newest_first = list(steps.order_by("-at_ms", "-pk"))
    seen = AccessSeen.objects.filter(broker=broker, at_ms__isnull=False).first() if newest_first else None
    if seen is None:
        return []
    records = history.unpack_records(bytes(seen.records))
    edits = AccessChange.objects.filter(
        broker=broker, kind=RecordKind.PERMISSIONS, at_ms__gte=now_ms - REFUSAL_WATCH_MS
    )
    edited_ms = {(user, vhost): at for user, vhost, at in edits.values_list("user", "vhost").annotate(at=Max("at_ms"))}
    watched, newer = [], set[Key]()
    for step in newest_first:
        current = records.get(key := history.get_record_key(step))
        if key not in newer and current == step.after:
            # Permissions also disappear with their vhost, which leaves nothing to restore them in.
            if not (step.follows and Key(RecordKind.USER, step.user) in records):
                watched.append(WatchedStep(step, current, step.at_ms or 0))
        elif step.kind == RecordKind.PERMISSIONS and step.after and current:
            # Adding one refused name leaves the rest of the change in effect.
            watched.append(WatchedStep(step, current, max(step.at_ms or 0, edited_ms.get((step.user, step.vhost), 0))))
        newer.add(key)
    return watched


def _select_steps_watched_for_absence(steps: Sequence[PlanStep], now_ms: int) -> list[PlanStep]:
    """Return the recent steps that took away access to an existing object."""
    current = [
        step
        for step in steps
        if step.kind == RecordKind.PERMISSIONS and step.after and now_ms - (step.at_ms or 0) < ABSENCE_WATCH_MS
    ]
    plans = Plan.objects.only("preview").in_bulk({step.plan_id for step in current})
    previews = {plan_id: load_plan_preview(plan) for plan_id, plan in plans.items()}
    # The preview of a very large plan omits some effects. All steps of such a plan are watched.
    losing = {
        pk: find_access_losses(one.effects) for pk, one in previews.items() if one.effects_total <= len(one.effects)
    }
    return [step for step in current if step.plan_id not in losing or (step.user, step.vhost) in losing[step.plan_id]]


def find_clients_broken_by_steps(broker: Broker, changes: Sequence[WatchedStep], now_ms: int) -> list[Regression]:
    """Return the clients that seem to have stopped working after the changes, at most one per user and vhost."""
    if not changes:
        return []
    steps = [one.step for one in changes if (one.current, one.since_ms) == (one.step.after, one.step.at_ms)]
    refusals = defaultdict[tuple[str, str], list[Refusal]](list)
    for refusal in read_refused_operations(broker, now_ms - REFUSAL_WATCH_MS):
        refusals[refusal.user, refusal.vhost].append(refusal)
    for refusal in _read_failed_sign_ins_of_deleted_users(broker, steps):
        refusals[refusal.user, refusal.vhost].append(refusal)
    watched = set(_select_steps_watched_for_absence(steps, now_ms))
    usages = read_activity_per_user_and_vhost(
        broker, [(step.user, step.vhost) for step in watched], now_ms - REFUSAL_WATCH_MS
    )
    # Absence is measured up to the last poll, so that an outage of Warren isn't blamed on a client.
    polls = CoveredPeriod.objects.filter(broker=broker, source=UsageSource.POLLING)
    polled_ms, intervals = polls.aggregate(last=Max("to_ms"))["last"] or 0, _load_sign_in_intervals(broker)
    refused: dict[tuple[str, str], Regression] = {}
    absent: dict[tuple[str, str], Regression] = {}
    for change in changes:
        step, key = change.step, (change.step.user, change.step.vhost)
        if caused := [refusal for refusal in refusals[key] if _is_refusal_caused_by_step(change, refusal)]:
            refused.setdefault(key, Regression(step, refusals=caused, since_ms=change.since_ms, current=change.current))
        elif step in watched and (
            absence := _find_client_inactive_since_step(step, usages[key], intervals.get(key), polled_ms)
        ):
            absent[key] = absence
    return list((absent | refused).values())


def _read_failed_sign_ins_of_deleted_users(broker: Broker, steps: Sequence[PlanStep]) -> list[Refusal]:
    """Return a refusal for each vhost that a deleted user connected to. Anyone can try a name such as `guest`."""
    if not (deleted := {(step.user, step.vhost) for step in steps if step.follows}):
        return []
    rows = Observation.objects.filter(broker=broker)
    failures = {row.user: row for row in rows.filter(operation=UsageOperation.FAILED_SIGN_IN).order_by("last_ms")}
    connected = rows.filter(operation=UsageOperation.CONNECT).values_list("user", "vhost")
    return [
        Refusal(user, vhost, "connection.open", "vhost", vhost, row.first_ms, row.last_ms, row.count)
        for user, vhost in deleted.intersection(connected)
        if (row := failures.get(user))
    ]


def _is_refusal_caused_by_step(change: WatchedStep, refusal: Refusal) -> bool:
    step = change.step
    if refusal.last_ms < change.since_ms:
        return False
    if step.kind == RecordKind.TOPIC_PERMISSIONS:
        # Routing keys aren't stored, so a refusal that began under the old patterns can't be blamed on the new ones.
        is_new = step.before is None or refusal.first_ms >= (step.at_ms or 0)
        return is_new and (refusal.kind, refusal.name) == ("topic", step.exchange)
    if step.after is None:
        return True
    return refusal.kind in {"queue", "exchange"} and _has_lost_permission(change, refusal.name)


def _has_lost_permission(change: WatchedStep, name: str) -> bool:
    before, after = change.step.before or {}, change.step.after or {}
    return any(
        all(is_permission_revoked(before, later, permission, name, Engine()) for later in (after, change.current or {}))
        for permission in after
    )


def _load_sign_in_intervals(broker: Broker) -> dict[tuple[str, str], tuple[int, int]]:
    """Return the average time between sign-ins and the time of the last one, by user and vhost."""
    rows = Observation.objects.filter(broker=broker, operation=UsageOperation.SIGN_IN, count__gte=_MIN_RUNS)
    return {
        (user, vhost): ((last_ms - first_ms) // (count - 1), last_ms)
        for user, vhost, first_ms, last_ms, count in rows.values_list("user", "vhost", "first_ms", "last_ms", "count")
    }


def _find_client_inactive_since_step(
    step: PlanStep, usage: Usage, runs: tuple[int, int] | None, polled_ms: int
) -> Regression | None:
    changed_ms, last_seen_ms, patience_ms = step.at_ms or 0, usage.last_seen_ms or 0, ABSENT_AFTER_MS
    if runs and last_seen_ms - runs[1] < ABSENT_AFTER_MS:
        # The user connects briefly and repeatedly, like a scheduled job. It may skip one run.
        patience_ms += 2 * runs[0]

    def has_stopped(first_ms: int, last_ms: int) -> bool:
        return first_ms <= changed_ms <= last_ms + patience_ms < polled_ms

    if usage.clients and has_stopped(min(client.first_ms for client in usage.clients), last_seen_ms):
        return Regression(step)
    consumed = [use for use in usage.uses if use.operation == UsageOperation.CONSUME and not use.pattern]
    active = [use.name for use in consumed if use.last_ms + patience_ms >= polled_ms]
    idle = (use for use in consumed if has_stopped(use.first_ms, use.last_ms))
    if stopped := [use for use in idle if not _has_other_instance(step, use, active)]:
        return Regression(step, queues=[use.name for use in stopped])
    return None


def _has_other_instance(step: PlanStep, use: RecordedOperation, active: Sequence[str]) -> bool:
    """Return whether a queue is named after one instance of a client, and another instance is still consuming."""
    pattern = build_observed_operation(use, VhostObjects()).pattern
    if not pattern or is_permission_revoked(step.before or {}, step.after or {}, "read", use.name, Engine()):
        return False
    return any(map(re.compile(pattern).fullmatch, active))
