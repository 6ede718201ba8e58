"""Letters that leave their queue for the inbox: stored and committed first, acknowledged only then."""

from __future__ import annotations

from collections.abc import Sequence

from django.db import transaction
from django.db.models import QuerySet

from brokers.jobs.models import Job
from brokers.leases import now_ms
from brokers.messages.durable_commits import durable
from brokers.messages.groups import group
from brokers.messages.identity import digest_of
from brokers.messages.models import InboxLetter, Place
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.rabbitmq.deaths import delivery_count
from brokers.registry.models import Broker

# Letters that are read out of the inbox at once have no more than this together.
_BATCH_BYTES = 32 << 20
# These notes are stored, and matched by their text: see `replay.inbox_source.doubt_of`.
IN_DOUBT = "This message may already be back in its queue: Warren stopped before the broker confirmed it."
MAY_BE_DOUBLE = (
    "Possible duplicate: an identical message was archived earlier, and Warren stopped before the broker confirmed "
    "its removal from the queue."
)
RESTORED = "Possibly already sent: a restored backup doesn't show what happened to this message afterward."


def waiting() -> QuerySet[InboxLetter]:
    """Return the archived messages whose content Warren still holds, including those that are being sent."""
    return InboxLetter.objects.filter(place__in=[Place.HERE, Place.LEAVING])


def store(
    broker: Broker, vhost: str, queue: str, letters: Sequence[Delivery], by_whom: str, notes: Sequence[str] = ()
) -> list[InboxLetter]:
    """Store letters of a queue in the inbox; return once they are surely on disk. `notes`: one a letter, or none."""
    taken_ms = now_ms()
    rows = [
        InboxLetter(
            broker=broker,
            vhost=vhost,
            queue=queue,
            taken_ms=taken_ms,
            taken_by=by_whom[:150],
            exchange=letter.exchange,
            routing_key=letter.routing_key,
            properties=letter.properties,
            body=letter.body,
            size=len(letter.body),
            group_key=group(letter.properties, letter.body).key,
            digest=digest_of(letter),
            redelivered=letter.redelivered,
            delivery_count=count_of(letter),
            note=notes[place] if notes else "",
        )
        for place, letter in enumerate(letters)
    ]
    with durable(), transaction.atomic():
        return InboxLetter.objects.bulk_create(rows, batch_size=200)


def batch(letters: QuerySet[InboxLetter], most: int) -> list[InboxLetter]:
    """Return the first letters, no more than fit into memory together; one at least, however large it is."""
    ids: list[int] = []
    left = _BATCH_BYTES
    for pk, size in letters.values_list("pk", "size")[:most]:
        left -= size
        if ids and left < 0:
            break
        ids.append(pk)
    return list(letters.filter(pk__in=ids))


def leaving(rows: Sequence[InboxLetter], job: Job | None) -> set[int]:
    """Note that letters are on their way out, and return the ids of those that nobody else has on theirs."""
    letters = InboxLetter.objects.filter(pk__in=[row.pk for row in rows])
    letters.filter(place=Place.HERE).update(place=Place.LEAVING, job=job)
    return set(letters.filter(place=Place.LEAVING, job=job).values_list("pk", flat=True))


def unacknowledged(broker: Broker, vhost: str, queue: str) -> QuerySet[InboxLetter]:
    """Return letters of a queue of which the broker may not have heard that they were taken: they may come again."""
    return InboxLetter.objects.filter(broker=broker, vhost=vhost, queue=queue, acknowledged=False).order_by("id")


def in_doubt(broker: Broker, vhost: str, queue: str) -> list[InboxLetter]:
    """Return the letters of a queue that may come again, without their content, and note that it is read from now on.

    Only those that are stored from now on have `read_since` unset.
    """
    rows = unacknowledged(broker, vhost, queue)
    letters = list(rows.defer("properties", "body"))
    if letters:
        rows.filter(read_since=None).update(read_since=True)
    return letters


def restore_unconfirmed(broker: Broker, vhost: str, queue: str) -> None:
    """Show letters again that were on their way back into their queue when the process died."""
    InboxLetter.objects.filter(broker=broker, vhost=vhost, queue=queue, place=Place.LEAVING, job=None).update(
        place=Place.HERE, note=IN_DOUBT
    )


def count_of(letter: Delivery) -> int | None:
    """Return a letter's delivery count, None where it bears none."""
    if b"x-delivery-count" not in letter.properties:
        return None
    try:
        return delivery_count(headers_of(letter.properties))
    except CodecError:
        return None
