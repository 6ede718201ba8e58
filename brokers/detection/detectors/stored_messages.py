"""Reports stored messages that are damaged, or that lose AMQP 1.0 fields while they are collected."""

from django.db.models import Sum
from django.urls import reverse

from brokers.core.severity import Severity
from brokers.core.units.plurals import format_message_count
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.faults import COLLECTING_AMQP10, DAMAGED
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.reading.queues import amqp10_use
from brokers.messages.store.damage import get_damaged_segments


def _detect(context: Context) -> Result:
    damaged = get_damaged_segments().filter(key__broker=context.broker).values_list("key__vhost", "key__queue")
    findings = [_describe_damage(context.broker.pk, *row) for row in damaged.annotate(Sum("count"))]
    rows = get_collected_queues().filter(broker=context.broker, accepts_amqp10=False)
    findings += [
        _describe_conversion(row) for row in rows if amqp10_use.has_amqp10_clients(row.broker_id, row.vhost, row.queue)
    ]
    return Result(findings)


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


def _describe_conversion(row: CollectedQueue) -> Finding:
    queue = {"broker": str(row.broker_id), "vhost": row.vhost, "name": row.queue}
    return Finding(
        code=COLLECTING_AMQP10,
        kind="queue",
        vhost=row.vhost,
        name=row.queue,
        severity=Severity.WARNING,
        title="Archived messages can lose fields",
        detail=f"Warren reads this queue over AMQP 0-9-1, and has seen AMQP 1.0 clients. {amqp10_use.LOST_FIELDS}",
        advice=f"Leave the messages in RabbitMQ, or confirm following again to accept this. {amqp10_use.REMEDY}",
        links=(("Change rule", reverse("pages:auto_scans_add", query=queue)),),
    )


DETECTOR = Detector(
    name="stored_messages",
    label="Stored messages check",
    detect=_detect,
    schedule=Schedule.URGENT,
    source=Source.FAILURES,
)
