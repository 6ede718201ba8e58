"""Generates three weeks of fake metric history, so that the demo can show each queue's usual range from the start."""

from collections.abc import Mapping
from typing import Final

import numpy as np
from django.db import transaction
from django.db.models import Max, Min

from brokers.core.arrays import Floats
from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.metrics.series.generated import Objects, get_sample_interval_ms, write_synthetic_window
from brokers.metrics.series.levels import Level, get_window_start
from brokers.metrics.series.metrics import RATES, Kind
from brokers.metrics.series.models import Snapshot, Span
from brokers.registry import slots
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex, ObjectName
from brokers.timeline.annotations.models import Annotation
from dashboard.demo import traffic
from dashboard.demo.topology import SHOP, SHOP_QUEUES, TENANT_QUEUES, TENANTS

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
# These queues have no usual range. They are empty during the last hours, so that their charts start at zero.
_OTHER_QUEUES: Final = {
    ObjectName(vhost, queue.name): (0.0, 0)
    for vhost, queues in {SHOP: SHOP_QUEUES, **dict.fromkeys(TENANTS, TENANT_QUEUES)}.items()
    for queue in queues
}
# Each vhost's average publish and confirm rates.
_VHOSTS: Final = {ObjectName("", SHOP): (35.0, 28.5), **{ObjectName("", tenant): (2.0, 2.0) for tenant in TENANTS}}
_RAW_MS: Final = HOUR_MS


def seed_history(broker: Broker, now_ms: int) -> None:
    """Store all but the last hours of the history, and mark it as generated. Does nothing if there is history."""
    if Span.objects.filter(broker=broker).exists() or Snapshot.objects.filter(broker=broker).exists():
        return
    end_ms = get_window_start(now_ms - _RAW_MS, Level.TEN_MINUTES.window_ms)
    start_ms = end_ms - _LENGTH_MS
    slots.assign_object_ids(broker, Kind.VHOST, _VHOSTS, start_ms)
    slots.assign_object_ids(broker, Kind.QUEUE, _OTHER_QUEUES, start_ms)
    _write_history(broker, Level.TEN_MINUTES, start_ms, end_ms)
    Annotation.objects.create(
        broker=broker, kind=Annotation.Kind.NOTE, text=LABEL, at_ms=start_ms, end_ms=end_ms, who="Demo"
    )


@transaction.atomic
def extend_history_to_first_poll(broker: Broker) -> None:
    """Generate the hours between the seeded history and the first real poll, however long the start took.

    Does nothing on later starts: the time while the demo was stopped is a real gap.
    """
    stored = Span.objects.filter(broker=broker)
    start_ms = stored.aggregate(end=Max("end_ms"))["end"]
    first_poll_ms = Snapshot.objects.filter(broker=broker).aggregate(first=Min("at_ms"))["first"]
    if start_ms is None or first_poll_ms is None or stored.filter(level=Level.RAW).exists():
        return
    for level in (Level.TEN_MINUTES, Level.MINUTE, Level.RAW):
        end_ms = first_poll_ms if level is Level.RAW else get_window_start(first_poll_ms - _RAW_MS, level.window_ms)
        if start_ms < end_ms:
            _write_history(broker, level, start_ms, end_ms)
            start_ms = end_ms
    Annotation.objects.filter(broker=broker, text=LABEL).update(end_ms=first_poll_ms)


def _write_history(broker: Broker, level: Level, start_ms: int, end_ms: int) -> None:
    interval_ms = get_sample_interval_ms(level)
    objects = _generate_objects(broker, level, range(start_ms, end_ms, interval_ms))
    if level is Level.RAW:
        objects = {kind: (ids, _accumulate_rates(metrics, interval_ms)) for kind, (ids, metrics) in objects.items()}
    for window_ms in range(start_ms, end_ms, level.window_ms):
        first = (window_ms - start_ms) // interval_ms
        columns = slice(first, first + level.window_ms // interval_ms)
        window = {
            kind: (ids, {name: values[:, columns] for name, values in metrics.items()})
            for kind, (ids, metrics) in objects.items()
        }
        write_synthetic_window(broker.pk, level, window_ms, min(end_ms, window_ms + level.window_ms), window)


def _accumulate_rates(metrics: Mapping[str, Floats], interval_ms: int) -> dict[str, Floats]:
    return {
        RATES.get(name, name): np.floor(values.cumsum(axis=1) * interval_ms / 1000) if name in RATES else values
        for name, values in metrics.items()
    }


def _generate_objects(broker: Broker, level: Level, times_ms: range) -> dict[Kind, Objects]:
    index, generator = ObjectIndex(broker.pk), np.random.default_rng(0)
    index.refresh()
    if level is Level.TEN_MINUTES:
        # A simulated day is only two samples long, so draw from its whole range.
        queues, load = _QUEUES, generator.uniform(0.4, 1.6, len(times_ms))
    else:
        queues = _OTHER_QUEUES | _QUEUES
        load = np.array([traffic.compute_message_rate_multiplier(at_ms / 1000) for at_ms in times_ms])

    def tabulate(kind: Kind, averages: Mapping[ObjectName, tuple[float, float]]) -> Floats:
        ids = index.by_name[kind]
        rows = sorted((ids[name], *values) for name, values in averages.items() if name in ids)
        return np.array(rows).T[:, :, np.newaxis]

    queue_ids, rates, backlogs = tabulate(Kind.QUEUE, queues)
    vhost_ids, published, confirmed = tabulate(Kind.VHOST, _VHOSTS)
    ready = np.floor(backlogs * ((load - 0.4) * 1.25) ** 2)
    flow = rates * load * generator.uniform(0.95, 1.05, ready.shape)
    per_queue = {"ready": ready, "time_lag": ready / np.maximum(rates, 0.1)}
    per_queue |= dict.fromkeys(("publish_rate", "deliver_rate", "ack_rate"), flow)
    per_vhost = {"publish_rate": published * load, "confirm_rate": confirmed * load}
    totals = {name: values.sum(axis=0, keepdims=True) for name, values in per_vhost.items()}
    return {
        Kind.QUEUE: (queue_ids.ravel().astype(np.uint32), per_queue),
        Kind.VHOST: (vhost_ids.ravel().astype(np.uint32), per_vhost),
        Kind.BROKER: (np.zeros(1, np.uint32), totals),
    }
