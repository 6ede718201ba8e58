"""Exports a queue's messages to a file or pipe.

After they are read, the messages are requeued. Messages that can't be requeued safely are archived instead, if the
caller allows it.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from brokers.messages.archive import archiving
from brokers.messages.archive.contents import read_content
from brokers.messages.archive.storage import iter_loaded_messages
from brokers.messages.files.spool import Spool
from brokers.messages.identity import COUNT_HEADERS
from brokers.messages.models import ArchivedMessage
from brokers.messages.peek.peeking import peek_queue
from brokers.messages.peek.planning import PeekMethod
from brokers.messages.peek.report import PeekedMessage
from brokers.messages.peek.streams import Start
from brokers.messages.reading.memory_budget import REORDERED
from brokers.messages.reading.read_decision import PeekRefusedError
from brokers.rabbitmq.amqp.properties import edit_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True)
class ExportReport:
    """The result of an export: how many messages were read, and how many of those were archived.

    If fewer messages were read than requested, `fewer` holds an explanation for the user.
    """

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
) -> ExportReport:
    """Copy up to `max_count` messages from a queue into the temporary file `spool`.

    `archive_if_needed` archives the messages that can't be requeued safely, and `archive` archives all of them.
    Raises the same errors as `peek_queue`, or OSError if the disk is full. An error doesn't lose messages.
    """
    if archive:
        return _archive_and_export_messages(broker, vhost, queue, max_count, spool, by_whom)
    try:
        report = peek_queue(
            broker, vhost, queue, max_count, offset, by_whom=by_whom, allow_policy=allow_policy, each=spool.add
        )
    except PeekRefusedError as refused:
        if not archive_if_needed or refused.plan.method is not PeekMethod.ARCHIVE:
            raise
        return _archive_and_export_messages(broker, vhost, queue, max_count, spool, by_whom)
    if not archive_if_needed or not report.must_archive:
        return ExportReport(
            report.count, report.archived, report.fewer, report.memory_limit is not None, report.order_kept
        )
    rest = _archive_and_export_messages(broker, vhost, queue, max_count - report.count, spool, by_whom)
    if rest.fewer and not report.order_kept:
        rest = replace(rest, fewer=f"{rest.fewer} {REORDERED}")
    return replace(
        rest, read=report.count + rest.read, archived=report.archived + rest.archived, order_kept=report.order_kept
    )


def to_peeked_message(position: int, row: ArchivedMessage) -> PeekedMessage:
    """Convert an archived message to a `PeekedMessage`."""
    content = read_content(row)
    properties = edit_properties(content.properties, drop_headers=COUNT_HEADERS)
    message = RawMessage(content.exchange, content.routing_key, properties, content.body)
    return PeekedMessage(position, message, row.redelivered, row.delivery_count, archive_id=row.pk)


def _archive_and_export_messages(
    broker: Broker, vhost: str, queue: str, max_count: int, spool: Spool, by_whom: str
) -> ExportReport:
    archived = archiving.archive_messages(broker, vhost, queue, max_count, by_whom)
    for row in iter_loaded_messages(archived.ids, skips_damaged=False):
        spool.add(to_peeked_message(spool.count + 1, row))
    return ExportReport(len(archived.ids), len(archived.ids), archived.fewer, safety_copies=archived.again)
