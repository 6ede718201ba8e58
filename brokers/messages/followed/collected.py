"""Reports which queues Warren collects, without querying a broker."""

from django.db.models import QuerySet

from brokers.messages.followed.models import AutoScanSchedule, CollectedQueue, FollowMode
from brokers.messages.store.space import count_messages_by_queue
from brokers.registry.models import Broker


def get_collected_queues() -> QuerySet[CollectedQueue]:
    """Return the confirmed queues, including those whose collecting has stopped for now."""
    return CollectedQueue.objects.filter(rule__mode=FollowMode.COLLECT)


def is_collected(broker_id: int, vhost: str, queue: str) -> bool:
    return get_collected_queues().filter(broker=broker_id, vhost=vhost, queue=queue).exists()


def load_collected_counts(broker: Broker) -> dict[tuple[str, str], int]:
    """Return the number of archived messages of every collected queue, by vhost and name."""
    queues = list(get_collected_queues().filter(broker=broker).values_list("vhost", "queue"))
    if not queues:
        return {}
    counts = count_messages_by_queue(broker.pk)
    return {key: counts[key] for key in queues}


def request_collecting(broker_id: int, vhost: str, queue: str) -> None:
    """Give a collected queue its turn now, instead of when its metrics show new messages."""
    CollectedQueue.objects.filter(broker=broker_id, vhost=vhost, queue=queue, reason="").update(attempted_ms=0)
    AutoScanSchedule.objects.filter(broker=broker_id).update(collect_due_ms=0)
