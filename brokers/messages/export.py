"""Reading letters for a file or a pipe.

They are returned to their queue where that is harmless, and else taken into the inbox where that is allowed.
"""

from __future__ import annotations

from dataclasses import dataclass

from brokers.messages import inbox
from brokers.messages.identity import COUNT_HEADERS
from brokers.messages.look import FoundLetter, LookRefusedError, look
from brokers.messages.look_plan import Method
from brokers.messages.models import InboxLetter
from brokers.messages.spool import Spool
from brokers.messages.streams import Start
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import edited
from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True)
class ExportReport:
    """How many letters were read, and how many of them are in the inbox now. `fewer` says why there are not all."""

    read: int
    taken: int = 0
    fewer: str = ""


def export(
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    spool: Spool,
    by_whom: str,
    *,
    offset: Start = None,
    take: bool = False,
) -> ExportReport:
    """Read letters into a spool. With `take`, those that can't be returned go to the inbox.

    Raises what `look` does, and OSError where the disk is full; the letters are back in their queue then.
    """
    try:
        report = look(broker, vhost, queue, max_count, offset, by_whom=by_whom, each=spool.add)
    except LookRefusedError as refused:
        if not take or refused.plan.method is not Method.TAKE:
            raise
        return _take(broker, vhost, queue, max_count, spool, by_whom)
    if not take or not report.must_take:
        return ExportReport(report.count, report.taken, report.fewer)
    rest = _take(broker, vhost, queue, max_count - report.count, spool, by_whom)
    return ExportReport(report.count + rest.read, report.taken + rest.taken, rest.fewer)


def from_inbox(position: int, row: InboxLetter) -> FoundLetter:
    """Return a letter of the inbox as a look shows one."""
    properties = edited(bytes(row.properties), drop_headers=COUNT_HEADERS)
    letter = Letter(bytes(row.exchange), bytes(row.routing_key), properties, bytes(row.body))
    return FoundLetter(position, letter, row.redelivered, row.delivery_count, inbox_id=row.pk)


def _take(broker: Broker, vhost: str, queue: str, max_count: int, spool: Spool, by_whom: str) -> ExportReport:
    taken = inbox.take(broker, vhost, queue, max_count, by_whom)
    for first in range(0, len(taken.ids), 100):
        for row in InboxLetter.objects.filter(pk__in=taken.ids[first : first + 100]).order_by("pk"):
            spool.add(from_inbox(spool.count + 1, row))
    return ExportReport(len(taken.ids), len(taken.ids), taken.fewer)
