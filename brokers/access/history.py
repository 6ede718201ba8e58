"""What changed of a broker's users, vhosts, permissions and limits, by whom, and between any two moments."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
import zstandard
from django.db import transaction
from django.db.models import Q

from brokers import leases
from brokers.access.models import AccessChange, AccessSeen, Plan, PlanStep, StepOutcome
from brokers.access.records import Change, Key, RecordKind, Records, Value, changes, same
from brokers.registry.models import Broker


def record(
    broker: Broker, records: Records, *, plan: Plan | None = None, passwords: Iterable[Key] = (), began_ms: int = 0
) -> int:
    """Keep what a broker has now, and write down what changed since the last reading; return how many records did.

    `plan` was just applied, and gave `passwords` to users. `began_ms` is when the reading began: where another one
    ended after that, this one is older, and nothing is written.
    """
    now = leases.now_ms()
    with transaction.atomic():
        AccessSeen.objects.get_or_create(broker=broker)
        last = AccessSeen.objects.select_for_update().get(broker=broker)
        if began_ms and last.at_ms is not None and last.at_ms > began_ms:
            return 0
        rows: dict[Key, AccessChange] = {}
        packed = pack(records)
        since = now if last.at_ms is None else last.at_ms
        if last.at_ms is not None and packed != bytes(last.records):
            changed = changes(unpack(bytes(last.records)), records)
            steps = _steps_since(broker, since) if changed else {}
            rows = {change.key: _row(broker, change, since, now, steps.get(change.key)) for change in changed}
        for key in passwords:
            row = rows.get(key) or _row(broker, Change(key, records.get(key), records.get(key)), since, now, None)
            row.password, row.plan, row.by_whom = True, plan, plan.applied_by if plan else ""
            rows[key] = row
        AccessChange.objects.bulk_create(rows.values(), batch_size=500)
        last.first_ms = last.first_ms or now
        last.at_ms, last.records, last.problem = now, packed, ""
        last.save()
    return len(rows)


def note_password(plan: Plan, key: Key, value: Value | None) -> None:
    """Write down that a plan has just given a user another password."""
    now = leases.now_ms()
    row = _row(plan.broker, Change(key, value, value), now, now, None)
    row.password, row.plan, row.by_whom = True, plan, plan.applied_by
    row.save()


def difference(broker: Broker, from_ms: int, to_ms: int) -> list[Change]:
    """Return what differed at `to_ms` from `from_ms`: what was changed and changed back is left out."""
    rows = AccessChange.objects.filter(broker=broker, at_ms__gt=from_ms, at_ms__lte=to_ms).order_by("at_ms", "id")
    first: dict[Key, Value | None] = {}
    last: dict[Key, Value | None] = {}
    for row in rows.iterator():
        key = key_of(row)
        first.setdefault(key, row.before)
        last[key] = row.after
    return [Change(key, first[key], last[key]) for key in sorted(last) if not same(key, first[key], last[key])]


def key_of(row: AccessChange | PlanStep) -> Key:
    """Return what a row is about."""
    return Key(RecordKind(row.kind), row.user, row.vhost, row.exchange)


def pack(records: Mapping[Key, Value]) -> bytes:
    """Return records as bytes; the same records give the same bytes."""
    listed = [(key, {} if key.kind is RecordKind.VHOST else records[key]) for key in sorted(records)]
    return zstandard.compress(msgspec.json.encode(listed, order="deterministic"))


def unpack(packed: bytes) -> Records:
    """Return packed records."""
    listed = msgspec.json.decode(zstandard.decompress(packed), type=list[tuple[Key, dict[str, Any]]])
    return dict(listed)


def _steps_since(broker: Broker, since_ms: int) -> dict[Key, PlanStep]:
    """Return the steps that were made since a moment or are being made now, the last of each record."""
    at_work = Q(at_ms__gte=since_ms) | Q(plan__claimed_until_ms__gt=leases.now_ms())
    rows = PlanStep.objects.filter(at_work, plan__broker=broker).exclude(outcome=StepOutcome.FAILED)
    return {key_of(row): row for row in rows.select_related("plan").order_by("plan_id").iterator()}


def _row(broker: Broker, change: Change, since: int, now: int, step: PlanStep | None) -> AccessChange:
    row = AccessChange(
        broker=broker, since_ms=since, at_ms=now, before=change.before, after=change.after, **change.key._asdict()
    )
    if step is not None and same(change.key, step.after, change.after):
        row.plan, row.by_whom = step.plan, step.by_whom or step.plan.applied_by
    return row
