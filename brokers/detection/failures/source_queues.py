"""Reads the queue in which a failure group's messages failed, for users who may not see message text."""

from brokers.messages.index.index import load_summary
from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.models import ScanGroup
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject


def find_source_queue(scanned: ScanGroup) -> str | None:
    """Return "" if the source is unknown, or None if the scan can't be read."""
    scan = scanned.scan
    try:
        name = load_summary(scan, scanned).source_queue
    except ScanUnavailableError:
        return None
    # A name that the broker doesn't have is only message text.
    queues = BrokerObject.objects.filter(broker_id=scan.broker_id, kind=Kind.QUEUE.value, vhost=scan.vhost)
    return name if name and "\0" not in name and queues.filter(name=name).exists() else ""
