"""Aggregates records of user activity in memory and stores them, limiting the number of rows."""

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import batched
from typing import Final, NamedTuple

from django.db import transaction
from django.db.models import QuerySet

from brokers.access.usage import coverage
from brokers.access.usage.families import select_family_members
from brokers.access.usage.models import Observation, UsageState
from brokers.access.usage.operations import FAILURES, PERMISSION_OF, UsageOperation
from brokers.core.nul_characters import replace_nul_characters
from brokers.rabbitmq.libraries.generated_names import (
    build_family_regex,
    build_regex_for_generated_name,
    is_instance_name,
)

MAX_ROWS: Final = 200_000
# For one user in one vhost: enough to declare, bind and consume 10,000 queues.
MAX_USER_ROWS: Final = 40_000
MAX_USER_CLIENTS: Final = 50
# Anyone who reaches the broker can fail to sign in, so failures never displace other rows.
MAX_FAILURE_ROWS: Final = 5_000
_CHUNK: Final = 500


class ActivityKey(NamedTuple):
    """Identifies one row of user activity. An object with a generated name has a `pattern` instead of a `name`."""

    user: str
    vhost: str
    operation: str
    kind: str = ""
    name: str = ""
    pattern: str = ""
    client: str = ""
    detail: str = ""


@dataclass(slots=True)
class ActivityStats:
    name: str
    first_ms: int
    last_ms: int
    count: int
    host: str
    rate: float


class ActivityBatch:
    """Records of user activity that haven't been stored yet."""

    def __init__(self) -> None:
        self.rows: dict[ActivityKey, ActivityStats] = {}
        # By (vhost, name): what a queue's declaration or current settings show. This overrides the stored settings.
        self.is_temporary: dict[tuple[str, str], bool] = {}

    def add(self, key: ActivityKey, at_ms: int, *, count: int = 0, host: str = "", rate: float = 0) -> None:
        """Names that never repeat share one row. Other temporary queues may join their family on saving."""
        name = replace_nul_characters(key.name)
        pattern = build_regex_for_generated_name(name) if key.kind in {"queue", "exchange"} else ""
        if key.kind == "queue" and self.is_temporary.get((key.vhost, key.name)) and is_instance_name(name):
            pattern = build_family_regex(name)
        user, vhost = replace_nul_characters(key.user[:255]), replace_nul_characters(key.vhost[:255])
        detail = replace_nul_characters(key.detail)
        key = key._replace(user=user, vhost=vhost, name="" if pattern else name, pattern=pattern, detail=detail)
        self.merge(key, ActivityStats(name, at_ms, at_ms, count, replace_nul_characters(host), rate))

    def merge(self, key: ActivityKey, seen: ActivityStats) -> None:
        """Add statistics to the batch's row for `key`. Unlike `add`, this doesn't normalize names in the key."""
        if key in self.rows:
            _merge_activity_stats_into_row(self.rows[key], seen)
        else:
            self.rows[key] = replace(seen)


def compute_digest(parts: Iterable[str]) -> str:
    """Return a 32-character hash of the parts."""
    return hashlib.blake2b("\x00".join(parts).encode(errors="replace"), digest_size=16).hexdigest()


def save_batch(broker_id: int, batch: ActivityBatch) -> None:
    """Save a batch of user activity, in several short transactions so that polling isn't blocked."""
    created = 0
    for rows in batched(batch.rows.items(), _CHUNK, strict=False):
        with transaction.atomic():
            if UsageState.objects.select_for_update().only("pk").filter(pk=broker_id).first() is None:
                return  # The broker was removed.
            new = _update_existing_rows(broker_id, dict(rows))
            if new:
                new = _update_existing_rows(broker_id, _merge_rows_into_families(broker_id, new, batch.is_temporary))
            new = _update_existing_rows(broker_id, _merge_rows_over_per_user_limits(broker_id, new)) if new else {}
            Observation.objects.bulk_create(_build_observation(broker_id, key, seen) for key, seen in new.items())
            created += len(new)
    if created:
        _evict_old_rows(broker_id)


def _merge_activity_stats_into_row(row: ActivityStats | Observation, seen: ActivityStats) -> None:
    if seen.last_ms >= row.last_ms:
        row.name, row.last_ms, row.host, row.rate = seen.name, seen.last_ms, seen.host or row.host, seen.rate
    row.first_ms = min(row.first_ms, seen.first_ms)
    row.count += seen.count


