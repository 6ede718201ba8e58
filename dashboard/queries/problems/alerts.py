"""The firing and pending alerts of a scope, as rows of the problem list."""

from __future__ import annotations

import time
from collections.abc import Hashable, Mapping
from dataclasses import dataclass

from django.db.models import Max, Q
from django.utils import timezone

from brokers.alerts.models import Alert, AlertPhase, Change
from brokers.by_broker import ByBroker
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.cells import Cells
from dashboard.queries.alerts.firing import Card, cards
from dashboard.queries.alerts.open_alerts import MOST, OpenAlert, Standing, firing, read
from dashboard.queries.alerts.visible_alerts import FIRING, sees, vhost_of
from dashboard.queries.problems.rows import OpenProblem, from_alert

# An alert storm takes long to group. Until an alert changes, live updates spend at most this share of the time on it.
_TIME_SHARE = 0.05


@dataclass(frozen=True, slots=True)
class AlertRows:
    """`suppressed` has the cards with alerts that are hidden because their cause is firing."""

    rows: tuple[OpenProblem, ...]
    suppressed: tuple[Card, ...]
    cells: Cells


# By the scope's lowest broker ID: when an entry expires, and its rows.
_cache: ByBroker[dict[Hashable, tuple[float, AlertRows]]] = ByBroker(lambda _: {})


def alert_rows(
    rights: Rights, brokers: Mapping[int, Broker], vhost: str | None, now_ms: int, *, queue: str | None = None
) -> AlertRows:
    """Return the alerts in a vhost and those of the whole broker, or with `queue` only the alerts of that queue."""
    only = Q() if queue is None else Q(kind=Kind.QUEUE.value, vhost=vhost, object=queue)
    of_brokers = Alert.objects.filter(only, broker_id__in=list(brokers))
    if not of_brokers.filter(state__in=(*FIRING, AlertPhase.PENDING)).exists():
        return AlertRows((), (), {})
    pending = of_brokers.filter(state=AlertPhase.PENDING).order_by("pk")[:MOST]
    alerts = firing(rights, brokers, now_ms, only)
    alerts += [OpenAlert(alert, Standing.PENDING) for alert in read(pending, brokers) if sees(rights, alert)]
    if vhost:
        alerts = [entry for entry in alerts if vhost_of(entry.alert) in {"", vhost}]
    grouped, cells = cards(rights, alerts, timezone.get_current_timezone(), now_ms)
    rows = tuple(from_alert(card, row, cells) for card in grouped for row in card.rows)
    return AlertRows(rows, tuple(card for card in grouped if card.held), cells)


def throttled_alert_rows(rights: Rights, brokers: Mapping[int, Broker], vhost: str | None, now_ms: int) -> AlertRows:
    """Return `alert_rows` for live updates, which every poll of every broker triggers."""
    newest = Change.objects.aggregate(newest=Max("id"))["newest"]
    key = rights.scopes, frozenset(brokers), vhost, timezone.get_current_timezone_name(), newest
    entries, began = _cache[min(brokers, default=0)], time.monotonic()
    if (entry := entries.get(key)) and began < entry[0]:
        return entry[1]
    rows = alert_rows(rights, brokers, vhost, now_ms)
    ended = time.monotonic()
    for expired in [other for other, (until, _) in list(entries.items()) if until < ended]:
        entries.pop(expired, None)
    if rows.rows:
        entries[key] = ended + (ended - began) / _TIME_SHARE, rows
    return rows
