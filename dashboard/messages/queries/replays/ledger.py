"""Reads a replay's ledger, which is the log of every message that it handled.

The ledger is stored in batches, and only the batches that are needed are decoded.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

import msgspec
from django.db.models import QuerySet

from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.reading import ContentReader
from brokers.messages.index.originals import OriginalFinder
from brokers.messages.ledger.ledger import Entry, MessageOutcome, count_outcomes
from brokers.messages.models import LedgerBatch
from brokers.rabbitmq.amqp.properties import Properties, encode_properties, get_text_property
from brokers.rabbitmq.amqp.raw_message import RawMessage as Message
from dashboard.messages.queries.replays.visible_replays import Replay

# The outcome names used in the API, URLs and exports.
NAMES = {outcome: outcome.name.lower() for outcome in MessageOutcome} | {
    MessageOutcome.INTENT: "sending",
    MessageOutcome.DOUBT: "in_doubt",
}
BY_NAME = {name: outcome for outcome, name in NAMES.items()}
# Unconfirmed outcomes, including those that a user resolved.
NOT_CONFIRMED = tuple(
    outcome for outcome in NAMES if outcome not in {MessageOutcome.SENT, MessageOutcome.DELETED, MessageOutcome.FOUND}
)

_entries = msgspec.msgpack.Decoder(list[Entry])


@dataclass(frozen=True, slots=True)
class LedgerMessage:
    """A ledger entry, which was created at `written_ms` and got its outcome at `settled_ms`."""

    line: str
    outcome: MessageOutcome
    exchange: str
    routing_key: str
    message_id: str
    digest: str
    size: int
    replays: int
    note: str
    written_ms: int
    settled_ms: int | None
    replay_key: str = ""

    def with_masks(self, reader: ContentReader, original: Message | None) -> LedgerMessage:
        """Return a copy with its ID and routing key masked by the current rules.

        Both can repeat the value of a masked field, which only the `original` message shows.
        """
        message_id, key = self.message_id, self.routing_key
        if original is not None:
            masked = reader.read(replace(original, routing_key=key.encode())).masked_message
            if masked.properties != original.properties and MASK not in message_id:
                message_id = message_id and (_read_message_id(masked) or MASK)
            # The default exchange's routing key is a queue name.
            key = masked.routing_key.decode(errors="replace") if self.exchange else key
            return replace(self, message_id=message_id, routing_key=key)
        if reader.has_field_rule_newer_than(0):
            key = MASK if self.exchange and key else reader.mask_text(key)
            return replace(self, message_id=message_id and MASK, routing_key=key)
        properties = encode_properties(Properties(message_id=message_id.encode()[:255]))
        masked = reader.read(Message(b"", key.encode(), properties, b"")).masked_message
        return replace(
            self, message_id=_read_message_id(masked), routing_key=masked.routing_key.decode(errors="replace")
        )

    def without_target_details(self) -> LedgerMessage:
        """Return a copy for users who may not see where the message was sent."""
        return replace(self, exchange="", routing_key="", note="")

    @property
    def is_masked(self) -> bool:
        return MASK in self.message_id or MASK in self.routing_key

    @property
    def name(self) -> str:
        if not self.message_id:
            return self.digest[:8]
        return self.message_id if len(self.message_id) <= 13 else f"{self.message_id[:6]}…{self.message_id[-4:]}"


@dataclass(slots=True)
class LedgerMatches:
    """The result of a search by message ID. `masked_count` is the number of entries whose ID couldn't be compared."""

    messages: list[LedgerMessage]
    total: int = 0
    masked_count: int = 0


def read_ledger_messages(
    replay: Replay,
    outcomes: Collection[MessageOutcome] = (),
    *,
    start: int = 0,
    count: int | None = None,
    newest_first: bool = False,
) -> Iterator[LedgerMessage]:
    """Yield up to `count` entries from index `start`, without the details that the user may not see."""
    job_id = replay.job.pk
    chosen = bytes(outcomes)
    order = "-number" if newest_first else "number"
    left, skip = count, start
    numbers: list[tuple[int, int]] = []
    for number, codes in _get_ledger_batches(job_id).order_by(order).values_list("number", "outcomes").iterator():
        fitting = _count_matching_outcomes(bytes(codes), chosen)
        if skip >= fitting:
            skip -= fitting
            continue
        numbers.append((number, skip))
        if left is not None:
            left -= fitting - skip
            if left <= 0:
                break
        skip = 0
    originals = OriginalFinder(job_id, replay.job.broker_id or 0, replay.spec.vhost, replay.spec.queue)
    left = count
    for number, first in numbers:
        batch = _get_ledger_batches(job_id).get(number=number)
        lines = _decode_ledger_batch(batch, chosen, newest_first=newest_first)
        lines = lines[first:][:left]
        if left is not None:
            left -= len(lines)
        yield from _redact_lines(replay, batch, lines, originals)


