"""Describes firing alerts in a notification."""

import datetime as dt
import math
from collections.abc import Sequence

from brokers.alerts.models import Alert
from brokers.alerts.rules.compiled_rule import STALENESS
from brokers.alerts.text import words
from brokers.alerts.values.current_values import get_current_value, refresh_alert_values
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.notifications.message import MOST_OBJECTS
from brokers.notifications.text.layout import Subjects, describe_alerts
from brokers.polling.models import PollState
from brokers.problems.links import get_alerts_url
from brokers.rabbitmq.errors import truncate_as_single_line


def describe_firing_alerts(alerts: Sequence[Alert], now_ms: int) -> Subjects:
    """Describe alerts of one rule and broker, with their current values."""
    refresh_alert_values(alerts, now_ms)
    more = _build_detail_lines_by_alert_id(alerts)

    def format_line(alert: Alert) -> str:
        since = f"since {formats.format_time_of_day(_get_problem_start_ms(alert), dt.UTC, now_ms)} UTC"
        return f"{words.describe_firing_alert(alert, now_ms)} ({'; '.join(filter(None, (since, more.get(alert.pk))))})"

    return describe_alerts(alerts, format_line, get_alerts_url(alerts))


def _get_problem_start_ms(alert: Alert) -> int:
    """For a stale data alert, the problem began when the broker stopped responding."""
    silent_ms = (alert.rule.above or 0) * 1000 if alert.rule.measure == STALENESS else 0
    return int(alert.began_ms - silent_ms)


def _build_detail_lines_by_alert_id(alerts: Sequence[Alert]) -> dict[int, str]:
    """Return each queue's message and consumer counts, or the error of a broker that is not responding."""
    first = alerts[0]
    if first.rule.measure == STALENESS:
        state = PollState.objects.filter(broker=first.broker_id).first()
        if not (state and state.error_detail):
            return {}
        return {first.pk: truncate_as_single_line(state.error_detail.rstrip("."), 300)}
    snapshot = get_latest_snapshot(first.broker_id) if first.kind == Kind.QUEUE else None
    if snapshot is None:
        return {}

    def describe_queue(alert: Alert) -> str:
        ready = get_current_value(snapshot, Kind.QUEUE, alert.slot, "ready")
        consumers = get_current_value(snapshot, Kind.QUEUE, alert.slot, "consumers")
        is_repeated = first.rule.measure == "consumer_state" and consumers == 0
        parts = (
            "" if first.rule.measure in {"ready", "total"} else _format_ready_message_count(ready),
            "" if first.rule.dead_letters or is_repeated else _format_consumer_count(consumers),
        )
        return ", ".join(filter(None, parts))

    # Larger groups are not listed individually.
    return {alert.pk: describe_queue(alert) for alert in alerts} if len(alerts) <= MOST_OBJECTS else {}


def _format_ready_message_count(count: float) -> str:
    if math.isnan(count):
        return ""
    return "1 message ready" if count == 1 else f"{formats.format_count(count)} messages ready"


def _format_consumer_count(count: float) -> str:
    if math.isnan(count):
        return ""
    return "no consumers" if count == 0 else format_quantity(count, "consumer")
