"""Helpers that store polls in a running Warren. Call them through `manage.py shell -c`."""

import time

from django.db import transaction

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.detection.after_poll import detect_after_poll
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.problems.tracking import track_problems
from brokers.registry.models import Broker
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

EVERY_MS = 5_000


def begin(management_url: str) -> None:
    """Store 40 minutes of history with one consumer lag spike, ending five minutes ago."""
    broker = make_broker("shop", management_url=management_url)
    now = time.time_ns() // 1_000_000 - 300_000
    for minute in range(40, -1, -1):
        _store(broker, now - minute * 60_000, 700 if 20 < minute < 31 else 5, every_ms=60_000)


def go_on(lag: float, polls: int) -> None:
    """Store the next polls, and evaluate the rules and record the problems after each."""
    broker = Broker.objects.get()
    for _ in range(polls):
        last_ms = Snapshot.objects.order_by("-id").values_list("at_ms", flat=True)[0]
        # Otherwise, the server's own poll of the unreachable broker could come between these steps.
        with transaction.atomic():
            _store(broker, last_ms + EVERY_MS, lag)
            evaluate_rules(broker.pk)
            detect_after_poll(broker.pk, last_ms + EVERY_MS)
            track_problems(last_ms + EVERY_MS)


def _store(broker: Broker, at_ms: int, lag: float, *, every_ms: int = EVERY_MS) -> None:
    queue = snapshot_queue("payments", "payments.capture", ready=20, unacked=1, consumers=1, time_lag=lag)
    append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms, cadence_ms=every_ms)
