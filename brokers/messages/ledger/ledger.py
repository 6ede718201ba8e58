"""A replay's write-ahead log, which shows after a crash which messages may have been sent.

Each batch of messages is logged before it is published. The results are logged once the broker confirms the batch. Only
then are the messages removed from their queue or the archive.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

import msgspec
from django.db import transaction
from django.db.models import Q

from brokers.core import clock
from brokers.messages.ledger.state import load_state
from brokers.messages.models import LedgerBatch


class MessageOutcome(IntEnum):
    """The outcome of one message in a replay."""

    INTENT = 0  # possibly published, but not confirmed
    SENT = 1  # confirmed and not returned
    DOUBT = 2  # needs a user's decision
    UNROUTABLE = 3  # returned because no queue matched
    REFUSED = 4  # rejected by the broker
    HELD = 5  # never published; `note` says why
    ARRIVED = 6  # was in doubt; a user marked it as arrived
    SENT_AGAIN = 7  # was in doubt; a user had it resent
    DELETED = 8  # permanently removed from its queue, as requested
    MISSING = 9  # was in doubt; no longer in its queue when a user tried to resolve it
    FOUND = 10  # was in doubt; found at its target, but not yet removed from the source
    STORED = 11  # was in doubt; now in the archive with a note
    SENT_BEFORE = 12  # already handled earlier, then redelivered; `note` says where it is

    @property
    def description(self) -> str:
        return _WORDS[self]


_WORDS = {
    MessageOutcome.INTENT: "being sent",
    MessageOutcome.SENT: "sent",
    MessageOutcome.DOUBT: "in doubt (may have been sent)",
    MessageOutcome.UNROUTABLE: "not routed to any queue",
    MessageOutcome.REFUSED: "rejected by the broker",
    MessageOutcome.HELD: "held back",
    MessageOutcome.ARRIVED: "counted as arrived",
    MessageOutcome.SENT_AGAIN: "sent again",
    MessageOutcome.DELETED: "deleted",
    MessageOutcome.MISSING: "no longer in its queue",
    MessageOutcome.FOUND: "sent",
    MessageOutcome.STORED: "in doubt, archived",
    MessageOutcome.SENT_BEFORE: "handled earlier",
}
# Messages with these outcomes are still in the source queue or the archive.
STAYS = frozenset(
    {
        MessageOutcome.INTENT,
        MessageOutcome.DOUBT,
        MessageOutcome.UNROUTABLE,
        MessageOutcome.REFUSED,
        MessageOutcome.HELD,
    }
)
# Messages with these outcomes have reached their target.
ARRIVED = (MessageOutcome.SENT, MessageOutcome.SENT_AGAIN, MessageOutcome.FOUND, MessageOutcome.ARRIVED)
# Messages with these outcomes were never acknowledged, so they stay in the source unless someone else consumes them.
STANDS = STAYS | {MessageOutcome.FOUND}
# Messages with these outcomes were acknowledged at the source.
LEFT = frozenset(
    {
        MessageOutcome.SENT,
        MessageOutcome.ARRIVED,
        MessageOutcome.SENT_AGAIN,
        MessageOutcome.DELETED,
        MessageOutcome.STORED,
        MessageOutcome.SENT_BEFORE,
    }
)


class Repeat(IntEnum):
    """The reason why a replay didn't publish a message: it, or an identical one, may have been handled before."""

    NO = 0
    REDELIVERED = 1  # came back after the replay had counted the queue, so it is not part of that count
    HANDLED_EARLIER = 2  # an earlier job sent, deleted or archived it
    IN_ARCHIVE = 3  # the archive still has it


REDELIVERED_NOTE = "It may have been sent before: its queue gave it back after a connection or a broker had failed."


class Entry(msgspec.Struct, array_like=True, gc=False):
    """A replayed message and its destination, as stored in the replay's log."""

    digest: bytes
    exchange: bytes
    routing_key: bytes
    size: int
    redelivered: bool
    delivery_count: int | None
    # How often the message was replayed before.
    replays: int = 0
    message_id: bytes = b""
    note: str = ""
    # The deduplication key that the replay adds for consumers.
    key: bytes = b""
    # A hash of the message that doesn't change when the message is dead-lettered.
    lasting: bytes = b""
    publish_id: bytes = b""
    repeat: Repeat = Repeat.NO
    # Identifies a repeated failure if the consumer's library drops headers.
    body_id: bytes = b""
    # The message was put back in its queue with the same digest.
    is_unchanged: bool = False
    # The TTL that the message had in the archive, for its undo copy.
    ttl_ms: int | None = None
    # An undo copy has no row, so the ledger keeps its `Doubt`.
    doubt: str = ""
    # The `hash_original_body` of what was sent, if that differs from the stored body.
    sent_body: bytes = b""


@dataclass(frozen=True, slots=True)
class LoggedMessage:
    """A message in a replay's log, with its outcome, its batch number and its index in the batch."""

    batch: int
    place: int
    entry: Entry
    outcome: MessageOutcome
    written_ms: int
    settled_ms: int | None

    @property
    def position(self) -> tuple[int, int]:
        return self.batch, self.place


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[Entry])


