"""Adds purges, and the messages that were deleted with a queue or vhost, to the timeline."""

from collections.abc import Mapping

from django.db import transaction

from brokers.core.text.wording import format_quantity
from brokers.registry.models import Broker
from brokers.timeline.compare import DetectedChange
from brokers.timeline.models import AffectedObject, ObservedChange
from brokers.timeline.recorder import store_change


@transaction.atomic
def record_lost_messages(
    broker: Broker, vhost: str, counts: Mapping[str, int], since_ms: int, at_ms: int, *, is_purge: bool
) -> None:
    """Add each queue's count to the event of its deletion. Queues without such an event get a new one."""
    deletions = AffectedObject.objects.filter(
        broker=broker,
        vhost=vhost,
        at_ms__gt=since_ms,
        action__in=("queue.delete", "vhost.delete"),
        change__isnull=False,
    )
    rows = [] if is_purge else list(deletions.values_list("kind", "name", "change_id"))
    change_ids = {(kind, name): change_id for kind, name, change_id in rows}
    by_change: dict[int | None, list[str]] = {}
    for name in counts:
        by_change.setdefault(change_ids.get(("queue", name)) or change_ids.get(("vhost", vhost)), []).append(name)
    for change_id, names in by_change.items():
        lost = f"About {format_quantity(sum(counts[name] for name in names), 'message')}"
        lost += " disappeared" if is_purge else " lost"
        if change_id is None:
            subject = f"Queue {names[0]}" if len(names) == 1 else f"{len(names):,} queues"
            action, verb = ("queue.purge", "emptied") if is_purge else ("queue.delete", "deleted")
            objects = tuple(("queue", name) for name in names)
            store_change(broker, DetectedChange(vhost, action, f"{subject} {verb}", objects, lost), since_ms, at_ms)
        else:
            change = ObservedChange.objects.get(pk=change_id)
            change.detail = " · ".join(filter(None, (lost, change.detail)))
            change.save(update_fields=["detail"])
