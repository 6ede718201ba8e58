"""Learns a broker's limits, and measures the usage of each."""

import contextlib
import math
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from brokers.access.history import unpack_records
from brokers.access.models import AccessSeen
from brokers.access.records import RecordKind
from brokers.access.usage.interpreter import INTERNAL_USERS
from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS
from brokers.detection.detectors.limits.inventory import Inventory, count_held
from brokers.detection.detectors.limits.refusals import find_ceiling
from brokers.detection.detectors.limits.state import LimitKey, Resource, Scope, State, Usage
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.connections.clients import is_near_channel_limit
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError, UnauthorizedError
from brokers.rabbitmq.management.cluster import LimitsInfo
from brokers.rabbitmq.management.urls import UNNAMEABLE

_SETTINGS: Final = {f"max-{one}": one for one in (Resource.CONNECTIONS, Resource.CHANNELS, Resource.QUEUES)}
_ACCESS_FRESH_MS: Final = 10 * MINUTE_MS
_MAX_USERS: Final = 60
_USERS_PER_REFRESH: Final = 20
_REFUSALS: Final = (ForbiddenError, NotFoundError, UnauthorizedError)


def refresh_limits(inventory: Inventory, state: State) -> None:
    before = state.configured
    were_vhosts_read = state.configured_ms > 0 and Scope.VHOST not in state.refused_ms
    read_users = {user for user, read_ms in state.users_read_ms.items() if read_ms}
    state.configured_ms = inventory.now_ms
    # RabbitMQ logs each refused request.
    state.refused_ms = {scope: ms for scope, ms in state.refused_ms.items() if inventory.now_ms - ms < HOUR_MS}
    state.configured = _fetch_vhost_limits(inventory, state) | _fetch_user_limits(inventory, state)
    state.tightened = [
        key
        for key, limit in state.configured.items()
        if limit < before.get(key, math.inf)
        and (were_vhosts_read if key.scope is Scope.VHOST else key.name in read_users)
    ]
    if inventory.release >= (4, 1):
        _refresh_node_limit(inventory, state)


def _fetch_vhost_limits(inventory: Inventory, state: State) -> dict[LimitKey, int]:
    if Scope.VHOST not in state.refused_ms:
        try:
            return _parse_rows(Scope.VHOST, inventory.api.list_vhost_limits())
        except _REFUSALS:
            _record_refusal(inventory, state, Scope.VHOST)
    return {}


def _fetch_user_limits(inventory: Inventory, state: State) -> dict[LimitKey, int]:
    # If Warren has an administrator, the access history already has all limits.
    seen = AccessSeen.objects.filter(broker=inventory.broker, at_ms__gt=inventory.now_ms - _ACCESS_FRESH_MS)
    if records := seen.values_list("records", flat=True).first():
        state.refused_ms.pop(Scope.USER, None)
        stored = unpack_records(bytes(records)).items()
        rows = [LimitsInfo(user=key.user, value=dict(one)) for key, one in stored if key.kind is RecordKind.USER_LIMITS]
        return _read_limits_of_all_users(state, rows)
    if Scope.USER not in state.refused_ms:
        try:
            if inventory.release >= (4, 1):
                return _fetch_limits_of_active_users(inventory, state)
            return _read_limits_of_all_users(state, inventory.api.list_user_limits())
        except _REFUSALS:
            _record_refusal(inventory, state, Scope.USER)
    return {}


def _read_limits_of_all_users(state: State, rows: Iterable[LimitsInfo]) -> dict[LimitKey, int]:
    state.users_read_ms = dict.fromkeys(state.users_read_ms, state.configured_ms)
    return _parse_rows(Scope.USER, rows)


def _fetch_limits_of_active_users(inventory: Inventory, state: State) -> dict[LimitKey, int]:
    """Refresh a few users at a time, because recent versions list all users' limits only to administrators."""
    users = state.users_read_ms
    due = sorted(users, key=users.__getitem__)[:_USERS_PER_REFRESH]
    kept = users.keys() - due
    limits = {key: limit for key, limit in state.configured.items() if key.scope is Scope.USER and key.name in kept}
    for user in due:
        users[user] = inventory.now_ms
        with contextlib.suppress(NotFoundError):  # LDAP and OAuth 2 users have no limits
            limits |= _parse_rows(Scope.USER, inventory.api.list_user_limits(user))
    return limits


def record_active_users(inventory: Inventory, state: State) -> None:
    """Remember the users who hold the most. Earlier users fill the rest, because a limit of 0 keeps them out."""
    held = Counter[str]()
    for one in inventory.connections.values():
        if one.user and one.user not in INTERNAL_USERS and one.user not in UNNAMEABLE:
            held[one.user] += 1 + int(one.channels or 0)
    users = dict.fromkeys([*(user for user, _ in held.most_common(_MAX_USERS)), *state.users_read_ms])
    state.users_read_ms = {user: state.users_read_ms.get(user, 0) for user in list(users)[:_MAX_USERS]}


