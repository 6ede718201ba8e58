"""Finds the queue in which a failure group's messages failed."""

import logging
from collections import Counter

from brokers.messages.index.index import load_summary
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.models import ScanGroup
from brokers.messages.sending.preparing.route_lookup import count_by_source_queue
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.routing.keys import BudgetSpentError
from brokers.registry.models import BrokerObject

logger = logging.getLogger(__name__)


class SourceQueueFinder:
    """Some libraries, such as Spring AMQP, record only an exchange and a routing key.

    With `may_query`, the vhost's bindings are fetched to find their queue, as a replay would.
    """

    def __init__(self, *, may_query: bool) -> None:
        self._may_query = may_query

    def find(self, scanned: ScanGroup) -> str | None:
        """Return "" if the messages have no single source, or None if that can't be determined now."""
        scan = scanned.scan
        try:
            name = load_summary(scan, scanned).source_queue or self._follow_bindings(scanned)
        except ScanUnavailableError:
            return None
        if not name:
            return name
        # A name that the broker doesn't have is only message text.
        queues = BrokerObject.objects.filter(broker_id=scan.broker_id, kind=Kind.QUEUE.value, vhost=scan.vhost)
        return name if "\0" not in name and queues.filter(name=name).exists() else ""

    def _follow_bindings(self, scanned: ScanGroup) -> str | None:
        if not self._may_query:
            return None
        scan = scanned.scan
        selected = select_messages(scan, Selection(groups=(scanned.group.key,)))
        if not any(selected.counts_by_route):
            return ""
        sample = ScanSelectionSummary(scan, selected).iter_sample(Counter())
        try:
            sources = count_by_source_queue(scan.broker, scan.vhost, scan.queue, sample)
        except (BrokerError, BudgetSpentError) as error:
            logger.warning("Could not find the source queues of scan %d: %s", scan.pk, error)
            self._may_query = False
            return None
        return next(iter(sources)) if len(sources) == 1 else ""
