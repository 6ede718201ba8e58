"""Finds the open connections that keep the access which a plan removes."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final

import msgspec

from brokers.access.live_reading import iter_consumed_queues
from brokers.access.plans.drafts import ConnectionsAtRisk
from brokers.access.plans.effects import AccessEffect, Objects, compute_access_changes_per_user
from brokers.access.plans.in_use import is_permission_revoked
from brokers.access.plans.steps import PlannedChange, may_narrow
from brokers.access.records import RecordKind
from brokers.rabbitmq.errors import ResponseError
from brokers.rabbitmq.management.channels import ConnectionInfo
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.permissions.expression import Engine
from brokers.rabbitmq.permissions.model import AccessIndex, Definitions, build_access_index
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

_NAMED: Final = 5
# A preview makes one request for each user, up to this many.
_USERS_READ_SINGLY: Final = 20
_DELETED_USER: Final = "RabbitMQ closes these connections when the user is deleted."
_DELETED_VHOST: Final = "RabbitMQ closes these connections when the vhost is deleted."
_CLEARED: Final = "Warren closes these connections, because they lose the vhost. They can't reconnect."
_CONSUMING: Final = "Warren closes these connections, because they consume from a queue that they may no longer read."
_NARROWED: Final = "Until these connections close, they can keep using the permissions that they lose."
_KEYS: Final = "Until these connections close, they can keep using their routing keys. Existing bindings stay."
_PASSWORD: Final = "These connections stay open, but can't reconnect with the old password."  # noqa: S105


class AffectedConnection(msgspec.Struct, frozen=True):
    """An open connection that a change affects. `label` includes the name that the client provided."""

    name: str
    user: str
    vhost: str
    label: str
    why: str = ""
    # Its user loses a read permission, and RabbitMQ may not have listed its consumer yet.
    may_consume: bool = False

    @property
    def is_revoked(self) -> bool:
        """Whether the change always closes it."""
        return self.why in {_CLEARED, _CONSUMING}

    @property
    def is_closed_by_broker(self) -> bool:
        return self.why in {_DELETED_USER, _DELETED_VHOST}


def list_revoking_steps(steps: Iterable[PlannedChange]) -> list[PlannedChange]:
    """Return the steps that may take access away from an open connection."""
    return [step for step in steps if _may_revoke(step)]


def fetch_affected_connections(
    broker: Broker, steps: Iterable[PlannedChange], *, exact: bool = False, assumes_worst: bool = False
) -> list[AffectedConnection]:
    """Return the open connections that the steps affect. Raises BrokerError.

    A channel caches the permissions that it has used, and RabbitMQ doesn't report which those are. So every connection
    of a user is affected in a vhost where the user loses anything. See `fetch_connections` for `exact`. With
    `assumes_worst`, a consumer whose connection RabbitMQ doesn't name may belong to any of them.
    """
    if not (steps := list_revoking_steps(steps)):
        return []
    api = get_api_as_management_user(broker)
    users = {step.key.user for step in steps if step.key.user and not step.follows}
    connections = fetch_connections(api, users, exact=exact)
    connected = {(one.user, one.vhost) for one in connections}
    edited = [
        step
        for step in steps
        if step.key.kind is RecordKind.PERMISSIONS
        and step.change.after is not None
        and (step.key.user, step.key.vhost) in connected
    ]
    if not edited:
        return find_affected_connections(connections, steps, ())
    overview = api.fetch_overview()
    access = build_access_index(Definitions(), overview.rabbitmq_version or "", overview.erlang_version or "")
    effects = _fetch_effects(api, access, edited)
    narrowed = {(one.user, one.vhost) for one in effects if one.losses or one.undecided}
    readers = {
        (one.user, one.vhost)
        for one in effects
        if one.undecided or any(loss.permission == "read" for loss in one.losses)
    }
    suspects = [one for one in connections if (one.user, one.vhost) in readers]
    consuming = _find_revoked_consumers(broker, api, access.engine, suspects, edited, assumes_worst=assumes_worst)
    return [
        msgspec.structs.replace(one, why=_CONSUMING)
        if one.name in consuming and not one.is_closed_by_broker
        else msgspec.structs.replace(one, may_consume=(one.user, one.vhost) in readers)
        for one in find_affected_connections(connections, steps, narrowed)
    ]


def fetch_connections(api: Management, users: Collection[str], *, exact: bool = False) -> list[ConnectionInfo]:
    """Return all connections in RabbitMQ's statistics, and the newer connections of `users`. Raises BrokerError.

    The statistics omit the connections of the last few seconds. Finding those takes a request for each user, which is
    skipped for a long list of users unless `exact` is true.
    """
    listed = {one.name: one for one in api.list_connection_summaries()}
    if exact or len(users) <= _USERS_READ_SINGLY:
        current = {one.name: listed.get(one.name, one) for user in users for one in api.list_user_connections(user)}
        listed = {name: one for name, one in listed.items() if one.user not in users} | current
    return [one for one in listed.values() if one.state != "closed"]


def find_affected_connections(
    connections: Iterable[ConnectionInfo], steps: Iterable[PlannedChange], narrowed: Collection[tuple[str, str]]
) -> list[AffectedConnection]:
    """Match connections to revoking steps. `narrowed` has the (user, vhost) pairs whose new patterns match less."""
    # An empty user or vhost stands for all of them.
    reasons: dict[tuple[str, str], set[str]] = defaultdict(set)
    for step in steps:
        place = step.key.user, step.key.vhost
        if _deletes_user_or_vhost(step):
            reasons[place].add(_DELETED_USER if step.key.user else _DELETED_VHOST)
        elif step.password:
            reasons[place].add(_PASSWORD)
        elif step.key.kind is RecordKind.TOPIC_PERMISSIONS:
            reasons[place].add(_KEYS)
        elif step.change.after is None or place in narrowed:
            reasons[place].add(_CLEARED if step.change.after is None else _NARROWED)
    affected = []
    for one in connections:
        user = one.user or ""
        own = reasons[user, ""] | reasons["", one.vhost] | reasons[user, one.vhost]
        if own:
            why = min(own, key=(_DELETED_USER, _DELETED_VHOST, _CLEARED, _NARROWED, _KEYS, _PASSWORD).index)
            affected.append(AffectedConnection(one.name, user, one.vhost, one.label, why))
    return affected


def group_connections(connections: Iterable[AffectedConnection]) -> tuple[ConnectionsAtRisk, ...]:
    labels: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    for one in connections:
        labels[one.user, one.vhost, one.why].append(one.label)
    return tuple(
        ConnectionsAtRisk(user, vhost, len(names), why, tuple(sorted(names)[:_NAMED]))
        for (user, vhost, why), names in sorted(labels.items())
    )


def _deletes_user_or_vhost(step: PlannedChange) -> bool:
    return step.key.kind in {RecordKind.USER, RecordKind.VHOST} and step.change.after is None


def _may_revoke(step: PlannedChange) -> bool:
    kind, before, after = step.key.kind, step.change.before, step.change.after
    if kind is RecordKind.TOPIC_PERMISSIONS:
        # Without topic permissions, every routing key is allowed.
        before, after = (value or {"write": ".*", "read": ".*"} for value in (before, after))
    elif kind is not RecordKind.PERMISSIONS:
        return before is not None and (step.password or _deletes_user_or_vhost(step))
    if before is None or after is None:
        return before is not None
    return may_narrow(before, after)


def _find_revoked_consumers(
    broker: Broker,
    api: Management,
    engine: Engine,
    suspects: Sequence[ConnectionInfo],
    steps: Iterable[PlannedChange],
    *,
    assumes_worst: bool,
) -> set[str]:
    """Return the names of the connections that consume from a queue that the steps don't let them read."""
    queues = defaultdict(set)
    try:
        for name, queue in iter_consumed_queues(broker, api, suspects, suspects):
            queues[name].add(queue)
    except ResponseError:
        # Without statistics, RabbitMQ lists no consumers.
        return {one.name for one in suspects}
    changes = {(step.key.user, step.key.vhost): step.change for step in steps}
    revoked = set()
    for one in suspects:
        _, before, after = changes[one.user or "", one.vhost]
        consumed = queues[one.name] | (queues[""] if assumes_worst else set())
        if any(is_permission_revoked(before or {}, after or {}, "read", queue, engine) for queue in consumed):
            revoked.add(one.name)
    return revoked


def _fetch_effects(api: Management, access: AccessIndex, steps: Sequence[PlannedChange]) -> list[AccessEffect]:
    """Return what the users gain and lose on the current objects, even on an exclusive queue."""
    objects: dict[str, Objects] = {
        vhost: [
            *(("queue", queue.name) for queue in api.list_queue_definitions(vhost)),
            *(("exchange", exchange.name) for exchange in api.list_exchanges(vhost) if exchange.name),
        ]
        for vhost in {step.key.vhost for step in steps}
    }
    return compute_access_changes_per_user(steps, access, objects)