def _update_existing_rows(broker_id: int, rows: dict[ActivityKey, ActivityStats]) -> dict[ActivityKey, ActivityStats]:
    """Update the rows that are already in the database, and return the rows that still need to be inserted."""
    keys = {compute_digest(key): key for key in rows}
    stored = list(Observation.objects.filter(broker_id=broker_id, digest__in=keys))
    for row in stored:
        _merge_activity_stats_into_row(row, rows[keys.pop(row.digest)])
    # An upsert is several times faster than bulk_update, which builds a CASE for each field.
    fields = ["name", "first_ms", "last_ms", "count", "host", "rate"]
    Observation.objects.bulk_create(stored, update_conflicts=True, update_fields=fields, unique_fields=["id"])
    return {key: rows[key] for key in keys.values()}


def _merge_rows_into_families(
    broker_id: int, new: dict[ActivityKey, ActivityStats], is_temporary: Mapping[tuple[str, str], bool]
) -> dict[ActivityKey, ActivityStats]:
    candidates: dict[tuple[str, str], dict[ActivityKey, str]] = defaultdict(dict)
    for key, seen in new.items():
        if (
            key.kind == "queue"
            and key.operation in PERMISSION_OF
            and (pattern := build_family_regex(seen.name)) != key.pattern
        ):
            candidates[key.user, key.vhost][key] = pattern
    family_keys = {}
    for (user, vhost), patterns in candidates.items():
        members = select_family_members(broker_id, user, vhost, (new[key].name for key in patterns), is_temporary)
        for key, pattern in patterns.items():
            if new[key].name in members:
                family_keys[key] = key._replace(name="", pattern=pattern)
    merged = ActivityBatch()
    for key, seen in new.items():
        merged.merge(family_keys.get(key, key), seen)
    return merged.rows


def _merge_rows_over_per_user_limits(
    broker_id: int, new: dict[ActivityKey, ActivityStats]
) -> dict[ActivityKey, ActivityStats]:
    """Return the new activity rows, combined as needed to stay within the storage limits per RabbitMQ user.

    Once a user reaches the limit on clients, further clients are stored without a name. Once a user reaches the limit
    on rows, further activity is combined into one row per permission.
    """
    by_user: dict[tuple[str, str], list[ActivityKey]] = defaultdict(list)
    limited = ActivityBatch()
    for key, seen in new.items():
        if key.operation in FAILURES:
            limited.merge(key, seen)
        else:
            by_user[key.user, key.vhost].append(key)
    for (user, vhost), keys in by_user.items():
        stored = Observation.objects.filter(broker_id=broker_id, user=user, vhost=vhost).exclude(operation__in=FAILURES)
        free = MAX_USER_ROWS - stored.count()
        clients = set(stored.values_list("client", "detail").distinct())
        for key in keys:
            final, seen = key, new[key]
            if len(clients) < MAX_USER_CLIENTS:
                clients.add((key.client, key.detail))
            elif (key.client, key.detail) not in clients:
                final = key._replace(client="", detail="")
            if free <= 0 and key.operation in PERMISSION_OF:
                final = ActivityKey(user, vhost, UsageOperation.OVERFLOW, name=PERMISSION_OF[key.operation])
                seen = replace(seen, name=final.name)
            free -= 1
            limited.merge(final, seen)
    return limited.rows


def _build_observation(broker_id: int, key: ActivityKey, seen: ActivityStats) -> Observation:
    values = {name: getattr(seen, name) for name in ActivityStats.__slots__}
    return Observation(broker_id=broker_id, digest=compute_digest(key), **(key._asdict() | values))


def _evict_old_rows(broker_id: int) -> None:
    """Delete a broker's oldest activity rows if it has too many, and record that their period has no data."""
    rows = Observation.objects.filter(broker_id=broker_id)
    _delete_oldest_observations(rows.filter(operation__in=FAILURES), MAX_FAILURE_ROWS)
    if (cutoff_ms := _delete_oldest_observations(rows.exclude(operation__in=FAILURES), MAX_ROWS)) is not None:
        coverage.delete_coverage_before(broker_id, cutoff_ms + 1)


def _delete_oldest_observations(rows: QuerySet[Observation], limit: int) -> int | None:
    excess = rows.count() - limit
    if excess <= 0:
        return None
    oldest = list(rows.order_by("last_ms").values_list("pk", "last_ms")[: excess + limit // 20])
    for some in batched(oldest, _CHUNK, strict=False):
        Observation.objects.filter(pk__in=[pk for pk, _ in some]).delete()
    return oldest[-1][1]
