"""Assigns sequential IDs to a broker's queues, exchanges, vhosts and nodes, and maps the IDs to names.

In the code and the database, such an ID is called `slot`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import batched
from typing import NamedTuple

from django.db import transaction
from django.db.models import F, Q

from brokers.registry.models import Broker, BrokerObject, ObjectRevision

# Rows per transaction. 500 rows hold SQLite's write lock for about 30 ms (measured).
BATCH = 500
# The value of `KnownObject.detail` until the object's definition has been read.
UNDEFINED = b"{}"
# The maximum characters in a vhost or name (the column size), and the maximum bytes in both (a PostgreSQL index limit).
_CHARACTERS, _BYTES = 1020, 2500


class ObjectName(NamedTuple):
    """An object's name, unique within its broker and kind. `vhost` is empty for vhosts and nodes."""

    vhost: str
    name: str


def is_storable_name(name: ObjectName) -> bool:
    """AMQP names have at most 255 bytes, but the management API can create vhosts with names of any length."""
    within = max(len(name.vhost), len(name.name)) <= _CHARACTERS
    return within and len(name.vhost.encode()) + len(name.name.encode()) <= _BYTES


@dataclass(frozen=True, slots=True)
class KnownObject:
    """A queue, exchange, vhost or node in the object index. `slot` is its ID, and `detail` is its settings as JSON."""

    slot: int
    vhost: str
    name: str
    detail: bytes
    first_seen_ms: int
    gone_ms: int | None


# How long a deleted object stays in memory, so that readers can notice its deletion.
_GONE_MS = 120_000


@dataclass(slots=True)
class ObjectIndex:
    """An in-memory index of a broker's queues, exchanges, vhosts and nodes, by ID and by name.

    Call `refresh` to load changes from the database. Objects that were deleted before the first refresh are left out,
    unless a starting `revision` is given. Objects that are deleted later stay until `evict_objects` removes them.
    """

    broker_id: int
    revision: int = 0
    by_slot: dict[str, dict[int, KnownObject]] = field(default_factory=dict)
    by_name: dict[str, dict[ObjectName, int]] = field(default_factory=dict)
    gone: dict[str, set[int]] = field(default_factory=dict)
    _details: dict[str, frozenset[bytes]] = field(default_factory=dict, init=False, repr=False, compare=False)

    def refresh(self) -> bool:
        """Load the objects that changed since the last call, and return whether there were any."""
        rows = BrokerObject.objects.filter(broker_id=self.broker_id)
        highest = self.revision
        if self.revision:
            rows = rows.filter(revision__gt=self.revision)
        else:
            # On the first load, skip deleted objects. Read the revision first, so that concurrent changes are loaded
            # next time.
            newest = ObjectRevision.objects.filter(broker_id=self.broker_id).values_list("value", flat=True)
            highest = newest.first() or 0
            rows = rows.filter(gone_ms=None)
        changed = False
        columns = rows.values_list("kind", "slot", "vhost", "name", "detail", "first_seen_ms", "gone_ms", "revision")
        # Most objects have the same vhost, settings and time as many others. Sharing these halves the index's memory.
        share = cache(lambda value: value)
        for kind, slot, vhost, name, detail, first_seen_ms, gone_ms, revision in columns.iterator(chunk_size=BATCH):
            entry = KnownObject(slot, share(vhost), name, share(bytes(detail)), share(first_seen_ms), gone_ms)
            self.by_slot.setdefault(kind, {})[slot] = entry
            self.by_name.setdefault(kind, {})[ObjectName(entry.vhost, name)] = slot
            gone = self.gone.setdefault(kind, set())
            if gone_ms is None:
                gone.discard(slot)
            else:
                gone.add(slot)
            highest = max(highest, revision)
            changed = True
        self.revision = highest
        if changed:
            self._details = {}
        return changed

    def get_distinct_details(self, kind: str) -> frozenset[bytes]:
        """Return the encoded details of one kind of object, which can include those of deleted objects."""
        details = self._details
        if kind not in details:
            details[kind] = frozenset(one.detail for one in self.by_slot.get(kind, {}).values())
        return details[kind]

    def count(self, kind: str) -> int:
        """Return the number of objects of a kind, excluding deleted ones."""
        return len(self.by_slot.get(kind, {})) - len(self.gone.get(kind, ()))

    def list_evictable_object_ids(self, kind: str, now_ms: int) -> list[int]:
        """Return the sorted IDs of the objects that were deleted long enough ago to be removed from memory."""
        objects = self.by_slot.get(kind, {})
        return sorted(slot for slot in self.gone.get(kind, ()) if (objects[slot].gone_ms or 0) < now_ms - _GONE_MS)

    def evict_objects(self, kind: str, slots: Iterable[int]) -> None:
        """Remove deleted objects from the index. They are loaded again if they reappear on the broker."""
        objects, names, dropped = self.by_slot.get(kind, {}), self.by_name.get(kind, {}), set(slots)
        if dropped:
            self.gone[kind] = self.gone[kind] - dropped  # build a new set, since a shrinking set keeps its memory
        for slot in dropped:
            entry = objects.pop(slot)
            if names.get(ObjectName(entry.vhost, entry.name)) == slot:
                del names[ObjectName(entry.vhost, entry.name)]

    def copy(self) -> ObjectIndex:
        """Return an independent copy. This is safe while another thread refreshes the original."""
        revision = self.revision
        by_slot, by_name = dict(self.by_slot), dict(self.by_name)
        # Anything newer than the captured revision is loaded again by the next refresh.
        return ObjectIndex(
            self.broker_id,
            revision,
            {kind: dict(objects) for kind, objects in by_slot.items()},
            {kind: dict(slots) for kind, slots in by_name.items()},
            {kind: set(slots) for kind, slots in dict(self.gone).items()},
        )

    def get_object_id(self, kind: str, vhost: str, name: str) -> int | None:
        return self.by_name.get(kind, {}).get(ObjectName(vhost, name))

    def get_object(self, kind: str, slot: int) -> KnownObject | None:
        return self.by_slot.get(kind, {}).get(slot)


