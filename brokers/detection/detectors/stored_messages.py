"""Reports stored messages that are damaged."""

from django.db.models import Sum
from django.urls import reverse

from brokers.core.severity import Severity
from brokers.core.units.plurals import format_message_count
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.faults import DAMAGED
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.messages.store.damage import get_damaged_segments


def _detect(context: Context) -> Result:
    damaged = get_damaged_segments().filter(key__broker=context.broker).values_list("key__vhost", "key__queue")
    return Result([_describe_damage(context.broker.pk, *row) for row in damaged.annotate(Sum("count"))])


def _describe_damage(broker_id: int, vhost: str, queue: str, count: int) -> Finding:
    url = reverse("pages:delete_damaged", args=[broker_id], query={"vhost": vhost, "name": queue})
    return Finding(
        code=DAMAGED,
        kind="queue",
        vhost=vhost,
        name=queue,
        severity=Severity.CRITICAL,
        title="Stored messages are damaged",
        detail=f"Warren can’t decrypt {format_message_count(count)} from this queue. Jobs skip the damaged messages.",
        advice="Check the database’s disk. Restore a backup from before the damage, or delete the damaged messages.",
        links=(("Delete damaged messages…", url),),
        messages=count,
    )


DETECTOR = Detector(
    name="stored_messages",
    label="Stored messages check",
    detect=_detect,
    schedule=Schedule.URGENT,
    source=Source.FAILURES,
)