def log_message_batch(job_id: int, number: int, entries: Sequence[Entry], outcomes: bytes) -> None:
    """Record a batch of messages in the replay's log before they are published."""
    LedgerBatch.objects.create(
        job_id=job_id, number=number, written_ms=clock.now_ms(), entries=_encoder.encode(entries), outcomes=outcomes
    )


def save_batch_outcomes(job_id: int, number: int, outcomes: bytes) -> None:
    LedgerBatch.objects.filter(job_id=job_id, number=number).update(outcomes=outcomes, settled_ms=clock.now_ms())


def delete_logged_batch(job_id: int, number: int) -> None:
    """Delete a batch from the replay's log because its messages were never published."""
    LedgerBatch.objects.filter(job_id=job_id, number=number).delete()


def update_message_outcomes(job_id: int, outcomes: Mapping[tuple[int, int], MessageOutcome]) -> None:
    """Update the outcomes of individual messages, keyed by (batch number, index in the batch)."""
    places: defaultdict[int, dict[int, MessageOutcome]] = defaultdict(dict)
    for (batch, place), outcome in outcomes.items():
        places[batch][place] = outcome
    with transaction.atomic():
        for row in LedgerBatch.objects.select_for_update().filter(job_id=job_id, number__in=list(places)):
            codes = bytearray(row.outcomes)
            for place, outcome in places[row.number].items():
                codes[place] = outcome
            save_batch_outcomes(job_id, row.number, bytes(codes))


def erase_ids_and_keys(job_id: int, digests: Collection[bytes]) -> None:
    """Erase some messages' IDs and routing keys. Crash recovery still needs the key of a message in doubt."""
    for batch in LedgerBatch.objects.filter(job_id=job_id).iterator(chunk_size=50):
        entries = _decoder.decode(bytes(batch.entries))
        for entry, outcome in zip(entries, bytes(batch.outcomes), strict=True):
            if entry.digest in digests and outcome not in {MessageOutcome.INTENT, MessageOutcome.DOUBT}:
                entry.message_id = entry.routing_key = b""
        if any(entry.digest in digests for entry in entries):
            LedgerBatch.objects.filter(pk=batch.pk).update(entries=_encoder.encode(entries))


def get_next_batch_number(job_id: int) -> int:
    last = LedgerBatch.objects.filter(job_id=job_id).order_by("-number").values_list("number", flat=True).first()
    return 0 if last is None else last + 1


def get_highest_delivery_count(job_id: int) -> int | None:
    """Return the highest delivery count among a replay's logged messages, or None if there are none."""
    return max((line.entry.delivery_count or 0 for line in iter_logged_messages(job_id)), default=None)


def find_send_ms(job_id: int, publish_id: bytes) -> int | None:
    """Return when a job logged the publish with this ID, or None if it has none."""
    if not publish_id:
        return None
    batches = LedgerBatch.objects.filter(job_id=job_id).values_list("written_ms", "entries").iterator(chunk_size=50)
    encoded = _encoder.encode(publish_id)
    return next((written_ms for written_ms, entries in batches if encoded in bytes(entries)), None)


def count_outcomes(job_id: int) -> Counter[MessageOutcome]:
    by_code: Counter[int] = Counter()
    for outcomes in LedgerBatch.objects.filter(job_id=job_id).values_list("outcomes", flat=True).iterator():
        by_code.update(bytes(outcomes))
    return Counter({MessageOutcome(code): number for code, number in by_code.items()})


def count_first_deliveries(job_id: int) -> int:
    """Count a replay's logged messages, without those that a crash brought back."""
    return sum(line.entry.repeat is not Repeat.REDELIVERED for line in iter_logged_messages(job_id))


def count_messages_archived_by_job(job_id: int, progress: Mapping[str, Any]) -> int:
    """The count includes unselected messages that had to be archived at their delivery limit."""
    return count_outcomes(job_id)[MessageOutcome.DELETED] + load_state(progress).archived_at_limit


def mark_pending_messages_as_possibly_sent(job_id: int) -> list[int]:
    """Mark an interrupted replay's unconfirmed messages as possibly sent, and return their batch numbers."""
    batches = list(LedgerBatch.objects.filter(job_id=job_id, settled_ms=None))
    for batch in batches:
        save_batch_outcomes(
            job_id,
            batch.number,
            bytes(batch.outcomes).replace(bytes((MessageOutcome.INTENT,)), bytes((MessageOutcome.DOUBT,))),
        )
    return [batch.number for batch in batches]


def iter_logged_messages(
    job_id: int, outcomes: Iterable[MessageOutcome] | None = None, which: Q | None = None
) -> Iterator[LoggedMessage]:
    """Yield a replay's logged messages, oldest first. `outcomes` selects messages, and `which` whole batches."""
    chosen = None if outcomes is None else frozenset(outcomes)
    batches = LedgerBatch.objects.filter(which or Q(), job_id=job_id).order_by("number")
    for batch in batches.iterator(chunk_size=50):
        codes = bytes(batch.outcomes)
        if chosen is not None and chosen.isdisjoint(codes):
            continue
        entries = _decoder.decode(bytes(batch.entries))
        for place, entry in enumerate(entries):
            outcome = MessageOutcome(codes[place])
            if chosen is None or outcome in chosen:
                yield LoggedMessage(batch.number, place, entry, outcome, batch.written_ms, batch.settled_ms)
