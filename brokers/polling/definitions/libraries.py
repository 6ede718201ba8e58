"""Recognizes from a broker's definitions and consumers which client library works each queue."""

from typing import NamedTuple

from brokers.polling.definitions.clients import get_channel_key
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.libraries import celery, symfony
from brokers.rabbitmq.libraries.work_patterns import CELERY, DRAMATIQ, SYMFONY, LibraryPattern, recognize_client_queue
from brokers.rabbitmq.management.structs import Consumer
from brokers.rabbitmq.own_queues import is_replay_exchange
from brokers.registry.details import QueueDetail
from brokers.registry.slots import ObjectName
from brokers.registry.temporary_queues import is_temporary_queue


class LibraryFindings(NamedTuple):
    """The values for `QueueDetail.library_pattern`, and for its fields of the same names."""

    pattern: LibraryPattern | None
    spare_prefetch: tuple[tuple[int, int], ...] = ()
    workers_blocked: bool = False
    workers_full: bool = False


class LibraryRecognizer:
    """Recognizes the queues of one definitions refresh."""

    def __init__(self, declared: BrokerDefinitions) -> None:
        self._channels = {channel.name: channel for channel in declared.channels or ()}
        self._consumers: dict[ObjectName, list[Consumer]] = {}
        self._celery_connections: set[str] = set()
        for consumer in declared.consumers or ():
            self._consumers.setdefault(ObjectName(consumer.queue.vhost, consumer.queue.name), []).append(consumer)
            if celery.WORKER_QUEUE.fullmatch(consumer.queue.name) and consumer.channel.connection_name:
                self._celery_connections.add(consumer.channel.connection_name)
        exchanges = declared.exchanges or ()
        self._celery_vhosts = {one.vhost for one in exchanges if one.name in celery.ON_REQUEST_EXCHANGES}
        fanouts = {
            (one.vhost, one.name) for one in exchanges if one.type == "fanout" and not is_replay_exchange(one.name)
        }
        self._broadcast = {
            ObjectName(one.vhost, one.destination)
            for one in declared.bindings or ()
            if (one.vhost, one.source) in fanouts and one.destination_type == "queue"
        }
        self._symfony = {
            ObjectName(queue.vhost, name)
            for queue in declared.queues or ()
            if (name := symfony.find_retried_queue(queue.name, queue.declared_arguments))
        }

    def recognize(self, name: ObjectName, queue: QueueDetail, stored: QueueDetail) -> LibraryFindings:
        """Return what a queue's library implies. `stored` is the result of the previous refresh."""
        if queue.delays_in_worker:
            return LibraryFindings(DRAMATIQ)
        is_temporary = is_temporary_queue(name.name, queue)
        is_subscription = name in self._broadcast and (is_temporary or "x-expires" in queue.arguments)
        if own := recognize_client_queue(name.name, is_temporary=is_temporary, is_subscription=is_subscription):
            return LibraryFindings(own)
        consumers = self._consumers.get(name)
        if not consumers:
            # Workers and retry queues come and go.
            kept = stored.library_pattern if stored.library_pattern in (CELERY, SYMFONY) else None
            return LibraryFindings(SYMFONY if name in self._symfony else kept)
        workers = list(filter(self._is_celery_worker, consumers))
        return self._inspect_celery_workers(workers, stored) if workers else LibraryFindings(None)

    def _is_celery_worker(self, consumer: Consumer) -> bool:
        if consumer.channel.connection_name in self._celery_connections:
            return True
        # With gevent or eventlet, the control queue has a connection of its own.
        return consumer.queue.vhost in self._celery_vhosts and celery.is_worker_tag(consumer.consumer_tag)

    def _inspect_celery_workers(self, workers: list[Consumer], stored: QueueDetail) -> LibraryFindings:
        """Celery raises its prefetch limit for each scheduled task, so only due tasks use up the spare prefetch."""
        before, most, blocked, full = dict(stored.spare_prefetch), {}, [], []
        for worker in workers:
            channel = self._channels.get(worker.channel.name or "")
            if channel is None or channel.messages_unacknowledged is None:
                continue
            key, limit = get_channel_key(channel), channel.global_prefetch_count or channel.prefetch_count or 0
            spare = limit - channel.messages_unacknowledged
            most[key] = max(spare, before.get(key, spare))
            blocked.append(limit > 0 and spare < most[key] - 1 and not channel.stats.ack_rate)
            # Without global QoS, as on RabbitMQ 4.3, a consumer keeps the limit that it started with.
            full.append(0 < 2 * (worker.prefetch_count or 0) <= limit)
        return LibraryFindings(
            CELERY, tuple(sorted(most.items())), bool(blocked) and all(blocked), bool(full) and all(full)
        )
