"""Generates three weeks of fake metric history, so that the demo can show each queue's usual range from the start."""

from __future__ import annotations

from typing import Final

import numpy as np

from brokers.clock import DAY_MS
from brokers.registry import slots
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex, ObjectName
from brokers.series.generated import write_synthetic_history
from brokers.series.levels import Level, get_window_start
from brokers.series.metrics import Kind
from brokers.series.models import Span
from dashboard.annotations.models import Annotation
from dashboard.demo.topology import SHOP, TENANTS

LABEL: Final = "Demo data: this history was generated, not measured"
_LENGTH_MS: Final = 21 * DAY_MS
# Each queue's average publish rate and backlog while `traffic.py` runs normally.
_QUEUES: Final = {
    ObjectName(SHOP, "orders.fulfilment"): (6.3, 3),
    ObjectName(SHOP, "orders.invoice"): (7.0, 3),
    ObjectName(SHOP, "orders.notify"): (15.4, 3),
    ObjectName(SHOP, "orders.import"): (4.8, 250),
    ObjectName(SHOP, "payments.capture"): (7.1, 25),
    ObjectName(SHOP, "payments.refund"): (0.7, 1),
    ObjectName(SHOP, "payments.webhook"): (6.3, 3),
    ObjectName(SHOP, "payments.payout"): (1.1, 1),
    **{ObjectName(tenant, "emails"): (1.2, 1) for tenant in TENANTS},
    **{ObjectName(tenant, "exports"): (0.4, 1) for tenant in TENANTS},
}


def seed_history(broker: Broker, now_ms: int) -> None:
    """Store fake metric history for the demo broker, and add a chart annotation that marks it as generated.

    Does nothing if the broker already has history.
    """
    if Span.objects.filter(broker=broker).exists():
        return
    level = Level.TEN_MINUTES
    # Real polls go into the current window.
    end_ms = get_window_start(now_ms, level.window_ms)
    start_ms = end_ms - _LENGTH_MS
    slots.assign_object_ids(broker, Kind.QUEUE, _QUEUES, start_ms)
    directory = ObjectIndex(broker.pk)
    directory.refresh()
    by_slot = {directory.by_name[Kind.QUEUE][name]: averages for name, averages in _QUEUES.items()}
    rates, backlogs = np.array([by_slot[slot] for slot in sorted(by_slot)]).T[:, :, np.newaxis]
    shape, generator = (len(by_slot), _LENGTH_MS // level.resolution_ms), np.random.default_rng(0)
    publish_rate = rates * generator.uniform(0.4, 1.6, shape)
    ready = np.floor(backlogs * generator.uniform(0, 1.5, shape) ** 2)
    averages = {"publish_rate": publish_rate, "ack_rate": publish_rate, "ready": ready, "time_lag": ready / rates}
    write_synthetic_history(broker.pk, Kind.QUEUE, np.array(sorted(by_slot), np.uint32), level, start_ms, averages)
    Annotation.objects.create(
        broker=broker, kind=Annotation.Kind.NOTE, text=LABEL, at_ms=start_ms, end_ms=end_ms, who="Demo"
    )
