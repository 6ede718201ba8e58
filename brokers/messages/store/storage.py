"""Stores archived messages, committing each one to disk before it is acknowledged."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from operator import itemgetter

from django.db import connection, transaction
from django.db.models import F, QuerySet

from brokers.core import clock
from brokers.core.large_tables import match_ids, match_unindexed
from brokers.jobs.models import Job
from brokers.messages.batching import split_into_batches
from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.content.reading import ContentReader, load_queue_reader
from brokers.messages.identity import compute_digest_ignoring_dead_lettering, hash_message
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, Place, Reason
from brokers.messages.signals import messages_stored, store_changed
from brokers.messages.store import segments
from brokers.messages.store.contents import load_contents
from brokers.messages.store.durable_commits import durable_commits
from brokers.messages.store.group_keys import compute_initial_group_keys
from brokers.messages.store.notes import ArchiveNote
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import decode_headers, edit_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import DEATH_HEADERS, get_delivery_count
from brokers.registry.models import Broker

# The size of a row's message in memory. Headers can be larger than the body.
CONTENT_SIZE = F("size") + F("properties_size")
_IDS_PER_QUERY = 500
# A message that was dead-lettered into a safety queue has that queue's name as its routing key.
_SAFETY_QUEUE = b"warren.safety."
# `bulk_create` takes several times as long as everything else that archiving does with a message.
_INSERT = """
    INSERT INTO letters_inboxletter (
        acknowledged, broker_id, vhost, queue, taken_ms, taken_by, place, expires_ms,
        size, properties_size, group_key, digest, rescue_digest, redelivered, delivery_count, note, doubt,
        segment_id, slot
    ) VALUES (FALSE, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s)
"""
IN_DOUBT = "This message may already be back in its queue: Warren stopped before the broker confirmed it."


def get_stored_messages() -> QuerySet[ArchivedMessage]:
    """Return the messages in the archive, including those that are being republished right now."""
    return ArchivedMessage.objects.filter(place__in=[Place.HERE, Place.LEAVING])


def get_messages_with_content() -> QuerySet[ArchivedMessage]:
    """Return everything that would be lost with the archive: its messages and its safety copies."""
    return ArchivedMessage.objects.filter(place__in=WITH_CONTENT)


def store_messages(
    broker: Broker,
    vhost: str,
    queue: str,
    messages: Sequence[Delivery],
    by_whom: str,
    notes: Sequence[ArchiveNote] = (),
) -> list[ArchivedMessage]:
    """Call `insert_messages`, and return the new rows."""
    ids = insert_messages(broker, vhost, queue, messages, by_whom, notes)
    rows = ArchivedMessage.objects.in_bulk(ids)
    for pk, message in zip(ids, messages, strict=True):
        rows[pk].loaded_content = RawMessage(message.exchange, message.routing_key, message.properties, message.body)
    return [rows[pk] for pk in ids]


def insert_messages(
    broker: Broker,
    vhost: str,
    queue: str,
    messages: Sequence[Delivery],
    by_whom: str,
    notes: Sequence[ArchiveNote] = (),
    *,
    place: Place = Place.HERE,
    ttl_ms: int | None = None,
    digests: Sequence[bytes] = (),
    reader: ContentReader | None = None,
    is_put_back: bool = False,
) -> list[int]:
    """Store messages regardless of the size limit, and return their IDs only after they have been written to disk.

    If `notes` or `digests` is given, it must have one item per message. `digests` and `reader` only save time.
    """
    group_keys = compute_initial_group_keys(reader or load_queue_reader(broker.pk, vhost, queue), messages)
    digests = digests or [hash_message(message) for message in messages]
    now_ms = clock.now_ms()
    expires_ms = None if ttl_ms is None else now_ms + ttl_ms
    shared = (broker.pk, vhost, queue, now_ms, by_whom[:150], place.value, expires_ms)
    texts = [(note.text, note.doubt.value) for note in notes] or [("", "")] * len(messages)
    values = [
        (
            *shared,
            len(message.body),
            len(message.properties),
            group_key,
            digest,
            compute_rescue_digest(message, queue) if message.routing_key.startswith(_SAFETY_QUEUE) else None,
            message.redelivered,
            read_delivery_count(message),
            *text,
        )
        for message, group_key, digest, text in zip(messages, group_keys, digests, texts, strict=True)
    ]
    with durable_commits(), transaction.atomic(savepoint=False), connection.cursor() as cursor:
        written = segments.write_segments(broker.pk, vhost, queue, Reason.ARCHIVED, messages)
        positions = segments.list_positions(written)
        cursor.executemany(_INSERT, [row + position for row, position in zip(values, positions, strict=True)])
        ids = sorted(ArchivedMessage.objects.filter(segment__in=written).values_list("pk", flat=True))
        if ids and place is Place.HERE:
            where = {"broker_id": broker.pk, "vhost": vhost, "queue": queue}
            if not is_put_back:
                messages_stored.send(ArchivedMessage, ids=ids, messages=messages, **where)
            store_changed.send(ArchivedMessage, reason=Reason.ARCHIVED, is_append=True, **where)
    return ids


def compute_rescue_digest(message: Delivery | RawMessage, queue: str) -> bytes:
    """Return a digest that is the same for a message in a scan of `queue` and in that queue's safety queue."""
    try:
        headers = decode_headers(message.properties) or ()
        own = {name: value for name, value in headers if name not in DEATH_HEADERS | {b"CC", b"BCC"}}
        properties = edit_properties(message.properties, drop_headers=frozenset(own))
    except CodecError:
        return b""
    # RabbitMQ 3.10 sorts the headers when it dead-letters a message, and a scan stores only the start of a large body.
    content = repr(sorted(own.items())).encode() + message.body[:MAX_BYTES]
    return compute_digest_ignoring_dead_lettering(properties, content, queue)


