"""The timeline's hourly cleanup."""

from typing import Final

from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.metrics.series.levels import Level
from brokers.metrics.series.retention import get_broker_retention
from brokers.polling.models import BrokerEvent, PollState
from brokers.registry.models import Broker
from brokers.timeline.models import AffectedObject, ObservedChange, TemporaryQueueSummary

# For each broker. Some applications declare and delete durable queues all day.
MAX_AFFECTED_OBJECTS: Final = 200_000


def delete_old_changes() -> None:
    """Delete recorded changes after 400 days, or a broker's oldest sooner if it exceeds the limit on records."""
    delete_in_batches(TemporaryQueueSummary.objects.filter(end_ms__lt=clock.now_ms() - KEEPS_MS))
    for broker_id in Broker.objects.values_list("pk", flat=True):
        affected = AffectedObject.objects.filter(broker_id=broker_id)
        excess = affected.order_by("-at_ms").values_list("at_ms", flat=True)[MAX_AFFECTED_OBJECTS:][:1]
        cutoff_ms = max([clock.now_ms() - KEEPS_MS, *excess])
        delete_in_batches(affected.filter(at_ms__lt=cutoff_ms))
        delete_in_batches(ObservedChange.objects.filter(broker_id=broker_id, at_ms__lt=cutoff_ms))
        _delete_old_broker_events(broker_id)


def _delete_old_broker_events(broker_id: int) -> None:
    """Keep events as long as the metrics that they explain. Neither expires while the broker is unreachable."""
    polled_ms = PollState.objects.filter(broker_id=broker_id).values_list("last_ok_ms", flat=True).first() or 0
    cutoff_ms = polled_ms - max(KEEPS_MS, get_broker_retention(broker_id).get_duration_ms(Level.HOUR))
    old = BrokerEvent.objects.filter(broker_id=broker_id, at_ms__lt=cutoff_ms)
    delete_in_batches(old.exclude(end_ms__gte=cutoff_ms))
