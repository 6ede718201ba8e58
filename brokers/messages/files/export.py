"""Exports a queue's messages to a file or pipe.

After they are read, the messages are requeued. Messages that can't be requeued safely are archived instead, if the
caller allows it.
"""

from contextlib import suppress
from dataclasses import dataclass, replace

from brokers.core.units.plurals import format_message_count
from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.errors import InexactExportError, MaskedExportError
from brokers.messages.files.spool import Spool
from brokers.messages.identity import COUNT_HEADERS
from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.peek.reach import predict_scan_reach
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.reading.peek.streams import Start
from brokers.messages.reading.queues.planning import PeekMethod
from brokers.messages.reading.read_decision import PeekRefusedError, decide_read
from brokers.messages.store.contents import read_content
from brokers.messages.store.storage import iter_loaded_messages
from brokers.rabbitmq.amqp.properties import edit_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True)
class ExportReport:
    """`archived` is a part of `read`. If fewer messages were read than requested, `fewer` tells the user why."""

    read: int
    archived: int = 0
    fewer: str = ""
    is_memory_limited: bool = False
    order_kept: bool = True
    # Redelivered messages that were removed from the queue without being exported.
    safety_copies: int = 0


def export_messages(
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    spool: Spool,
    by_whom: str,
    *,
    offset: Start = None,
    archive_if_needed: bool = False,
    archive: bool = False,
    allow_policy: bool | None = None,
    allow_masks: bool = False,
) -> ExportReport:
    """Copy up to `max_count` messages from a queue into the temporary file `spool`.

    `archive_if_needed` archives the messages that can't be requeued safely, and `archive` archives all of them.
    Raises the same errors as `peek_queue`, or OSError if the disk is full. An error doesn't lose messages.

    Unless `allow_masks` is true, a message with masked values raises MaskedExportError. If a peek can find it, that
    happens before anything is archived.
    """
    reader = load_content_reader(queue)
    if allow_masks:
        reader = reader.without_masking()
    if archive:
        if reader.has_masking_rules:
            _peek_for_masks(broker, vhost, queue, max_count, by_whom, reader, allow_policy=allow_policy)
        return _archive_and_export_messages(broker, vhost, queue, max_count, spool, by_whom, reader)
    try:
        report = peek_queue(
            broker, vhost, queue, max_count, offset, by_whom=by_whom, allow_policy=allow_policy, each=spool.add
        )
    except PeekRefusedError as refused:
        if not archive_if_needed or refused.plan.method is not PeekMethod.ARCHIVE:
            raise
        return _archive_and_export_messages(broker, vhost, queue, max_count, spool, by_whom, reader)
    if report.obstacle:
        raise InexactExportError(report.obstacle)
    _require_no_masks(spool, reader)
    if not archive_if_needed or not report.must_archive:
        return ExportReport(
            report.count, report.archived, report.fewer, report.memory_limit is not None, report.order_kept
        )
    rest = _archive_and_export_messages(broker, vhost, queue, max_count - report.count, spool, by_whom, reader)
    if rest.fewer and not report.order_kept:
        rest = replace(rest, fewer=f"{rest.fewer} {REORDERED}")
    return replace(
        rest, read=report.count + rest.read, archived=report.archived + rest.archived, order_kept=report.order_kept
    )


def to_peeked_message(position: int, row: ArchivedMessage) -> PeekedMessage:
    content = read_content(row)
    properties = edit_properties(content.properties, drop_headers=COUNT_HEADERS)
    message = RawMessage(content.exchange, content.routing_key, properties, content.body)
    return PeekedMessage(position, message, row.redelivered, row.delivery_count, archive_id=row.pk)


def _archive_and_export_messages(
    broker: Broker, vhost: str, queue: str, max_count: int, spool: Spool, by_whom: str, reader: ContentReader
) -> ExportReport:
    archived = archiving.archive_messages(broker, vhost, queue, max_count, by_whom)
    for row in iter_loaded_messages(archived.ids, skips_damaged=False):
        spool.add(to_peeked_message(spool.count + 1, row))
    _require_no_masks(spool, reader)
    return ExportReport(len(archived.ids), len(archived.ids), archived.fewer, safety_copies=archived.again)


def _peek_for_masks(
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    by_whom: str,
    reader: ContentReader,
    *,
    allow_policy: bool | None,
) -> None:
    """Check the messages while they are still in their queue, if a peek is harmless. Raises MaskedExportError."""
    decision = decide_read(broker, vhost, queue, max_count, allow_policy=allow_policy)
    if decision.is_harmless and predict_scan_reach(broker, decision).is_complete:
        with Spool() as spool, suppress(PeekRefusedError):
            peek_queue(broker, vhost, queue, max_count, by_whom=by_whom, allow_policy=allow_policy, each=spool.add)
            _require_no_masks(spool, reader)


def _require_no_masks(spool: Spool, reader: ContentReader) -> None:
    if not reader.has_masking_rules:
        return
    # Iterating to the end leaves the spool ready for more messages.
    if any(reader.read(message.raw).masked_value_count for message in spool):
        archived = sum(message.archive_id is not None for message in spool)
        raise MaskedExportError(
            f"Warren's archive now has {format_message_count(archived)} of this export." if archived else ""
        )
