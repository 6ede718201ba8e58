"""The live topic `alerts`: the values of all firing or pending alerts."""

from __future__ import annotations

import datetime as dt

from brokers.alerts.models import Alert, AlertPhase
from dashboard.accounts.rights import Rights
from dashboard.cells import View, shape_of
from dashboard.queries.alerts.firing import cards
from dashboard.queries.alerts.open_alerts import MOST, OpenAlert, Standing, firing, read
from dashboard.queries.alerts.visible_alerts import sees, visible_brokers


def alerts_view(rights: Rights, zone: dt.tzinfo, now_ms: int, *, pending: bool) -> View:
    """Return the cells of the alerts that a user can see."""
    brokers = visible_brokers(rights)
    if pending:
        rows = Alert.objects.filter(broker_id__in=list(brokers), state=AlertPhase.PENDING).order_by("pk")[:MOST]
        alerts = [OpenAlert(alert, Standing.PENDING) for alert in read(rows, brokers) if sees(rights, alert)]
    else:
        alerts = firing(rights, brokers, now_ms)
    places, cells = cards(rights, alerts, zone, now_ms, sparklines=True)
    texts = [(card.key, card.held, [(row.several, row.says) for row in card.rows]) for card in places]
    return View(cells=cells, shape=shape_of(texts, sorted(cells)))