def _record_refusal(inventory: Inventory, state: State, scope: Scope) -> None:
    # This raises if the credentials are at fault, so that the known limits stay.
    inventory.api.whoami()
    state.refused_ms[scope] = inventory.now_ms


def _parse_rows(scope: Scope, rows: Iterable[LimitsInfo]) -> dict[LimitKey, int]:
    return {
        LimitKey(scope, row.vhost or row.user, resource): limit
        for row in rows
        for setting, resource in _SETTINGS.items()
        if isinstance(row.value, dict) and (limit := _parse_limit(row.value.get(setting))) is not None
    }


def _parse_limit(value: object) -> int | None:
    """Return None for no limit: a negative number, "infinity", or a number that nothing reaches."""
    return int(value) if isinstance(value, int | float) and 0 <= value < 2**53 else None


def _refresh_node_limit(inventory: Inventory, state: State) -> None:
    """Learn `connection_max` from the node that responds. All nodes are assumed to have the same value."""
    check = inventory.api.run_health_check("below-node-connection-limit")
    if check is None:
        return
    if check.limit is not None:
        limit = _parse_limit(check.limit)
        state.node_limit = None if limit is None else Usage(limit)
    elif check.status == "failed":
        # RabbitMQ 4.3 reports only that the limit is reached.
        counts = [len(inventory.list_connections_under(key)) for key in _list_node_keys(inventory)]
        if any(counts):
            state.node_limit = Usage(max(counts), is_estimate=True)
            state.node_full_ms = inventory.now_ms
    elif state.node_limit:
        limit = state.node_limit.limit
        counts = [len(inventory.list_connections_under(key)) for key in _list_node_keys(inventory)]
        was_raised = all(count >= limit for count in counts) or any(count > limit for count in counts)
        if was_raised or inventory.now_ms - state.node_full_ms > DAY_MS:
            state.node_limit = None


def _list_node_keys(inventory: Inventory, resource: Resource = Resource.CONNECTIONS) -> list[LimitKey]:
    return [LimitKey(Scope.NODE, node.name, resource) for node in inventory.snapshot.table(Kind.NODE).objects]


def measure_usage(inventory: Inventory, state: State, *, list_connections: bool) -> dict[LimitKey, Usage]:
    """Return the usage of every known limit. Without `list_connections`, clients keep their previous counts."""
    limits = {key: Usage(limit) for key, limit in state.configured.items()}
    if state.node_limit:
        limits |= dict.fromkeys(_list_node_keys(inventory), state.node_limit)
    vhosts = inventory.snapshot.table(Kind.VHOST)
    queues = dict(zip((one.name for one in vhosts.objects), vhosts.get_metric_values("queues").tolist(), strict=True))
    usages = dict(_estimate_hidden_limits(inventory, state))
    for key, limit in limits.items():
        used = None
        if key.resource is Resource.QUEUES:
            count = queues.get(key.name, math.nan)
            used = None if math.isnan(count) else int(count)
        elif list_connections and (key.resource is Resource.CONNECTIONS or inventory.has_statistics):
            used = count_held(inventory.list_connections_under(key), key.resource)
        elif inventory.can_list(Resource.CONNECTIONS):
            used = state.usages.get(key, limit).used
        usages[key] = Usage(limit.limit, used, limit.is_estimate)
    if not list_connections:
        return usages | {key: usage for key, usage in state.usages.items() if key.scope is Scope.CONNECTION}
    for holder, (connection, *_) in inventory.clients.items():
        channels = int(connection.channels or 0)
        channel_max = int(connection.channel_max or 0)
        if holder.resource is Resource.CHANNELS and is_near_channel_limit(channels, channel_max, share=0.5):
            usages[LimitKey(Scope.CONNECTION, holder.name, Resource.CHANNELS)] = Usage(channel_max, channels)
    return usages


def _estimate_hidden_limits(inventory: Inventory, state: State) -> Iterator[tuple[LimitKey, Usage]]:
    """Estimate `cluster_queue_limit`, and on a single node `channel_max_per_node`. No API reports either."""
    nodes = _list_node_keys(inventory, Resource.CHANNELS)
    for key in (LimitKey(Scope.BROKER, "", Resource.QUEUES), *(nodes if len(nodes) == 1 else ())):
        total = inventory.get_total(key.resource)
        if pressure := state.pressures.get(key):
            limit: int | None = pressure.usage.limit
        elif any(other.resource is key.resource and one.is_reached for other, one in state.usages.items()):
            continue
        else:
            limit = find_ceiling(state.totals, key.resource)
        if limit and not total > limit:
            yield key, Usage(limit, None if math.isnan(total) else int(total), is_estimate=True)