def _redact_lines(
    replay: Replay, batch: LedgerBatch, lines: Sequence[LedgerMessage], originals: OriginalFinder
) -> Sequence[LedgerMessage]:
    if replay.hides_target:
        lines = [line.without_target_details() for line in lines]
    if replay.hides_ids:
        return [replace(line, message_id=line.message_id and MASK, replay_key="") for line in lines]
    if replay.is_ledger_revealed or not replay.reader.has_masking_rules:
        return lines
    found = originals.find_messages(batch, {bytes.fromhex(line.digest) for line in lines})
    return [line.with_masks(replay.reader, found.get(bytes.fromhex(line.digest))) for line in lines]


def find_ledger_messages(replay: Replay, message_id: str, count: int) -> LedgerMatches:
    """Find the entries with a message ID, or all entries if the ID is empty. Keep the first `count` of them."""
    if not message_id:
        return LedgerMatches(list(read_ledger_messages(replay, count=count)), count_ledger_entries(replay.job.pk))
    matches = LedgerMatches([])
    for message in read_ledger_messages(replay):
        if message.message_id == message_id:
            matches.total += 1
            if matches.total <= count:
                matches.messages.append(message)
        elif MASK in message.message_id:
            matches.masked_count += 1
    return matches


def filter_by_ids(messages: list[LedgerMessage], ids: str, *, excludes: bool) -> tuple[list[LedgerMessage], int]:
    """Filter by pasted message IDs or replay keys. Also return how many messages couldn't be compared."""
    wanted = {*re.split(r"[\s,;\"']+", ids), *map(str.strip, ids.splitlines())} - {""}
    known = messages
    if not any(one.replay_key in wanted for one in messages):
        # A message with a masked ID may or may not be in the list, so leave it out of both selections.
        known = [one for one in messages if MASK not in one.message_id]
    found = [one for one in known if wanted.isdisjoint((one.message_id, one.replay_key)) == excludes]
    return found, len(messages) - len(known)


def parse_ledger_entry_id(line: str) -> tuple[int, int]:
    """Split the ID of a replay log entry, such as `3-17`, into a batch number and an index. Raises ValueError."""
    batch, _, place = line.partition("-")
    return int(batch), int(place)


def count_ledger_entries(job_id: int, outcomes: Collection[MessageOutcome] = ()) -> int:
    """Count the messages in a replay's log, optionally only those with the given outcomes."""
    counts = count_outcomes(job_id)
    return sum(counts[outcome] for outcome in outcomes or counts)


def _read_message_id(message: Message) -> str:
    return (get_text_property(message.properties, "message_id") or b"").decode(errors="replace")


def _get_ledger_batches(job_id: int) -> QuerySet[LedgerBatch]:
    return LedgerBatch.objects.filter(job_id=job_id)


def _count_matching_outcomes(codes: bytes, chosen: bytes) -> int:
    return sum(map(codes.count, chosen)) if chosen else len(codes)


def _decode_ledger_batch(batch: LedgerBatch, chosen: bytes, *, newest_first: bool) -> Sequence[LedgerMessage]:
    codes = bytes(batch.outcomes)
    lines = [
        _build_ledger_message(batch, place, entry, MessageOutcome(codes[place]))
        for place, entry in enumerate(_entries.decode(bytes(batch.entries)))
        if not chosen or codes[place] in chosen
    ]
    return lines[::-1] if newest_first else lines


def _build_ledger_message(batch: LedgerBatch, place: int, entry: Entry, outcome: MessageOutcome) -> LedgerMessage:
    return LedgerMessage(
        line=f"{batch.number}-{place}",
        outcome=outcome,
        exchange=entry.exchange.decode(errors="replace"),
        routing_key=entry.routing_key.decode(errors="replace"),
        message_id=entry.message_id.decode(errors="replace"),
        digest=entry.digest.hex(),
        size=entry.size,
        replays=entry.replays,
        note=entry.note,
        written_ms=batch.written_ms,
        settled_ms=batch.settled_ms,
        replay_key=entry.key.decode(errors="replace"),
    )
