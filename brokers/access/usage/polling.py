"""Records which users are connected and consuming, each time a broker's definitions are fetched."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from brokers.access.usage import coverage, store
from brokers.access.usage.channels import ChannelTracker
from brokers.access.usage.events import normalize_protocol
from brokers.access.usage.interpreter import INTERNAL_USERS, is_tap_connection
from brokers.access.usage.models import CoveredPeriod, UsageState
from brokers.access.usage.operations import UsageOperation, UsageSource
from brokers.access.usage.store import ActivityBatch, ActivityKey
from brokers.core import clock
from brokers.polling.definitions.fetch import MOST_CHANNELS, BrokerDefinitions
from brokers.polling.definitions.object_details import find_temporary_queues
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.management.structs import Consumer
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker

MAX_CONNECTIONS: Final = 20_000
# A broker with more connections or consumers than this is polled for usage every ten minutes.
_LARGE: Final = MOST_CHANNELS
_LARGE_EVERY_MS: Final = 600_000


def record_user_activity_after_poll(broker: Broker, definitions: BrokerDefinitions) -> None:
    """Record which users are connected and consuming. This takes one extra request, for the connection list."""
    if definitions.overview is None:
        return
    state, _ = UsageState.objects.get_or_create(broker=broker)
    now, totals = clock.now_ms(), definitions.overview.totals
    recent = CoveredPeriod.objects.filter(broker=broker, source=UsageSource.POLLING, to_ms__gt=now - _LARGE_EVERY_MS)
    if max(totals.connections or 0, totals.consumers or 0) > _LARGE and recent.exists():
        return
    error = ""
    if definitions.nodes is None:
        error = "The monitoring user can't list other users' connections. Give the user the monitoring tag."
    elif (totals.connections or 0) > MAX_CONNECTIONS:
        error = f"The broker has more than {MAX_CONNECTIONS:,} connections, so Warren doesn't list them."
    else:
        try:
            _record_connections_and_consumers(broker, state, definitions, now)
        except BrokerError as failure:
            error = failure.detail
    if error:
        coverage.mark_data_source_stopped(broker.pk, UsageSource.POLLING, error)
    if error != state.polling_error:
        UsageState.objects.filter(pk=state.pk).update(polling_error=error)


def _record_connections_and_consumers(
    broker: Broker, state: UsageState, definitions: BrokerDefinitions, now: int
) -> None:
    connections = get_http_clients_or_raise(broker).patient_api.list_connection_summaries()
    connections = [connection for connection in connections if _counts_as_usage(broker, connection)]
    batch = ActivityBatch()
    batch.is_temporary.update((name, True) for name in find_temporary_queues(definitions))
    for connection in connections:
        _add_connection_to_batch(batch, connection, now)
    for consumer in definitions.consumers or ():
        if (user := consumer.channel.user or "") not in INTERNAL_USERS:
            batch.add(
                ActivityKey(user, consumer.queue.vhost, UsageOperation.CONSUME, "queue", consumer.queue.name), now
            )
    unjoined = _find_untracked_connections(state, connections, now)
    _record_unidentified_client_activity(batch, unjoined, definitions.channels, definitions.consumers or (), now)
    store.save_batch(broker.pk, batch)
    coverage.mark_data_source_running(broker.pk, UsageSource.POLLING, now)


def _counts_as_usage(broker: Broker, connection: ConnectionInfo) -> bool:
    user = connection.user or ""
    is_tap = is_tap_connection(user, connection.client_provided_name, broker.acting_username or broker.username)
    return user not in INTERNAL_USERS and not is_tap


def _add_connection_to_batch(batch: ActivityBatch, connection: ConnectionInfo, now: int) -> None:
    user, vhost, host = connection.user or "", connection.vhost, connection.peer_host or ""
    client, protocol = normalize_client_name(connection.client_provided_name), normalize_protocol(connection.protocol)
    library = normalize_client_name(connection.client_library)
    batch.add(
        ActivityKey(user, vhost, UsageOperation.CONNECT, name=protocol, client=client, detail=library), now, host=host
    )
    batch.add(ActivityKey(user, vhost, UsageOperation.POLLED, client=client), now)
    if connection.connected_at:
        batch.add(ActivityKey(user, vhost, UsageOperation.SIGN_IN), min(connection.connected_at, now), host=host)


def _find_untracked_connections(
    state: UsageState, connections: Sequence[ConnectionInfo], now: int
) -> Sequence[ConnectionInfo]:
    """Return the connections whose channels the event listener is not tracking."""
    since_ms = coverage.get_data_source_start_ms(state.pk, UsageSource.EVENTS, now)
    if since_ms is None or coverage.get_data_source_start_ms(state.pk, UsageSource.CHANNELS, now) is None:
        return connections
    known = ChannelTracker(bytes(state.channels)).get_connection_names()
    return [one for one in connections if one.name not in known and (one.connected_at or 0) < since_ms]


def _record_unidentified_client_activity(
    batch: ActivityBatch,
    connections: Sequence[ConnectionInfo],
    channels: Iterable[ChannelInfo] | None,
    consumers: Iterable[Consumer],
    now: int,
) -> None:
    by_name = {connection.name: connection for connection in connections}

    def record_operation(connection: ConnectionInfo, operation: UsageOperation) -> None:
        client = normalize_client_name(connection.client_provided_name)
        batch.add(ActivityKey(connection.user or "", connection.vhost, operation, client=client), now)

    listed = Counter(consumer.channel.name for consumer in consumers)
    if channels is None:
        for connection in connections:
            record_operation(connection, UsageOperation.UNKNOWN_PUBLISH)
            record_operation(connection, UsageOperation.UNKNOWN_GET)
            if not listed:
                record_operation(connection, UsageOperation.UNKNOWN_CONSUME)
    for channel in channels or ():
        if (owner := by_name.get(channel.connection)) is None:
            continue
        if channel.stats.publish:
            record_operation(owner, UsageOperation.UNKNOWN_PUBLISH)
        if channel.stats.get or channel.stats.get_no_ack or channel.stats.get_empty:
            record_operation(owner, UsageOperation.UNKNOWN_GET)
        if (channel.consumer_count or 0) > listed[channel.name]:
            record_operation(owner, UsageOperation.UNKNOWN_CONSUME)
