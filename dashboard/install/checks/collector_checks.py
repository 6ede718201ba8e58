"""Checks that brokers are being polled. The findings are public, so they contain no names, hosts or numbers."""

from brokers.core import clock
from brokers.polling.disk import REMEDY, get_disk_space
from brokers.polling.state import get_broker_state
from brokers.registry.models import Broker
from dashboard.cluster.queries.collector.page import describe_collector_status
from dashboard.common.process_checks.finding import Finding


def check_storage() -> Finding:
    if get_disk_space().is_low:
        return Finding(
            "Storage", "The database's disk is nearly full. Polling is stopped until there is space.", REMEDY
        )
    return Finding("Storage", "There is enough disk space.")


def check_collector() -> Finding:
    states = [get_broker_state(broker, clock.now_ms()) for broker in Broker.objects.select_related("poll_state")]
    status, _ = describe_collector_status(states, max((state.since_ms or 0 for state in states), default=0))
    remedy = "See Settings › Brokers." if any(state.collector_stopped for state in states) else ""
    return Finding("Collector", f"Collector: {status.text.lower()}.", remedy)