def iter_objects(broker_id: int, kind: str, condition: Q) -> Iterator[KnownObject]:
    """Yield the stored objects that match a condition, in no particular order."""
    rows = BrokerObject.objects.filter(condition, broker_id=broker_id, kind=kind)
    columns = rows.values_list("slot", "vhost", "name", "detail", "first_seen_ms", "gone_ms")
    share = cache(lambda value: value)
    for slot, vhost, name, detail, first_seen_ms, gone_ms in columns.iterator():
        yield KnownObject(slot, share(vhost), name, share(bytes(detail)), first_seen_ms, gone_ms)


def build_deleted_filter(start_ms: int, end_ms: int) -> Q:
    """Match the deleted objects that existed at some time in a period."""
    return Q(gone_ms__gte=start_ms, first_seen_ms__lte=end_ms)


def assign_object_ids(broker: Broker, kind: str, names: Iterable[ObjectName], now_ms: int) -> None:
    """Assign a sequential ID to each object that has never had one. Batches keep SQLite's write lock short."""
    for batch in batched(dict.fromkeys(names), BATCH, strict=False):
        _assign_object_ids_in_batch(broker, kind, batch, now_ms)


@transaction.atomic
def _assign_object_ids_in_batch(broker: Broker, kind: str, names: Sequence[ObjectName], now_ms: int) -> None:
    state = _lock_revision_row(broker)
    by_vhost: dict[str, list[str]] = {}
    for name in names:
        by_vhost.setdefault(name.vhost, []).append(name.name)
    existing: set[tuple[str, str]] = set()
    gone: list[int] = []
    for vhost, vhost_names in by_vhost.items():  # one indexed query per vhost, however large the table is
        rows = BrokerObject.objects.filter(broker=broker, kind=kind, vhost=vhost, name__in=vhost_names)
        for row_id, row_name, gone_ms in rows.values_list("id", "name", "gone_ms"):
            existing.add((vhost, row_name))
            gone += [] if gone_ms is None else [row_id]
    fresh = [name for name in names if tuple(name) not in existing]
    if not fresh and not gone:
        return
    first = int(state.next_slots.get(kind, 0))
    revision = _increment_revision(state)
    # Bump the revision of deleted objects, because directories may have evicted them.
    BrokerObject.objects.filter(id__in=gone).update(revision=revision)
    BrokerObject.objects.bulk_create(
        [
            BrokerObject(
                broker=broker,
                kind=kind,
                slot=first + offset,
                vhost=name.vhost,
                name=name.name,
                revision=revision,
                first_seen_ms=now_ms,
            )
            for offset, name in enumerate(fresh)
        ],
        batch_size=BATCH,
    )
    state.next_slots = {**state.next_slots, kind: first + len(fresh)}
    state.save(update_fields=["value", "next_slots"])


