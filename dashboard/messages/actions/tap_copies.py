"""Stores the messages that may have reached only a tap as safety copies, and reports them."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from django.db import DatabaseError, transaction

from brokers.core.units.plurals import format_message_count
from brokers.messages.archive.durable_commits import durable_commits
from brokers.messages.archive.safety_copies import ONLY_TAPPED, store_safety_copies
from brokers.messages.content.decoding.selection import BodyHints
from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.tap.custody import Custody, Stranded
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, act

MAX_KEPT: Final = 10_000
MAX_KEPT_BYTES: Final = 32 << 20

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CopyCounts:
    kept: int = 0
    not_kept: int = 0
    has_uncounted: bool = False

    def __add__(self, other: CopyCounts) -> CopyCounts:
        has_uncounted = self.has_uncounted or other.has_uncounted
        return CopyCounts(self.kept + other.kept, self.not_kept + other.not_kept, has_uncounted)

    def describe(self) -> str:
        if self == CopyCounts():
            return ""
        parts = ["A binding disappeared or couldn’t be checked, so messages may have reached only the tap."]
        if self.kept:
            parts.append(f"Warren kept {format_message_count(self.kept)} in the archive. Some may be duplicates.")
        if self.not_kept:
            parts.append(f"{format_message_count(self.not_kept)} couldn’t be kept, and may be lost.")
        if self.has_uncounted:
            parts.append("RabbitMQ may have dropped an unknown number before Warren read them.")
        return " ".join(parts)


class CopyKeeper:
    """Keeps one tap's safety copies, even if its user has left or lost the permission to see them."""

    def __init__(self, actor: Actor, broker: Broker, vhost: str) -> None:
        self.counts = CopyCounts()
        self._actor = actor
        self._broker = broker
        self._vhost = vhost
        self._size = 0

    def describe(self) -> str:
        return self.counts.describe()

    def keep(self, custody: Custody) -> None:
        while custody.stranded:
            self._keep_batch(custody.stranded.popleft())

    def _keep_batch(self, stranded: Stranded) -> None:
        candidates = stranded.messages[: MAX_KEPT - self.counts.kept]
        fitting = sum(self._size + size <= MAX_KEPT_BYTES for size in accumulate(one.size for one in candidates))
        copies = [(message, ONLY_TAPPED) for message in candidates[:fitting]]
        total = len(stranded.messages) + stranded.dropped
        counts = CopyCounts(0, total, stranded.has_uncounted)
        try:
            queue = find_queue_with_decoder(load_content_reader(), stranded.queues) or min(stranded.queues)
            with act(
                self._actor, "letters.tap_copies", needs=None, broker=self._broker, vhost=self._vhost, subject=queue
            ) as done:
                try:
                    with durable_commits(), transaction.atomic():
                        store_safety_copies(self._broker, self._vhost, queue, copies, self._actor.who)
                except Exception:
                    logger.exception("Could not store a live tap's safety copies.")
                else:
                    counts = CopyCounts(fitting, total - fitting, stranded.has_uncounted)
                    self._size += sum(message.size for message, _ in copies)
                done.detail = counts.describe()
        except DatabaseError:
            logger.exception("Could not write to the audit log: %s", counts.describe())
        finally:
            self.counts += counts


def find_queue_with_decoder(reader: ContentReader, queues: Iterable[str]) -> str:
    """Return the first queue that has a decoding rule, or "". Masking depends on how a message is decoded."""
    decoders = reader.settings.decoders
    return next((name for name in sorted(queues) if decoders.select_decoder(BodyHints(queues=(name,)))), "")
