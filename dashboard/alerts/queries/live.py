"""Provides live updates of the values of all firing or pending alerts."""

from brokers.alerts.models import Alert, AlertPhase
from brokers.core.large_tables import Unindexed
from dashboard.accounts.rights import Rights
from dashboard.alerts.queries.firing import format_current_alert_values
from dashboard.alerts.queries.open_alerts import (
    MOST,
    OpenAlert,
    OpenAlertStatus,
    attach_rules_and_brokers,
    list_firing_alerts,
)
from dashboard.alerts.queries.visible_alerts import can_view_alert, get_visible_brokers
from dashboard.core.cells import View, hash_static_content


def build_live_update_for_alerts(rights: Rights, now_ms: int, *, pending: bool) -> View:
    """Return the live update data for the alerts that a user can see."""
    brokers = get_visible_brokers(rights)
    if pending:
        rows = Alert.objects.filter(broker_id__in=list(brokers), state=AlertPhase.PENDING).order_by(Unindexed("pk"))[
            :MOST
        ]
        alerts = [
            OpenAlert(alert, OpenAlertStatus.PENDING)
            for alert in attach_rules_and_brokers(rows, brokers)
            if can_view_alert(rights, alert)
        ]
    else:
        alerts = list_firing_alerts(rights, brokers, now_ms)
    cells = format_current_alert_values(alerts)
    return View(cells=cells, shape=hash_static_content(sorted(cells)))