@transaction.atomic
def save_object_details_and_deletions(
    broker: Broker, kind: str, details: Mapping[int, bytes], gone: Mapping[int, int | None]
) -> int:
    """Save the details and deletion times of broker objects, and return the number of rows changed.

    - `details` maps object IDs to their JSON details.
    - `gone` maps object IDs to their deletion times in Unix milliseconds. None marks an object that was recreated.

    Pass at most `BATCH` objects, because this runs in one transaction.
    """
    # Usually nothing has changed, so check before taking the lock.
    if not _find_changed_rows(broker, kind, details, gone):
        return 0
    state = _lock_revision_row(broker)
    # Check again, because the previous lock holder may have written the same rows.
    changed = _find_changed_rows(broker, kind, details, gone)
    if not changed:
        return 0
    revision = _increment_revision(state)
    for row in changed:
        row.revision = revision
    # An upsert by ID takes one statement for 500 rows, whereas bulk_update would build a CASE for each row.
    BrokerObject.objects.bulk_create(
        changed,
        update_conflicts=True,
        unique_fields=["id"],
        update_fields=["detail", "gone_ms", "was_gone_ms", "revision"],
        batch_size=BATCH,
    )
    state.save(update_fields=["value"])
    return len(changed)


def _find_changed_rows(
    broker: Broker, kind: str, details: Mapping[int, bytes], gone: Mapping[int, int | None]
) -> list[BrokerObject]:
    """Return the rows that `details` or `gone` would change, with the new values set but not saved."""
    changed: list[BrokerObject] = []
    for row in _iter_object_rows(broker, kind, sorted(set(details) | set(gone))):
        detail = details.get(row.slot, bytes(row.detail))
        gone_ms = gone.get(row.slot, row.gone_ms)
        if detail != bytes(row.detail) or gone_ms != row.gone_ms:
            row.was_gone_ms = row.gone_ms or row.was_gone_ms
            row.detail, row.gone_ms = detail, gone_ms
            changed.append(row)
    return changed


def _iter_object_rows(broker: Broker, kind: str, slots: Sequence[int]) -> Iterator[BrokerObject]:
    for batch in batched(slots, BATCH, strict=False):
        yield from BrokerObject.objects.filter(broker=broker, kind=kind, slot__in=batch)


def _lock_revision_row(broker: Broker) -> ObjectRevision:
    ObjectRevision.objects.get_or_create(broker=broker)
    # This row serves as the lock for slot assignment, and is held until the transaction ends.
    ObjectRevision.objects.filter(broker=broker).update(value=F("value"))
    return ObjectRevision.objects.select_for_update().get(broker=broker)


def _increment_revision(state: ObjectRevision) -> int:
    state.value += 1
    return int(state.value)
