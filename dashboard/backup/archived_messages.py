"""Archived messages exist only in Warren's database, so replacing the database never deletes one.

Messages that the incoming rows don't know are kept, with their broker if necessary. Incoming messages that the replaced
database doesn't have waiting any more can be marked as possibly sent.
"""

# ruff: noqa: SLF001 - `_meta` is Django's documented way to read models

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import QuerySet, TextField, Value
from django.db.models.functions import Concat, Trim

from brokers.collect.models import PollState
from brokers.messages.inbox_storage import RESTORED, waiting
from brokers.messages.models import InboxLetter, Place
from brokers.registry.models import Broker, ObjectRevision

_SET_ASIDE = "warren_kept_messages"
_BATCH = 500


class _Identity(NamedTuple):
    """Identifies an archived message in any database. Row IDs don't: a restore hands them out again."""

    broker_id: int | None
    vhost: str
    queue: str
    digest: bytes
    taken_ms: int


@dataclass(frozen=True, slots=True)
class KeptMessages:
    """`brokers` names those that the incoming rows don't have, and that stay (paused) for their messages."""

    count: int
    brokers: list[str]


def count_waiting(connection: BaseDatabaseWrapper) -> int:
    """Count the archived messages in a database, whose tables may be of an older version."""
    if InboxLetter._meta.db_table not in connection.introspection.table_names():
        return 0
    return waiting().using(connection.alias).count()


class ArchiveMerge:
    """Compares the archives of two databases (aliases). Use it in the transaction that replaces the rows of `target`.

    Call `set_aside` before the target is cleared, and the other methods after the rows are copied.
    """

    def __init__(self, source: str, target: str) -> None:
        self._target = target
        self._brokers = {broker.pk: broker for broker in Broker.objects.using(target)}
        self._incoming_ids = _match_brokers(list(self._brokers.values()), list(Broker.objects.using(source)))
        known = {identity for _, identity, _, _ in _rows(InboxLetter.objects.using(source))}
        self._kept: list[int] = []
        self._kept_brokers: set[int] = set()
        self._still_waiting: Counter[tuple[_Identity, str]] = Counter()
        for pk, identity, place, note in _rows(waiting().using(target)):
            incoming = identity._replace(broker_id=self._incoming_ids.get(identity.broker_id or 0))
            if incoming not in known:
                self._kept.append(pk)
                self._kept_brokers.add(identity.broker_id or 0)
            elif place == Place.HERE:
                self._still_waiting[incoming, note] += 1

    def set_aside(self) -> None:
        """Copy the messages that only the target has into a temporary table."""
        table = InboxLetter._meta.db_table
        with connections[self._target].cursor() as cursor:
            cursor.execute(f"CREATE TEMPORARY TABLE {_SET_ASIDE} AS SELECT * FROM {table} WHERE 1 = 0")  # noqa: S608
            for ids in _batches(self._kept):
                places = ", ".join(["%s"] * len(ids))
                cursor.execute(f"INSERT INTO {_SET_ASIDE} SELECT * FROM {table} WHERE id IN ({places})", ids)  # noqa: S608

    def mark_possibly_sent(self) -> int:
        """Mark the incoming messages unless the replaced database had them waiting, unchanged. Returns how many."""
        unconfirmed = []
        for pk, identity, _, note in _rows(waiting().using(self._target)):
            if self._still_waiting[identity, note]:
                self._still_waiting[identity, note] -= 1
            else:
                unconfirmed.append(pk)
        marked = Trim(Concat("note", Value(f" {RESTORED}"), output_field=TextField()))
        for ids in _batches(unconfirmed):
            rows = InboxLetter.objects.using(self._target).filter(pk__in=ids)
            rows.exclude(note__contains=RESTORED).update(note=marked)
        return len(unconfirmed)

    def bring_back(self) -> KeptMessages:
        """Add the messages that were set aside, in their order. Their jobs are gone."""
        added = {pk: self._add_broker(self._brokers[pk]) for pk in sorted(self._kept_brokers - set(self._incoming_ids))}
        broker_ids = {**self._incoming_ids, **{pk: broker.pk for pk, broker in added.items()}}
        connection = connections[self._target]
        columns = ", ".join(
            connection.ops.quote_name(str(field.column))
            for field in InboxLetter._meta.concrete_fields
            if field.name not in {"id", "broker", "job", "place"}
        )
        with connection.cursor() as cursor:
            # Nobody will learn what became of a message that was being sent.
            cursor.execute(f"UPDATE {_SET_ASIDE} SET note = %s WHERE place = %s", [RESTORED, Place.LEAVING.value])  # noqa: S608
            for pk in sorted(self._kept_brokers):
                cursor.execute(
                    f"INSERT INTO {InboxLetter._meta.db_table} (broker_id, place, {columns}) "  # noqa: S608
                    f"SELECT %s, %s, {columns} FROM {_SET_ASIDE} WHERE broker_id = %s ORDER BY id",
                    [broker_ids[pk], Place.HERE.value, pk],
                )
            cursor.execute(f"DROP TABLE {_SET_ASIDE}")
        return KeptMessages(len(self._kept), [broker.name for broker in added.values()])

    def _add_broker(self, old: Broker) -> Broker:
        brokers = Broker.objects.using(self._target)
        name, number = old.name, 1
        while brokers.filter(name=name).exists():
            number += 1
            name = f"{old.name[:70]} ({number})"
        values = {field.attname: getattr(old, field.attname) for field in Broker._meta.concrete_fields}
        # Not `create`: its signal would write the poll state into the default database.
        (broker,) = brokers.bulk_create([Broker(**values | {"id": None, "name": name, "paused": True})])
        # Django overwrites it, and the next restore recognizes the broker by it.
        brokers.filter(pk=broker.pk).update(created_at=old.created_at)
        ObjectRevision.objects.using(self._target).create(broker=broker)
        PollState.objects.using(self._target).create(broker=broker)
        return broker


def _match_brokers(current: Sequence[Broker], incoming: Sequence[Broker]) -> Mapping[int, int]:
    """Map current broker IDs to incoming ones: the same registration, or else the same name and URL."""
    by_creation = {broker.created_at: broker.pk for broker in incoming}
    by_name = {(broker.name, broker.management_url): broker.pk for broker in incoming}
    matches = {
        broker.pk: by_creation.get(broker.created_at) or by_name.get((broker.name, broker.management_url))
        for broker in current
    }
    return {pk: match for pk, match in matches.items() if match is not None}


def _rows(messages: QuerySet[InboxLetter]) -> Iterator[tuple[int, _Identity, str, str]]:
    """Yield each message's ID, identity, place and note, oldest first."""
    rows = messages.order_by("pk").values_list(
        "pk", "broker_id", "vhost", "queue", "digest", "taken_ms", "place", "note"
    )
    for pk, broker_id, vhost, queue, digest, taken_ms, place, note in rows.iterator():
        yield pk, _Identity(broker_id, vhost, queue, bytes(digest), taken_ms), place, note


def _batches(ids: list[int]) -> Iterator[list[int]]:
    return (ids[first : first + _BATCH] for first in range(0, len(ids), _BATCH))
