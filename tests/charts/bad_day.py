"""Stores half an hour of ten queues with late polls, an outage and a pause. Call it through `manage.py shell -c`."""

import math

from django.db import transaction

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent
from brokers.polling.snapshot.events import EventKind
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue

QUEUES = ("orders", "emails", "invoices", "payouts", "refunds", "exports", "imports", "audit", "search", "<b>sms</b>")
# In seconds from the start. Polls are 20 to 45 s apart until LATE_UNTIL.
LATE_UNTIL, OUTAGE, PAUSE, END = 900, (1100, 1145), (1400, 1600), 1800


@transaction.atomic
def store(management_url: str, start_ms: int) -> None:
    broker = make_broker("shop", management_url=management_url, paused=True)
    late = [second for second in range(LATE_UNTIL) if second % 100 in {0, 5, 25, 70}]
    for second in (*late, *range(LATE_UNTIL, END + 1, 5)):
        if any(start < second < end for start, end in (OUTAGE, PAUSE)):
            continue
        published = round(40 * second + 2000 * math.sin(second / 150))
        counters = {"published": published, "delivered": 30 * second, "acknowledged": 28 * second}
        depths = [round(number * 200 + second / 3 + 150 * math.sin(second / 200 + number)) for number in range(10)]
        queues = [
            snapshot_queue("shop", name, ready=ready, unacked=40, consumers=1, time_lag=ready / 4, **counters)
            for name, ready in zip(QUEUES, depths, strict=True)
        ]
        totals = {**counters, "confirmed": published, "ready": sum(depths), "unacked": 400}
        objects = {Kind.QUEUE: queues, Kind.VHOST: [SnapshotObject("", "shop", totals)]}
        append_snapshot(broker, objects, whole=totals, at_ms=start_ms + second * 1000)
    for second, kind, severity, title in (
        (OUTAGE[0] + 10, EventKind.UNREACHABLE, "critical", "shop is unreachable."),
        (OUTAGE[1], EventKind.BACK, "ok", "shop is reachable again after 40 s."),
    ):
        at_ms = start_ms + second * 1000
        BrokerEvent.objects.create(broker=broker, at_ms=at_ms, kind=kind, severity=severity, title=title)
