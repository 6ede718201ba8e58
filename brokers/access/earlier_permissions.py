"""Rebuilds the permissions that were in effect since a client connected, from the permission history."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from brokers.access.history import get_record_key, unpack_records
from brokers.access.models import AccessChange, AccessSeen
from brokers.access.records import Change, Key, RecordKind, Records, Value, build_records, diff_records
from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.model import AccessIndex, PermissionRow, TopicRow
from brokers.rabbitmq.permissions.question import Question
from brokers.registry.models import Broker

_KINDS: Final = (RecordKind.PERMISSIONS, RecordKind.TOPIC_PERMISSIONS)

# A user and a vhost.
Place = tuple[str, str]


@dataclass(frozen=True, slots=True)
class EarlierPermissions:
    """`versions` has a user's current permissions in a vhost, then each earlier version. It omits unchanged users."""

    versions: Mapping[Place, Sequence[AccessIndex]] = field(default_factory=dict)
    # The users that connected before the history starts.
    unrecorded: frozenset[Place] = frozenset()

    def was_revoked(self, question: Question) -> bool:
        """Return whether the user lost the permission for an operation after it connected."""
        if question.operation == "queue.bind" and not question.queue:
            # Binding any queue requires read on the exchange's name, as purging does on a queue's.
            question = Question(question.user, question.vhost, "queue.purge", question.exchange)
        allowed = [
            decide_access(access if question.routing_key else replace(access, topics={}), question).allowed is not False
            for access in self.versions.get((question.user, question.vhost), ())
        ]
        return any(allowed) and not allowed[0]


def load_earlier_permissions(
    broker: Broker, access: AccessIndex, connected_ms: Mapping[Place, int]
) -> EarlierPermissions:
    """`connected_ms` is when each user's oldest connection to a vhost opened."""
    if not connected_ms:
        return EarlierPermissions()
    seen = AccessSeen.objects.filter(broker=broker).values_list("first_ms", "records").first()
    if seen is None or seen[0] is None:
        return EarlierPermissions(unrecorded=frozenset(connected_ms))
    recorded = {
        key: value
        for key, value in unpack_records(bytes(seen[1])).items()
        if key.kind in _KINDS and (key.user, key.vhost) in connected_ms
    }
    current = {place: _build_place_records(access, place) for place in connected_ms}
    # The history lags behind a change by up to a minute.
    changes = diff_records(recorded, {key: value for own in current.values() for key, value in own.items()})
    rows = AccessChange.objects.filter(broker=broker, kind__in=_KINDS, at_ms__gte=min(connected_ms.values()))
    changes += (
        Change(get_record_key(row), row.before, row.after)
        for row in rows.order_by("-at_ms", "-pk").iterator()
        if (row.user, row.vhost) in connected_ms and row.at_ms >= connected_ms[row.user, row.vhost]
    )
    undone: dict[Place, list[Change]] = defaultdict(list)
    for change in changes:
        # A first topic permission restricts a user, but a first permission in a vhost doesn't.
        if change.before or change.key.kind is RecordKind.TOPIC_PERMISSIONS:
            undone[change.key.user, change.key.vhost].append(change)
    return EarlierPermissions(
        {place: _list_versions(access, place, current[place], steps) for place, steps in undone.items()},
        frozenset(place for place, at_ms in connected_ms.items() if at_ms < seen[0]),
    )


def _build_place_records(access: AccessIndex, place: Place) -> Records:
    return build_records((), (), filter(None, [access.rows.get(place)]), access.topics.get(place, ()), ())


def _list_versions(access: AccessIndex, place: Place, current: Records, steps: Sequence[Change]) -> list[AccessIndex]:
    records: dict[Key, Value | None] = dict(current)
    versions = [_build_index(access, place, records)]
    for key, before, _ in steps:
        records[key] = before
        versions.append(_build_index(access, place, records))
    return versions


def _build_index(access: AccessIndex, place: Place, records: Mapping[Key, Value | None]) -> AccessIndex:
    fields = {key: {**key._asdict(), **value} for key, value in records.items() if value}
    row = fields.pop(Key(RecordKind.PERMISSIONS, *place), None)
    return replace(
        access,
        rows={place: msgspec.convert(row, PermissionRow)} if row else {},
        topics={place: msgspec.convert(list(fields.values()), tuple[TopicRow, ...])},
    )
