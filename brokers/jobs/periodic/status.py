"""Stores and reads the results and leases of periodic tasks."""

import logging
import math
from collections.abc import Mapping
from typing import NamedTuple

from django.db import Error
from django.db.models import F, Q, QuerySet
from django.db.models.functions import Coalesce

from brokers.core import by_broker, clock, leases
from brokers.core.by_broker import BrokerCache
from brokers.jobs.periodic.models import FAILURE_EXPIRES_MS, TaskStatus
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# The watchdog renews a lease every few seconds, so a killed process blocks its task only this long.
LEASE_MS = 30_000
# Some tasks run twice a second, so not every success is stored.
_STORE_SUCCESS_S = 30.0
_KEEP_MS = 30 * clock.DAY_MS
# When this process last stored a success, by name.
_stored_at: BrokerCache[dict[str, float]] = BrokerCache(lambda _: {})


class Key(NamedTuple):
    name: str
    broker_id: int


def list_task_statuses(now_ms: int) -> list[TaskStatus]:
    """Return the statuses of the tasks and parts that ran in the last 30 days."""
    return list(TaskStatus.objects.filter(_build_current_filter(now_ms)).order_by("name", "broker_id"))


def store_results(errors: Mapping[Key, str], task: str = "") -> None:
    """Store the error of each key, or a success for an empty error. Only `task` gets a new row for a success."""
    try:
        _store_successes([key for key, error in errors.items() if not error], task)
        for key, error in errors.items():
            if error:
                _store_failure(key, error)
    except Error as error:
        logger.warning("Could not store the status of background tasks: %s", error)


def acquire_task_lease(key: Key) -> leases.Lease | None:
    lease = leases.acquire_lease(_select(key), LEASE_MS)
    if lease is None and TaskStatus.objects.get_or_create(**key._asdict())[1]:
        return leases.acquire_lease(_select(key), LEASE_MS)
    return lease


def has_succeeded_within(name: str, span_ms: float, now_ms: int) -> bool:
    """Return whether a task succeeded recently, and hasn't failed since then on any broker."""
    rows = TaskStatus.objects.filter(name=name)
    span = (now_ms - span_ms, now_ms + span_ms)
    if rows.filter(failures__gt=0, failed_ms__range=span).exists():
        return False
    return rows.filter(broker_id=0, succeeded_ms__range=span).exists()


def has_failed(name: str, broker_id: int = 0) -> bool:
    """Return whether the last run of a task or part failed."""
    return _select(Key(name, broker_id)).filter(failures__gt=0).exists()


def list_broker_ids(_now_ms: int) -> list[int]:
    return list(Broker.objects.order_by("pk").values_list("pk", flat=True))


def delete_unused_state() -> None:
    """Delete outdated statuses, and this process's caches of removed brokers."""
    now_ms = clock.now_ms()
    by_broker.evict_removed_brokers({0, *list_broker_ids(now_ms)})
    unused = TaskStatus.objects.exclude(_build_current_filter(now_ms))
    unused.filter(leases.build_available_lease_filter(now_ms, LEASE_MS)).delete()


def _build_current_filter(now_ms: int) -> Q:
    exists = Q(broker_id=0) | Q(broker_id__in=Broker.objects.values("pk"))
    return exists & (Q(succeeded_ms__gt=now_ms - _KEEP_MS) | Q(failed_ms__gt=now_ms - _KEEP_MS))


def _select(key: Key) -> QuerySet[TaskStatus]:
    return TaskStatus.objects.filter(name=key.name, broker_id=key.broker_id)


def _store_successes(keys: list[Key], task: str) -> None:
    now = clock.monotonic()
    due = {key for key in keys if now - _stored_at[key.broker_id].get(key.name, -math.inf) >= _STORE_SUCCESS_S}
    if not due:
        return
    rows = TaskStatus.objects.filter(name__in={key.name for key in due}, broker_id__in={key.broker_id for key in due})
    ids = {Key(name, broker_id): pk for pk, name, broker_id in rows.values_list("pk", "name", "broker_id")}
    existing = TaskStatus.objects.filter(pk__in=[ids[key] for key in due if key in ids])
    existing.update(succeeded_ms=clock.now_ms(), failing_since_ms=None, failures=0)
    for key in due:
        if key.name == task and key not in ids:
            TaskStatus.objects.get_or_create(**key._asdict(), defaults={"succeeded_ms": clock.now_ms()})
        _stored_at[key.broker_id][key.name] = now


def _store_failure(key: Key, error: str) -> None:
    _stored_at[key.broker_id].pop(key.name, None)
    now_ms = clock.now_ms()
    TaskStatus.objects.get_or_create(**key._asdict(), defaults={"failed_ms": now_ms})
    _select(key).filter(failed_ms__lt=now_ms - FAILURE_EXPIRES_MS).update(failing_since_ms=None, failures=0)
    _select(key).update(
        failed_ms=now_ms,
        error=error,
        failing_since_ms=Coalesce("failing_since_ms", now_ms),
        failures=F("failures") + 1,
    )
