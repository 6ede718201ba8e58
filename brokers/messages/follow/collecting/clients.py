"""Lists the shovels and collecting connections that can read a queue without being subscribed to it now."""

import logging
import secrets
import zlib
from collections.abc import Callable
from functools import cached_property
from typing import Any, Final

from brokers.core import clock
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import AutoScanSchedule, CollectedQueue
from brokers.messages.reading.queues.facts import fetch_management_user_tags
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.errors import ResponseError, ServerSideError
from brokers.rabbitmq.management.client import NO_SUCH_ADDRESS, Management
from brokers.rabbitmq.management.links import Link, ShovelInfo, build_shovel_links
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)


CONNECTION_NAME: Final = "Warren: collecting"
# A client property with a job's random ID, and a hash of each collected queue's name. It must fit in a 4 KiB frame.
_PROPERTY: Final = "warren_collects"
_MAX_ANNOUNCED_QUEUES: Final = 100
_PROCESS_ID: Final = secrets.token_hex(6)
_KEPT_IDS: Final = 50
_CACHED_MS: Final = 30_000


class BrokerClients:
    """All methods can raise BrokerError."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._id = _PROCESS_ID + secrets.token_hex(4)
        self._lists: dict[str, tuple[int, list[Any]]] = {}

    @cached_property
    def tags(self) -> frozenset[str]:
        return fetch_management_user_tags(self._broker)

    def list_shovels(self, row: CollectedQueue) -> list[Link]:
        statuses = self._fetch(row, "statuses", "monitoring", _list_shovel_statuses)
        declared = self._fetch(row, "declared", "policymaker", Management.list_declared_shovels)
        return [one for one in build_shovel_links(statuses, declared) if one.source_queue == (row.vhost, row.queue)]

    def list_collectors(self, row: CollectedQueue) -> list[str]:
        """Return the IDs of other processes' connections that collect the queue.

        An ID is empty if this database may have opened the connection. A stored ID can belong to a crashed process,
        or to the original of which this database is a copy.
        """
        connections = self._fetch(
            row, f"in {row.vhost}", "monitoring", lambda api: api.list_vhost_connections(row.vhost)
        )
        found = []
        for one in connections:
            if one.client_provided_name == CONNECTION_NAME and isinstance(one.client_properties, dict):
                key, *queues = str(one.client_properties.get(_PROPERTY, "")).split(" ")
                if _hash_name(row.queue) in queues and not key.startswith(_PROCESS_ID):
                    found.append("" if key in self._load_stored_ids() or not key.isalnum() else key)
        return found

    def announce_queues(self, vhost: str) -> Table:
        """Store this job's ID, and return the client properties for its connection."""
        stored = self._load_stored_ids()
        if self._id not in stored:
            values = {"connection_ids": [self._id, *stored][:_KEPT_IDS]}
            AutoScanSchedule.objects.update_or_create(values, broker=self._broker)
        rows = get_collected_queues().filter(broker=self._broker, vhost=vhost, other_reader="")
        hashes = map(_hash_name, rows.values_list("queue", flat=True)[:_MAX_ANNOUNCED_QUEUES])
        return ((_PROPERTY.encode(), Field("S", " ".join([self._id, *hashes]).encode())),)

    def _load_stored_ids(self) -> list[str]:
        schedules = AutoScanSchedule.objects.filter(broker=self._broker)
        return schedules.values_list("connection_ids", flat=True).first() or []

    def _fetch[T](self, row: CollectedQueue, name: str, tag: str, fetch: Callable[[Management], list[T]]) -> list[T]:
        """Return a list from after the queue's confirmation. It is empty without the tag, plugin or statistics."""
        now_ms = clock.now_ms()
        fetched_ms, items = self._lists.get(name, (0, []))
        is_recent = max(now_ms - _CACHED_MS, row.confirmed_ms, row.accepted_ms) < fetched_ms <= now_ms
        # RabbitMQ logs each denied request.
        if not is_recent and self.tags & {tag, "administrator"}:
            try:
                items = fetch(get_api_as_management_user(self._broker))
            except ResponseError as error:
                if error.status not in NO_SUCH_ADDRESS | {400}:
                    raise
            self._lists[name] = now_ms, items
        return items


def _list_shovel_statuses(management: Management) -> list[ShovelInfo]:
    try:
        return management.list_shovels()
    except ServerSideError as error:
        # One broken shovel can fail this list. Dynamic shovels are also declared, and any running one is a consumer.
        logger.warning("Could not list the running shovels: %s", error.detail)
        return []


def _hash_name(queue: str) -> str:
    return f"{zlib.crc32(queue.encode()):x}"
