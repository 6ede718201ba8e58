"""Records the history of a broker's users, vhosts, permissions and limits."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any

import msgspec
import zstandard
from django.db import transaction
from django.db.models import QuerySet

from brokers.access.authors import record_access_change_authors
from brokers.access.models import AccessChange, AccessSeen, Plan, PlanStep, StepOutcome
from brokers.access.records import Change, Key, RecordKind, Records, Value, diff_records, is_same_value
from brokers.core import clock
from brokers.core.large_tables import match_unindexed
from brokers.registry.models import Broker


def record_access_changes(
    broker: Broker, records: Records, *, plan: Plan | None = None, passwords: Iterable[Key] = (), began_ms: int = 0
) -> None:
    """Save a broker's users and permissions, and log what changed.

    - `began_ms`: when the caller started fetching `records`. If newer data has been saved since then, this call does
      nothing.
    - `plan`: the access plan that was just applied, if any.
    - `passwords`: the users whose passwords that plan changed.
    """
    now = clock.now_ms()
    with transaction.atomic():
        AccessSeen.objects.get_or_create(broker=broker)
        last = AccessSeen.objects.select_for_update().get(broker=broker)
        newer = AccessChange.objects.filter(broker=broker, at_ms__range=(began_ms + 1, now))
        if began_ms and last.at_ms is not None and (last.at_ms > began_ms or newer.exists()):
            return
        rows: dict[Key, AccessChange] = {}
        packed = pack_records(records)
        since = now if last.at_ms is None else last.at_ms
        if last.at_ms is not None and packed != bytes(last.records):
            changed = diff_records(unpack_records(bytes(last.records)), records)
            steps = _load_recent_plan_steps(broker, since) if changed else {}
            rows = {
                change.key: _build_change_row(broker, change, since, now, steps.get(change.key)) for change in changed
            }
        for key in passwords:
            row = rows.get(key) or _build_change_row(
                broker, Change(key, records.get(key), records.get(key)), since, now, None
            )
            row.password, row.plan, row.by_whom = True, plan, plan.applied_by if plan else ""
            rows[key] = row
        AccessChange.objects.bulk_create(rows.values(), batch_size=500)
        last.first_ms = last.first_ms or now
        last.at_ms, last.records, last.problem = now, packed, ""
        last.save()
    if rows:
        record_access_change_authors(broker.pk, now)


def record_changes_to_keys(broker: Broker, keys: Collection[Key], records: Records, latest_id: int) -> None:
    """Like `record_access_changes`, for only `keys`. `latest_id` is the last change before `records` were fetched."""
    with transaction.atomic():
        last = AccessSeen.objects.select_for_update().get(broker=broker)
        stored, now = unpack_records(bytes(last.records)), clock.now_ms()
        outdated = set(map(get_record_key, select_changes_after(broker, latest_id)))
        compared = (Change(key, stored.get(key), records.get(key)) for key in sorted(keys) if key not in outdated)
        if not (changes := [change for change in compared if not is_same_value(*change)]):
            return
        since = last.at_ms or now
        steps = _load_recent_plan_steps(broker, since)
        rows = (_build_change_row(broker, change, since, now, steps.get(change.key)) for change in changes)
        AccessChange.objects.bulk_create(rows, batch_size=500)
        updated = stored | {change.key: change.after for change in changes}
        last.records = pack_records({key: value for key, value in updated.items() if value is not None})
        last.save(update_fields=["records"])
    record_access_change_authors(broker.pk, now)


def select_changes_after(broker: Broker, change_id: int) -> QuerySet[AccessChange]:
    return AccessChange.objects.filter(match_unindexed("broker", broker.pk), pk__gt=change_id)


def record_password_change(broker: Broker, key: Key, value: Value | None, plan: Plan | None = None) -> None:
    """Record that a user got a new password, which a poll can't detect."""
    now = clock.now_ms()
    row = _build_change_row(broker, Change(key, value, value), now, now, None)
    row.password, row.plan, row.by_whom = True, plan, plan.applied_by if plan else ""
    row.save()


def list_net_changes(broker: Broker, from_ms: int, to_ms: int) -> list[Change]:
    """Return the net changes between two times, omitting changes that were reverted."""
    rows = AccessChange.objects.filter(broker=broker, at_ms__gt=from_ms, at_ms__lte=to_ms).order_by("at_ms", "id")
    first: dict[Key, Value | None] = {}
    last: dict[Key, Value | None] = {}
    for row in rows.iterator():
        if row.password and row.before == row.after:
            continue
        key = get_record_key(row)
        first.setdefault(key, row.before)
        last[key] = row.after
    return [Change(key, first[key], last[key]) for key in sorted(last) if not is_same_value(key, first[key], last[key])]


def get_record_key(row: AccessChange | PlanStep) -> Key:
    return Key(RecordKind(row.kind), row.user, row.vhost, row.exchange)


def pack_records(records: Mapping[Key, Value]) -> bytes:
    """Serialize and compress records. Equal records produce identical bytes."""
    listed = [(key, {} if key.kind is RecordKind.VHOST else records[key]) for key in sorted(records)]
    return zstandard.compress(msgspec.json.encode(listed, order="deterministic"))


def unpack_records(packed: bytes) -> Records:
    listed = msgspec.json.decode(zstandard.decompress(packed), type=list[tuple[Key, dict[str, Any]]])
    return dict(listed)


def _load_recent_plan_steps(broker: Broker, since_ms: int) -> dict[Key, PlanStep]:
    """Return the latest step for each record, among those that ran since `since_ms` or belong to a running plan."""
    running = Plan.objects.filter(broker=broker, claimed_until_ms__gt=clock.now_ms())
    steps = PlanStep.objects.exclude(outcome=StepOutcome.FAILED).select_related("plan")
    # Decoding a large plan once for each of its steps would hold the write lock for minutes.
    steps = steps.defer("plan__edits", "plan__preview", "plan__connection_check")
    recent = steps.filter(match_unindexed("plan__broker", broker.pk), at_ms__gte=since_ms)
    rows = sorted((*recent, *steps.filter(plan__in=running)), key=lambda row: (row.plan_id, row.number))
    return {get_record_key(row): row for row in rows}


def _build_change_row(broker: Broker, change: Change, since: int, now: int, step: PlanStep | None) -> AccessChange:
    row = AccessChange(
        broker=broker, since_ms=since, at_ms=now, before=change.before, after=change.after, **change.key._asdict()
    )
    if step is not None and is_same_value(change.key, step.after, change.after):
        row.plan, row.by_whom = step.plan, step.by_whom or step.plan.applied_by
    return row
