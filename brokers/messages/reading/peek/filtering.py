"""Filters and counts a queue's messages without storing them, for the Messages tab and for MCP.

Memory use doesn't grow with the number of messages. Not to be confused with `brokers.messages.jobs.peek`, which stores
copies of dead-letter queues.
"""

from collections import Counter
from dataclasses import dataclass
from typing import Final

from brokers.messages.content.grouping import Group
from brokers.messages.content.reading import Content, ContentReader, load_queue_reader
from brokers.messages.content.replay_headers import read_replay_id
from brokers.messages.ledger import dead_lettered_again
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport
from brokers.registry.models import Broker

# Messages in any further groups only count as matches.
MOST_GROUPS: Final = 500
# The maximum total size of the messages kept for display.
_KEPT_BYTES: Final = 32 << 20


@dataclass(slots=True)
class GroupStats:
    """`sample` is the position of the group's first message in the queue."""

    group: Group
    sample: int
    count: int = 0


@dataclass(frozen=True, slots=True)
class Scan:
    """One page of a queue's matching messages. `matching` counts all matches, and `groups` has them largest first."""

    peek: PeekReport
    groups: tuple[GroupStats, ...]
    messages: tuple[PeekedMessage, ...]
    matching: int = 0


@dataclass(frozen=True, slots=True)
class PeekFilter:
    """Filters peeked messages by text or digest, and selects a page of the results.

    `skip` is the page's offset and `keep` is its maximum length. A page of large messages may be shorter.
    """

    text: str = ""
    digest: str = ""
    skip: int = 0
    keep: int = 0

    def matches(self, message: PeekedMessage, content: Content) -> bool:
        """Return whether a message matches the filter. The text search sees only the masked `content`."""
        return (not self.text or content.contains_text(self.text)) and (
            not self.digest or message.digest == self.digest
        )


def peek_and_group_messages(
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    *,
    which: PeekFilter | None = None,
    by_whom: str = "",
    allow_policy: bool | None = None,
) -> Scan:
    """Peek at a queue, group the matching messages by how they failed, and return one page of them.

    Raises PeekRefusedError, QueueBusyError or BrokerError.
    """
    scanner = _Scanner(which or PeekFilter(), load_queue_reader(broker.pk, vhost, queue))
    sent_by: Counter[str] = Counter()

    def add_message(message: PeekedMessage) -> None:
        sent_by[read_replay_id(message.raw.properties)] += 1
        scanner.add(message)

    peek = peek_queue(broker, vhost, queue, max_count, by_whom=by_whom, allow_policy=allow_policy, each=add_message)
    # Tell earlier replays which of their messages have failed again.
    dead_lettered_again.record_repeated_failure_counts(sent_by, broker.pk, vhost, queue)
    return scanner.build_result(peek)


def group_peeked_messages(peek: PeekReport, which: PeekFilter, reader: ContentReader) -> Scan:
    scanner = _Scanner(which, reader)
    for message in peek.messages:
        scanner.add(message)
    return scanner.build_result(peek)


class _Scanner:
    """Filters and counts peeked messages as they arrive."""

    def __init__(self, which: PeekFilter, reader: ContentReader) -> None:
        self._reader = reader
        self._which = which
        self._groups: dict[str, GroupStats] = {}
        self._messages: list[PeekedMessage] = []
        self._matching = 0
        self._room = _KEPT_BYTES

    def add(self, message: PeekedMessage) -> None:
        raw, which = message.raw, self._which
        content = self._reader.read(raw)
        if not which.matches(message, content):
            return
        self._matching += 1
        key = content.group_key
        if key not in self._groups and len(self._groups) < MOST_GROUPS:
            self._groups[key] = GroupStats(content.failure_group, message.position)
        if key in self._groups:
            self._groups[key].count += 1
        if self._matching > which.skip and len(self._messages) < which.keep and self._room > 0:
            self._messages.append(message)
            # A message that doesn't fit starts the next page.
            self._room -= len(raw.properties) + len(raw.body)

    def build_result(self, peek: PeekReport) -> Scan:
        groups = sorted(self._groups.values(), key=lambda one: -one.count)
        return Scan(peek, tuple(groups), tuple(self._messages), self._matching)
