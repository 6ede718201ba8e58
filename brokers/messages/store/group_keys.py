"""Sets `ArchivedMessage.group_key`. The archive's scan keeps it current, and computes it for a backlog."""

from collections.abc import Mapping, Sequence
from typing import Final

from django.db import transaction

from brokers.core.large_tables import match_ids
from brokers.messages.content.reading import ContentReader
from brokers.messages.models import ArchivedMessage
from brokers.messages.store.segments import lock_keys
from brokers.rabbitmq.amqp.channel import Delivery

# Only a backlog fills batches of this size.
_BACKLOG_BATCH: Final = 100


def compute_initial_group_keys(reader: ContentReader, messages: Sequence[Delivery]) -> list[str]:
    if len(messages) >= _BACKLOG_BATCH:
        return [""] * len(messages)
    return [reader.read(message).group_key for message in messages]


def save_group_keys(broker_id: int, vhost: str, queue: str, ids_by_key: Mapping[str, list[int]]) -> None:
    if not ids_by_key:
        return
    with transaction.atomic():
        lock_keys(broker_id, vhost, queue)
        for key, ids in ids_by_key.items():
            ArchivedMessage.objects.filter(match_ids(ids)).exclude(group_key=key).update(group_key=key)
