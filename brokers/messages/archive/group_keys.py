"""Sets `ArchivedMessage.group_key`. For a backlog, the archive's scan does, because it analyzes each message anyway."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from django.db import connection, transaction

from brokers.messages.archive.segments import lock_keys
from brokers.messages.content import ContentReader
from brokers.rabbitmq.amqp.channel import Delivery

# Only a backlog fills batches of this size.
_BACKLOG_BATCH: Final = 100


def compute_initial_group_keys(reader: ContentReader, messages: Sequence[Delivery]) -> list[str]:
    if len(messages) >= _BACKLOG_BATCH:
        return [""] * len(messages)
    return [reader.read(message).group_key for message in messages]


def save_missing_group_keys(broker_id: int, vhost: str, queue: str, keys: Sequence[tuple[str, int]]) -> None:
    """`keys` has pairs of a group key and a row ID."""
    if keys:
        with transaction.atomic(), connection.cursor() as cursor:
            lock_keys(broker_id, vhost, queue)
            cursor.executemany("UPDATE letters_inboxletter SET group_key = %s WHERE id = %s AND group_key = ''", keys)
