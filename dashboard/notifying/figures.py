"""What somebody who is called at night wants to know beside the figure that a rule compares."""

from __future__ import annotations

import math
from collections.abc import Sequence

from brokers.alerts.message import MOST_OBJECTS
from brokers.alerts.models import Alert
from brokers.alerts.rule import STALENESS
from brokers.collect.models import PollState
from brokers.rabbitmq.errors import clipped
from brokers.series.latest_snapshot import present
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.queries.alerts.current_values import value_now


def figures(alerts: Sequence[Alert]) -> dict[int, str]:
    """Return for alerts of one rule on one broker, by their ids: how many messages wait and how many consumers there
    are, or why the broker does not answer. What is unknown is left out."""
    first = alerts[0]
    if first.rule.measure == STALENESS:
        state = PollState.objects.filter(broker=first.broker_id).first()
        return {first.pk: clipped(state.error_sentence.rstrip("."), 300)} if state and state.error_sentence else {}
    snapshot = present(first.broker_id) if first.kind == Kind.QUEUE else None
    if snapshot is None:
        return {}

    def said(alert: Alert) -> str:
        ready, consumers = (value_now(snapshot, Kind.QUEUE, alert.slot, name) for name in ("ready", "consumers"))
        parts = (
            "" if first.rule.measure in {"ready", "total"} else _ready(ready),
            "" if first.rule.dead_letters else _consumers(consumers),
        )
        return ", ".join(filter(None, parts))

    # More are not named one by one.
    return {alert.pk: said(alert) for alert in alerts} if len(alerts) <= MOST_OBJECTS else {}


def _ready(count: float) -> str:
    if math.isnan(count):
        return ""
    return "1 message waits" if count == 1 else f"{formats.count(count)} messages wait"


def _consumers(count: float) -> str:
    if math.isnan(count):
        return ""
    return "no consumer" if count == 0 else f"{formats.count(count)} consumer{'' if count == 1 else 's'}"
