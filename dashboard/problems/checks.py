"""Schedules the periodic checks that query a broker, and stores the problems that they find."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable
from dataclasses import dataclass, field

from django.db import transaction

from brokers import clock
from brokers.problems.faults import ProblemIdentity
from brokers.problems.models import CHECKED_SOURCES, Check, Occurrence, Source
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.slots import BATCH
from dashboard.accounts.models import AuditEntry
from dashboard.problems.tracking import update_problem_records
from dashboard.queries.problems.problem import RANKS

# A check runs this often, unless it would then take more than 1% of the time.
EVERY_MS, _REST_FACTOR = 300_000, 100
# After a change through Warren, a check runs early, but for no more than 5% of the time.
_EARLY_MS, _EARLY_REST_FACTOR = 10_000, 20
# If a check doesn't finish, for example because its process died, it runs again after this time.
_LEASE_MS = 1_800_000
MOST_STORED = 2_000
# These actions don't change a broker.
_HARMLESS = r"^(alert|problem|rule|team|note|annotation|message|letter)s?\."


@dataclass(slots=True)
class CheckResult:
    """The result of a periodic broker check.

    - `found`: the problems that were detected.
    - `unread_vhosts`: the vhosts that could not be checked.
    - `error`: the reason those vhosts could not be checked.
    - `every_ms`: how long to wait before running the check again.
    """

    found: list[Occurrence] = field(default_factory=list)
    unread_vhosts: set[str] = field(default_factory=set)
    error: str = ""
    every_ms: int = EVERY_MS


def list_due_checks(now_ms: int) -> list[Check]:
    """Return the checks that are due, most overdue first. Brokers that aren't responding are skipped."""
    responding = Broker.objects.filter(paused=False, poll_state__failures=0, poll_state__last_ok_ms__gt=0)
    ids = set(responding.values_list("pk", flat=True))
    rows = Check.objects.filter(broker_id__in=ids, source__in=CHECKED_SOURCES).select_related("broker")
    checks = list(rows.order_by("due_ms"))
    if len(checks) < len(ids) * len(CHECKED_SOURCES):
        wanted = [Check(broker_id=broker_id, source=source) for broker_id in ids for source in CHECKED_SOURCES]
        Check.objects.bulk_create(wanted, ignore_conflicts=True)
        checks = list(rows.order_by("due_ms"))
    changes_ms = _get_last_change_time_by_broker()
    return [check for check in checks if _is_check_due(check, changes_ms.get(check.broker_id, 0), now_ms)]


def _get_last_change_time_by_broker() -> dict[int | None, float]:
    """Return when each broker was last changed, in Unix milliseconds. Only recent audit log entries are searched."""
    entries = AuditEntry.objects.filter(outcome="done").exclude(broker=None).exclude(action__regex=_HARMLESS)
    newest_id = AuditEntry.objects.order_by("-id").values_list("id", flat=True).first() or 0
    changes: dict[int | None, dt.datetime] = {}
    for broker_id, at in entries.filter(id__gt=newest_id - 200).values_list("broker_id", "finished_at"):
        if at is not None:
            changes[broker_id] = max(at, changes.get(broker_id, at))
    return {broker_id: at.timestamp() * 1000 for broker_id, at in changes.items()}


def _is_check_due(check: Check, changed_ms: float, now_ms: int) -> bool:
    # A start in the future means that the clock was set back.
    if check.due_ms <= now_ms or check.began_ms > now_ms + EVERY_MS:
        return True
    if check.took_ms is None or changed_ms < check.began_ms:
        return False
    return now_ms - check.began_ms >= max(_EARLY_MS, check.took_ms * _EARLY_REST_FACTOR)


def run_check(check: Check, read: Callable[[Broker, int], CheckResult], now_ms: int) -> None:
    """Run a check and store its result. Do nothing if another process has already started the same check."""
    row = Check.objects.filter(pk=check.pk)
    if not row.filter(began_ms=check.began_ms).update(began_ms=now_ms, due_ms=now_ms + _LEASE_MS, took_ms=None):
        return
    began = clock.monotonic()
    outcome: dict[str, object]
    every_ms = EVERY_MS
    try:
        result = read(check.broker, now_ms)
    except BrokerError as error:
        outcome = {"error": f"{error.sentence} {error.remedy}".strip()}
    except DecryptionError as error:
        outcome = {"error": str(error)}
    else:
        result.found.sort(key=lambda occurrence: RANKS[occurrence.severity])
        _store_result(check, result, now_ms)
        every_ms = result.every_ms
        outcome = {"error": result.error, "checked_ms": now_ms, "omitted": max(0, len(result.found) - MOST_STORED)}
    took_ms = round((clock.monotonic() - began) * 1000)
    row.update(took_ms=took_ms, due_ms=now_ms + max(every_ms, took_ms * _REST_FACTOR), **outcome)


@transaction.atomic
def _store_result(check: Check, result: CheckResult, now_ms: int) -> None:
    found: dict[ProblemIdentity, Occurrence] = {
        occurrence.problem_identity: occurrence for occurrence in result.found[:MOST_STORED]
    }
    over_limit = {occurrence.problem_identity for occurrence in result.found[MOST_STORED:]}
    ended = []
    for stored in Occurrence.objects.filter(broker=check.broker, source=Source(check.source), ended_ms=None):
        current = found.pop(stored.problem_identity, None)
        if current is None:
            if stored.vhost not in result.unread_vhosts and stored.problem_identity not in over_limit:
                ended.append(stored.pk)
            continue
        values = {name: getattr(current, name) for name in ("severity", "title", "detail", "links")}
        if any(getattr(stored, name) != value for name, value in values.items()):
            update_problem_records([stored.pk], **values)
    update_problem_records(ended, ended_ms=now_ms)
    for occurrence in found.values():
        occurrence.started_ms, occurrence.started_before = now_ms, check.checked_ms is None
    Occurrence.objects.bulk_create(found.values(), ignore_conflicts=True, batch_size=BATCH)
