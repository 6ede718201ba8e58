"""Reads what the last poll stored about some queues, without loading a snapshot."""

from collections.abc import Collection

from brokers.registry.details import QueueDetail, decode_queue_detail
from brokers.registry.models import BrokerObject


def load_queue_details(broker_id: int, vhost: str, names: Collection[str]) -> list[QueueDetail]:
    rows = BrokerObject.objects.filter(broker=broker_id, kind="queue", vhost=vhost, name__in=names)
    return [decode_queue_detail(bytes(one)) for one in rows.values_list("detail", flat=True)]
