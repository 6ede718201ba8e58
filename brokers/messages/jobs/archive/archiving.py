"""Moves messages from a queue into Warren's archive, and searches or deletes archived messages.

A message is acknowledged only after it has been committed to disk. If Warren crashes between the two steps, the broker
requeues a message that is already archived. The next run recognizes that message by its message ID, and keeps it as a
safety copy. If it has no ID, it is archived again and marked as a possible duplicate.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache

from django.db.models import Q, QuerySet

from brokers.core.large_tables import match_ids
from brokers.messages.content.reading import load_content_reader, load_queue_reader
from brokers.messages.index.layout import load_manifest
from brokers.messages.index.store import find_latest_scan
from brokers.messages.index.upkeep import is_outdated
from brokers.messages.jobs.archive.consume_loop import Archiver, ArchiveResult
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.reading import queue_lock
from brokers.messages.reading.protocols.choice import retry_after_conversion_error
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.planning import PeekMethod
from brokers.messages.reading.read_decision import PeekRefusedError, apply_temporary_policy, decide_read
from brokers.messages.store import storage
from brokers.messages.store.contents import erase_messages, read_content
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.models import Broker


def archive_messages(
    broker: Broker, vhost: str, queue: str, max_count: int, by_whom: str, *, at_most_s: float | None = None
) -> ArchiveResult:
    """Move up to `max_count` messages from the head of a queue to the archive.

    If an error occurs, the messages archived so far stay archived. Raises PeekRefusedError if the queue is a stream or
    can't be read. May also raise QueueBusyError or BrokerError.
    """
    ids: list[int] = []

    def attempt() -> ArchiveResult:
        with queue_lock.lock_queue(broker, vhost, queue) as hold:
            info, plan = decide_read(broker, vhost, queue, max_count - len(ids), allow_policy=True)
            if plan.method in {PeekMethod.REFUSE, PeekMethod.OFFSET}:
                raise PeekRefusedError(plan, info.facts, queue)
            info, plan = apply_temporary_policy(hold, info, plan)
            archiver = Archiver(broker, vhost, queue, by_whom, info, plan, hold)
            try:
                with connect(facts.get_queue_amqp_address(broker, vhost, info), "Warren: archive") as connection:
                    archiver.run(connection, at_most_s)
            finally:
                ids.extend(archiver.result.ids)
        return replace(archiver.result, ids=ids)

    return retry_after_conversion_error(attempt)


def get_archived_messages(broker: Broker, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return a queue's archived messages, oldest first."""
    return ArchivedMessage.objects.filter(broker=broker, vhost=vhost, queue=queue, place=Place.HERE).order_by("id")


def search_archive(
    messages: QuerySet[ArchivedMessage], text: str = "", *, group: str = ""
) -> QuerySet[ArchivedMessage]:
    """Filter archived messages by failure group and by text, for the API, which answers without a scan.

    The search runs on the decoded content after personal data has been masked.
    """
    messages = _filter_by_group(messages, group) if group else messages
    if not text:
        return messages
    readers = cache(load_content_reader)
    rows = storage.iter_loaded_messages(messages.values_list("pk", flat=True))
    ids = [row.pk for row in rows if readers(row.queue).read(read_content(row)).contains_text(text)]
    return filter_by_ids(messages, ids)


def _filter_by_group(messages: QuerySet[ArchivedMessage], key: str) -> QuerySet[ArchivedMessage]:
    """Filter one queue's messages. Only those whose stored key isn't current are read."""
    place = messages.values_list("broker_id", "vhost", "queue").first()
    if place is None:
        return messages
    scan = find_latest_scan(*place, is_archive=True)
    last_id = load_manifest(scan).last_id if scan and not is_outdated(scan) else 0
    is_current = Q(place=Place.HERE, pk__lte=last_id) & ~Q(group_key="")
    reader = load_queue_reader(*place)
    rows = storage.iter_loaded_messages(messages.exclude(is_current).values_list("pk", flat=True))
    ids = [row.pk for row in rows if reader.read(read_content(row)).group_key == key]
    return messages.filter(is_current, group_key=key) | filter_by_ids(messages, ids)


def filter_by_ids(messages: QuerySet[ArchivedMessage], ids: Sequence[int]) -> QuerySet[ArchivedMessage]:
    return messages.filter(match_ids(ids))


def discard_messages(messages: QuerySet[ArchivedMessage], by_whom: str = "") -> int:
    """Erase the messages for good, and return their number.

    Messages that are being sent are skipped, so that they are not lost if publishing fails.
    """
    return erase_messages(messages, Place.DISCARDED, by_whom, only_from=[Place.HERE])
