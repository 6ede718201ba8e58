"""Estimates how many published messages RabbitMQ nacks.

RabbitMQ has no counter for nacks (measured on 3.10 and 4.3). A nacked message counts as published and not as confirmed,
but so does a message that is in flight or part of a transaction. Missing confirms therefore count as nacks only if a
queue that is full or down explains them.
"""

import re

import msgspec
import numpy as np

from brokers.core.arrays import Floats
from brokers.metrics.exits.routes import ExitRoutes, ExitSettings
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.current import build_reorder_function
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.rates import HOLDS_MS
from brokers.registry.details import DOWN, VhostDetail
from brokers.registry.slots import KnownObject, ObjectIndex

# A queue with consumers is a little below its limit at most polls, even while it rejects messages. It counts as full
# above this share of the limit, if its publishers would fill the rest within this time.
_FULL_SHARE, _FILLS_S = 0.7, 15
# Extra messages of tolerance, for very short queues.
_SLACK = 5
# Matches the encoded details of every queue that could reject messages, and of a vhost whose queues are unknown.
_MAY_REJECT = re.compile(f'reject-publish|"state":"(?:{"|".join(DOWN)})"|"readable":false'.encode())


def add_nack_rates(directory: ObjectIndex, snapshot: Snapshot) -> Snapshot:
    """Return a new poll's snapshot with `nack_rate` for the broker and its vhosts, from the previous poll's rates."""
    broker, vhosts = snapshot.table(Kind.BROKER), snapshot.table(Kind.VHOST)
    rates = _load_rates(directory, snapshot) if snapshot.complete and len(vhosts.slots) else None
    if rates is None:
        return snapshot
    # A vhost whose rate is unknown must not hide the nacks of the others.
    total = np.nansum(rates) or rates.sum()
    snapshot = snapshot.with_columns(Kind.VHOST, {"nack_rate": rates})
    return snapshot.with_columns(Kind.BROKER, {"nack_rate": np.full(len(broker.slots), total)})


def _load_rates(directory: ObjectIndex, snapshot: Snapshot) -> Floats | None:
    """Return the nack rate of each of the snapshot's vhosts, or None if there is no recent poll to estimate it from."""
    slots = snapshot.table(Kind.VHOST).slots
    details = directory.get_distinct_details(Kind.QUEUE) | directory.get_distinct_details(Kind.VHOST)
    # Most brokers have no such queue, so their polls don't need the rates of all queues.
    if not any(map(_MAY_REJECT.search, details)):
        return np.zeros(len(slots))
    latest = get_latest_snapshot(directory.broker_id)
    if latest is None or snapshot.at_ms - latest.at_ms > max(HOLDS_MS, 3 * latest.cadence_ms):
        return None
    rates = estimate_nack_rates(latest)
    return build_reorder_function(latest.table(Kind.VHOST).slots, slots)(rates, np.nan) if len(rates) else None


def list_rejecting_queues(snapshot: LatestSnapshot) -> list[tuple[KnownObject, float]]:
    """Return the queues that may be causing nacks, each with its publish rate, which is NaN if unknown."""
    table = snapshot.table(Kind.QUEUE)
    ready, size, published = map(table.get_metric_values, ("ready", "message_bytes", "publish_rate"))
    rows = np.flatnonzero((published != 0) | np.isnan(ready)).tolist()
    routes = ExitRoutes({row: table.objects[row] for row in rows})
    return [
        (table.objects[row], float(published[row]) or np.nan)
        for row in rows
        if _may_be_rejecting(routes.get_settings(row), ready[row], size[row], published[row])
    ]


def estimate_nack_rates(snapshot: LatestSnapshot) -> Floats:
    """Return the nacks per second for each row of the vhost table, or NaN if unknown."""
    vhosts, broker = snapshot.table(Kind.VHOST), snapshot.table(Kind.BROKER)
    rejectable: dict[str, float] = {}
    for queue, rate in list_rejecting_queues(snapshot):
        rejectable[queue.vhost] = rejectable.get(queue.vhost, 0) + rate
    # A vhost's counters include publishers that don't use confirms. Only the broker's counters tell them apart.
    not_confirmed = np.maximum(vhosts.get_metric_values("publish_rate") - vhosts.get_metric_values("confirm_rate"), 0)
    missing = np.maximum(broker.get_value(0, "received_confirm_rate") - broker.get_value(0, "confirm_rate"), 0)
    if missing == 0:
        return np.zeros(len(vhosts.slots))
    bounds = np.fmin([rejectable.get(vhost.name, 0.0) for vhost in vhosts.objects], not_confirmed)
    if total := np.nansum(bounds):
        share = np.minimum(missing / total, 1)
        scaled = bounds * share
        bounds = np.where(bounds == 0, 0, scaled)
    # Without access to a vhost, the length limits of its queues are unknown.
    is_hidden = [msgspec.json.decode(vhost.detail, type=VhostDetail).readable is False for vhost in vhosts.objects]
    return np.where(np.array(is_hidden, np.bool_) & (not_confirmed != 0), np.nan, bounds)


def _may_be_rejecting(settings: ExitSettings, ready: float, size: float, publish_rate: float) -> bool:
    if settings.detail.state in DOWN:
        return True
    # An unknown rate or size doesn't rule a queue out.
    is_long = ready + _SLACK >= max(_FULL_SHARE * settings.max_length, settings.max_length - publish_rate * _FILLS_S)
    is_large = settings.has_byte_limit and ready > 0 and not size < _FULL_SHARE * settings.max_bytes
    return (is_long or is_large) and settings.rejects_when_full