def split_ids_into_batches(sizes: Iterable[tuple[int, int]], max_count: int) -> Iterator[list[int]]:
    """Yield the IDs of messages that fit in memory together. `sizes` has each one's ID and `CONTENT_SIZE`."""
    for batch in split_into_batches(sizes, itemgetter(1), max_count):
        yield [pk for pk, _ in batch]


def iter_loaded_messages(ids: Iterable[int], *, skips_damaged: bool = True) -> Iterator[ArchivedMessage]:
    """Yield the messages with these IDs that still have content, oldest first. Raises ArchiveUnreadableError."""
    rows = ArchivedMessage.objects.order_by("pk")
    for page in batched(sorted(ids), _IDS_PER_QUERY, strict=False):
        sizes = rows.filter(match_ids(page)).values_list("pk", CONTENT_SIZE)
        for batch in split_ids_into_batches(sizes, _IDS_PER_QUERY):
            yield from load_contents(rows.filter(match_ids(batch)), skips_damaged=skips_damaged)


def claim_messages_for_sending(ids: Sequence[int], job: Job | None) -> set[int]:
    """Mark archived messages as being sent, and return the IDs of those claimed. Lock the queue's keys first."""
    messages = ArchivedMessage.objects.filter(match_ids(ids))
    if messages.filter(match_unindexed("place", Place.HERE)).update(place=Place.LEAVING, job=job) == len(ids):
        return set(ids)
    return set(messages.filter(place=Place.LEAVING, job=job).values_list("pk", flat=True))


def get_unacknowledged_messages(broker: Broker, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return the archived messages that the broker may deliver again, because their acks may have been lost."""
    return ArchivedMessage.objects.filter(broker=broker, vhost=vhost, queue=queue, acknowledged=False).order_by("id")


def update_in_batches(messages: QuerySet[ArchivedMessage], **changes: bool) -> None:
    """Update one queue's rows in small transactions, because other writers have to wait."""
    ids = list(messages.values_list("pk", flat=True))
    for first in range(0, len(ids), 900):
        with transaction.atomic():
            for queue in ArchivedMessage.objects.filter(pk=ids[first]).values_list("broker_id", "vhost", "queue"):
                segments.lock_keys(*queue)
            ArchivedMessage.objects.filter(match_ids(ids[first : first + 900])).update(**changes)


def load_possible_redeliveries(broker: Broker, vhost: str, queue: str) -> set[bytes]:
    """Return the digests of the archived messages that the broker may redeliver.

    As a side effect, their `read_since` flag is set, so that they can be told apart from messages archived later.
    """
    rows = get_unacknowledged_messages(broker, vhost, queue)
    digests = set(map(bytes, rows.values_list("digest", flat=True).iterator()))
    if digests:
        update_in_batches(rows.filter(read_since=None), read_since=True)
    return digests


def restore_unconfirmed_messages(broker: Broker, vhost: str, queue: str) -> None:
    """Return messages to the archive if their republishing was interrupted before the broker confirmed it."""
    ArchivedMessage.objects.filter(broker=broker, vhost=vhost, queue=queue, place=Place.LEAVING, job=None).update(
        place=Place.HERE, note=IN_DOUBT
    )


def read_delivery_count(message: Delivery) -> int | None:
    """Return a message's x-delivery-count, or None if it has none."""
    if b"x-delivery-count" not in message.properties:
        return None
    try:
        return get_delivery_count(decode_headers(message.properties))
    except CodecError:
        return None
