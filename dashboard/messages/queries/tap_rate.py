"""The traffic that RabbitMQ reports for a watched queue or exchange, including what a tap can't see."""

from brokers.core import clock
from brokers.core.text.formats import format_per_second
from brokers.messages.tap.firehose import TapTarget
from brokers.metrics.current_values import get_metric_value
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind


def describe_reported_rate(broker_id: int, target: TapTarget) -> str:
    """Return "" for a rate of zero too, because RabbitMQ doesn't count dead-lettering or every protocol."""
    snapshot = get_latest_snapshot(broker_id)
    if snapshot is None or clock.now_ms() - snapshot.at_ms > 3 * snapshot.cadence_ms:
        return ""
    kind = Kind(target.kind)
    objects = snapshot.table(kind).objects
    watched = next((one for one in objects if one.name == target.name and one.vhost == target.vhost), None)
    rate = get_metric_value(snapshot, kind, watched.slot, "publish_rate") if watched else 0
    return f"RabbitMQ reports {format_per_second(rate)} entering this {target.kind}." if rate > 0 else ""
