"""Determines the status of each open alert, such as silenced or acknowledged.

This module is used for live updates. When a page is first rendered, its data comes from `queries.problems`.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from brokers.alerts import silences
from brokers.alerts.causes import find_suppressed_alerts
from brokers.alerts.models import Alert, Rule, Silence
from brokers.core.large_tables import Unindexed
from brokers.metrics.series.work_queues import WorkQueueLookup
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights
from dashboard.alerts.queries.visible_alerts import FIRING, can_view_alert

# The maximum number of alerts loaded individually during an alert storm. Counts are not limited.
MOST = 20_000


class OpenAlertStatus(StrEnum):
    """The status of an open alert: either it needs attention (`LOUD`), or the reason why it doesn't."""

    LOUD = "loud"
    PENDING = "pending"
    ACKNOWLEDGED = "acknowledged"
    SILENCED = "silenced"
    HELD_BACK = "held"  # suppressed because its channels were notified about its cause


@dataclass(frozen=True, slots=True)
class OpenAlert:
    """An open alert and its status. `silence` is the silence that matches the alert, if any."""

    alert: Alert
    standing: OpenAlertStatus
    silence: Silence | None = None


def list_firing_alerts(rights: Rights, brokers: Mapping[int, Broker], now_ms: int) -> list[OpenAlert]:
    """Return the firing alerts on the given brokers that the user can see."""
    of_brokers = Alert.objects.filter(broker_id__in=list(brokers))
    rows = attach_rules_and_brokers(of_brokers.filter(state__in=FIRING).order_by(Unindexed("pk"))[:MOST], brokers)
    visible = [alert for alert in rows if can_view_alert(rights, alert)]
    if not visible:
        return []
    quiet = list(silences.get_active_silences(now_ms))
    # A root cause that the user can't see doesn't suppress alerts for that user.
    causes = find_suppressed_alerts(pk for pk in brokers if rights.can_see_whole_broker(pk))
    work_queues = WorkQueueLookup()
    return [_classify_alert(alert, quiet, causes, work_queues) for alert in visible]


def attach_rules_and_brokers(rows: Iterable[Alert], brokers: Mapping[int, Broker]) -> list[Alert]:
    """Set `rule` and `broker` on each alert, and return the alerts.

    The alerts share the same model instances, which saves memory and queries.
    """
    alerts = list(rows)
    rules = Rule.objects.in_bulk({alert.rule_id for alert in alerts})
    linked = []
    for alert in alerts:
        if alert.rule_id in rules:  # otherwise the rule was just deleted
            alert.rule, alert.broker = rules[alert.rule_id], brokers[alert.broker_id]
            linked.append(alert)
    return linked


def _classify_alert(
    alert: Alert, quiet: Sequence[Silence], causes: Mapping[int, str], work_queues: WorkQueueLookup
) -> OpenAlert:
    if alert.acknowledged_ms is not None:
        return OpenAlert(alert, OpenAlertStatus.ACKNOWLEDGED)
    silence = silences.find_silence_for_alert(alert, quiet, work_queues) if quiet else None
    if silence is not None:
        return OpenAlert(alert, OpenAlertStatus.SILENCED, silence=silence)
    return OpenAlert(alert, OpenAlertStatus.HELD_BACK if alert.pk in causes else OpenAlertStatus.LOUD)
