"""What the upgrade tests run with today's code, in a process of its own."""

from __future__ import annotations

import os
import signal
from itertools import count

from django.db.models import F

from brokers.core.older_releases import SILENCE_MS
from brokers.messages.archive import conversion, segments, upkeep
from brokers.messages.archive.archiving import archive_messages
from brokers.messages.archive.storage import insert_messages
from brokers.messages.models import Place
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker
from dashboard.core.config.keys.models import ProcessKeys
from tests.install.backup.stored import store_undo


def archive(vhost: str, max_count: int) -> None:
    archive_messages(Broker.objects.get(), vhost, "orders.dlq", max_count, "ann")


def convert() -> tuple[int, int]:
    """Return the number of unconverted rows before and after."""
    before = conversion.get_unconverted_rows().count()
    upkeep.convert_old_rows()
    return before, conversion.get_unconverted_rows().count()


def convert_until_killed() -> None:
    """Convert one row at a time, and die in the transaction of the third message, after writing its segment."""
    write = conversion.write_rows_to_segments
    numbers = count(1)

    def write_and_die(queue, rows) -> None:
        write(queue, rows)
        if rows and next(numbers) == 3:
            os.kill(os.getpid(), signal.SIGKILL)

    # A process that was slow to stop leaves its row behind. Age the row instead of waiting for it to expire.
    ProcessKeys.objects.update(seen_ms=F("seen_ms") - SILENCE_MS)
    segments.SEGMENT_MESSAGES = 1
    conversion.write_rows_to_segments = write_and_die
    upkeep.convert_old_rows()


def store_copies(vhost: str) -> None:
    copy = Delivery(1, False, b"orders", b"created", b"\0\0", b'{"order": 99}')
    insert_messages(Broker.objects.get(), vhost, "orders.dlq", [copy], "ann", place=Place.COPY)
    store_undo(Broker.objects.get(), "Delete", "undo")
