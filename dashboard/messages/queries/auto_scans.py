"""Lists the queues that automatic scan rules cover. Only administrators of all brokers may see the list."""

from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import urlencode

from django.urls import reverse

from brokers.core.text.queue_links import build_dead_letters_url
from brokers.messages.follow.status import AutoScanStatus, describe_covered_queue
from brokers.messages.followed.collected import get_collected_queues, load_collected_counts
from brokers.messages.index.store import get_usable_scans
from brokers.messages.models import ScanKind
from brokers.registry.models import Broker

# What a rule without options does. `follow.read` checks both conditions before every read.
FOLLOW_TERMS = (
    "Messages stay in RabbitMQ. Warren groups them by cause, and stores encrypted copies until 24 hours after its last "
    "peek. Queues that need a policy, or whose delivery counts would rise, wait for your confirmation."
)


class CoveredQueue(NamedTuple):
    broker: Broker
    vhost: str
    name: str
    status: AutoScanStatus
    scanned_ms: int | None = None
    collected: int | None = None
    ttl_ms: int | None = None

    @property
    def url(self) -> str:
        return build_dead_letters_url(self.broker.pk, self.vhost, self.name)

    @property
    def follow_url(self) -> str:
        return build_follow_url(self.broker.pk, self.vhost, self.name)


def build_follow_url(broker_id: int, vhost: str, queue: str, **options: str) -> str:
    """Return the URL of the dialog that asks how to follow one queue. The options are `mode` and `next`."""
    query = urlencode({"broker": broker_id, "vhost": vhost, "name": queue, **options})
    return f"{reverse('pages:auto_scans_add')}?{query}"


def list_covered_queues() -> list[CoveredQueue]:
    """Return the queues, starting with those that are blocked or wait for a confirmation."""
    brokers = Broker.objects.filter(auto_scan_rules__isnull=False).distinct()
    queues = [queue for broker in brokers for queue in _iter_covered_queues(broker)]
    queues.sort(key=lambda queue: (queue.broker.name, queue.vhost, queue.name))
    return sorted(queues, key=lambda queue: (not queue.status.reason, not queue.status.unconfirmed_rule))


def _iter_covered_queues(broker: Broker) -> Iterator[CoveredQueue]:
    rules = list(broker.auto_scan_rules.all())
    counts = load_collected_counts(broker)
    for one in get_collected_queues().filter(broker=broker):
        status = describe_covered_queue(broker, one, rules)
        count = counts.get((one.vhost, one.queue), 0)
        yield CoveredQueue(broker, one.vhost, one.queue, status, collected=count, ttl_ms=one.ttl_ms)
    scans = get_usable_scans().filter(broker=broker, kind=ScanKind.PEEK).values_list("vhost", "queue", "scanned_ms")
    scanned_ms = {(vhost, queue): at_ms for vhost, queue, at_ms in scans}
    for row in broker.auto_scan_queues.all():
        if (row.vhost, row.queue) not in counts:
            status = describe_covered_queue(broker, row, rules)
            yield CoveredQueue(broker, row.vhost, row.queue, status, scanned_ms.get((row.vhost, row.queue)))
