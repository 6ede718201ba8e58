"""Consumes a broker's events, samples its channel counters, and stores the results."""

import logging
import threading
from typing import Final

from django.db import close_old_connections

from brokers.access.usage import coverage, event_queue, queue_limits, store
from brokers.access.usage.authors import save_authors
from brokers.access.usage.channels import LINGER_MS, ChannelTracker
from brokers.access.usage.events import decode_event
from brokers.access.usage.interpreter import EventInterpreter
from brokers.access.usage.models import UsageState
from brokers.access.usage.operations import LISTENER_SOURCES, UsageSource
from brokers.access.usage.sampler import ChannelSampler
from brokers.core import clock
from brokers.core.leases import Lease
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.errors import BrokerError, ErrorKind, NotFoundError, ResponseError, quote_name
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

FLUSH_MS: Final = 2_000
# Without new observations, only the lease and the coverage are written, and less often.
_IDLE_FLUSH_MS: Final = 10_000
_PREFETCH: Final = 2_000
_QUIET_MS: Final = 20_000
_SILENT_MS: Final = 50_000
_RECHECK_MS: Final = 60_000
_EVENTS: Final = event_queue.EVENT_EXCHANGE.encode()
_LOG: Final = event_queue.LOG_EXCHANGE.encode()


class ListenerSession:
    """Consumes a broker's events over one connection and stores them.

    Events are acknowledged only after they are stored. After a crash, some may be processed twice, but none are lost.
    """

    def __init__(self, state: UsageState, lease: Lease, connection: Connection) -> None:
        self._state, self._lease, self._connection = state, lease, connection
        self._broker: Broker = state.broker
        self._queue = state.queue.encode()
        self._channel = connection.channel()
        self._channels = ChannelTracker(bytes(state.channels))
        self._interpreter = EventInterpreter(self._channels, self._broker.acting_username or self._broker.username)
        self._sampler = ChannelSampler(self._broker, self._channels)
        self._log_error: str | None = None
        self._last_tag = self._unacked = 0
        self._has_backlog, self._is_losing_events = True, False
        # When the latest event arrived. Coverage ends there, because only an event proves that the plugin works.
        self._event_ms = 0
        self._started_ms = self._flushed_ms = self._caused_ms = self._checked_ms = clock.now_ms()

    def run(self, stop: threading.Event) -> None:
        """Listen until `stop` is set, the settings change or the lease is lost. Raises BrokerError."""
        self._subscribe()
        try:
            while not stop.is_set():
                self._receive_deliveries()
                if not self._has_backlog:
                    self._sampler.sample_channel_counters_if_due(self._interpreter.batch)
                if self._is_flush_due() and not (
                    self._store_batch_and_ack_events() and self._check_settings_and_event_plugin()
                ):
                    return
                # Waking up for each event of a busy broker would cost more than interpreting it.
                stop.wait(0 if self._has_backlog else 0.05)
        except BrokerError:
            # The broker redelivers the unacknowledged events. Storing them twice only inflates counts.
            self._store_batch(final=True)
            raise
        self._store_batch_and_ack_events(final=True)

    def _subscribe(self) -> None:
        try:
            get_api_as_management_user(self._broker).fetch_queue(self._state.vhost, self._state.queue)
        except NotFoundError:
            self._record_interruption("The listener was stopped, and its queue expired.")
        # The queue would have expired by now, so its existence proves nothing. A restored backup causes this.
        for source in LISTENER_SOURCES:
            coverage.mark_data_source_stopped_if_stale(
                self._broker.pk, source, self._started_ms - queue_limits.EXPIRES_MS
            )
        event_queue.declare_event_queue(self._channel, self._queue)
        self._bind_log_exchange()
        self._check_queue_for_event_loss()
        self._channel.set_prefetch(_PREFETCH)
        self._channel.consume(self._queue)
        event_queue.trigger_test_event(self._connection)

    def _receive_deliveries(self) -> None:
        self._connection.process_events(0.5)
        if self._channel.error is not None:
            raise self._channel.error
        if self._channel.cancelled:
            raise ResponseError(
                ErrorKind.NOT_FOUND, "The listener's queue was deleted.", "Warren will declare it again."
            )
        now = clock.now_ms()
        while self._channel.deliveries:
            delivery = self._channel.deliveries.popleft()
            self._last_tag, self._unacked = delivery.tag, self._unacked + 1
            self._handle_delivery(delivery, now)

    def _handle_delivery(self, delivery: Delivery, now: int) -> None:
        if delivery.exchange == _LOG:
            self._interpreter.handle_log_message(delivery.body, now)
            return
        if delivery.exchange != _EVENTS:
            return  # Any client can publish to the queue through the default exchange.
        try:
            event = decode_event(delivery.properties)
        except CodecError as error:
            logger.warning("Broker %s: skipped an unreadable event: %s", self._broker.pk, error)
            return
        # The broker's clock may be off, so it dates only the events that waited in the queue.
        sent_ms = event.get("timestamp_in_ms")
        at_ms = min(sent_ms, now) if self._has_backlog and isinstance(sent_ms, int) else now
        self._interpreter.handle_event(delivery.routing_key.decode(errors="replace"), event, at_ms)
        self._event_ms = now

    def _is_flush_due(self) -> bool:
        busy = self._has_backlog or self._unacked or self._interpreter.batch.rows
        waited_ms = abs(clock.now_ms() - self._flushed_ms)
        return self._unacked >= _PREFETCH // 2 or waited_ms >= (FLUSH_MS if busy else _IDLE_FLUSH_MS)

    def _store_batch_and_ack_events(self, *, final: bool = False) -> bool:
        close_old_connections()
        self._check_queue_for_event_loss()
        if not self._store_batch(final=final):
            return False
        if self._unacked:
            self._channel.ack(self._last_tag, multiple=True)
            self._unacked = 0
        return True

    def _store_batch(self, *, final: bool) -> bool:
        """Store the collected observations. Return False if another process has taken over the lease."""
        now = self._flushed_ms = clock.now_ms()
        interpreter, broker_id = self._interpreter, self._broker.pk
        self._channels.expire_closed_channels(now if final else now - LINGER_MS, interpreter.batch)
        errors = {UsageSource.CHANNELS: self._sampler.error, UsageSource.LOG: self._log_error}
        if not self._lease.renew():
            return False
        store.save_batch(broker_id, interpreter.batch)
        save_authors(broker_id, interpreter.changes)
        interpreter.start_batch()
        changes: dict[str, object] = {"channels": self._channels.serialize()} if self._channels.changed else {}
        if self._event_ms and not self._is_losing_events:
            changes["errors"] = {source: error for source, error in errors.items() if error}
            coverage.mark_data_source_running(broker_id, UsageSource.EVENTS, self._event_ms, continuous=True)
            for source, error in errors.items():
                if error:
                    coverage.mark_data_source_stopped(broker_id, source, error)
                elif error is not None:
                    coverage.mark_data_source_running(
                        broker_id, source, self._event_ms, continuous=source is UsageSource.LOG
                    )
        return self._lease.renew(**changes)

    def _check_queue_for_event_loss(self) -> None:
        ready, consumers = self._channel.fetch_queue_counts(self._queue)
        self._has_backlog = ready > 0
        # Up to one prefetch window has left the queue since it was at its longest.
        is_full = ready >= queue_limits.MAX_LENGTH - _PREFETCH
        self._is_losing_events = is_full or consumers > 1
        if is_full:
            self._record_interruption("The listener's queue was full, so RabbitMQ dropped events.")
        elif consumers > 1:
            self._record_interruption("Another client was consuming from the listener's queue.")

    def _check_settings_and_event_plugin(self) -> bool:
        """Return False if the settings have changed. Raises BrokerError if the broker stopped publishing events."""
        now, state = clock.now_ms(), self._state
        unchanged = UsageState.objects.filter(
            pk=state.pk,
            listening=True,
            vhost=state.vhost,
            broker__paused=False,
            broker__revision=self._broker.revision,
        )
        if not unchanged.exists():
            return False
        heard_ms = max(self._event_ms, self._started_ms)
        if now - heard_ms > _SILENT_MS and self._caused_ms > heard_ms:
            raise event_queue.build_plugin_error(
                get_api_as_management_user(self._broker), "The broker is not publishing events."
            )
        if now - max(heard_ms, self._caused_ms) > _QUIET_MS:
            self._caused_ms = now
            event_queue.trigger_test_event(self._connection)
        if now - self._checked_ms > _RECHECK_MS:
            self._checked_ms = now
            event_queue.check_event_exchange_plugin(get_api_as_management_user(self._broker), state.vhost)
            self._bind_log_exchange()
        return True

    def _bind_log_exchange(self) -> None:
        """Use a separate channel, because a failed binding would close the channel that consumes events."""
        api = get_api_as_management_user(self._broker)
        if not event_queue.has_exchange(api, self._state.vhost, event_queue.LOG_EXCHANGE):
            self._log_error = (
                f"The exchange {event_queue.LOG_EXCHANGE} was not found in vhost {quote_name(self._state.vhost)}."
            )
        elif self._log_error != "":
            channel = self._connection.channel()
            try:
                event_queue.bind_queue_to_log_exchange(channel, self._queue)
                self._log_error = ""
            except ResponseError as error:
                self._log_error = error.detail
            channel.close()
            del self._connection.takers[channel.number]

    def _record_interruption(self, reason: str) -> None:
        for source in LISTENER_SOURCES:
            coverage.mark_data_source_stopped(self._broker.pk, source, reason)
