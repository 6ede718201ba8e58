"""Open alerts as they concern people: which wait for somebody, which are acknowledged, silenced, or explained."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from django.db.models import Q

from brokers.alerts import silences
from brokers.alerts.causes import Causes, may_be_causes
from brokers.alerts.models import Alert, Rule, Silence
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.queries.alerts.visible_alerts import FIRING, sees

# What is shown one by one of a storm; counts go further.
MOST = 20_000


class Standing(StrEnum):
    """What an open alert asks of people."""

    LOUD = "loud"
    PENDING = "pending"
    ACKNOWLEDGED = "acknowledged"
    SILENCED = "silenced"
    HELD_BACK = "held"  # its cause fires, too


@dataclass(frozen=True, slots=True)
class OpenAlert:
    """An open alert. `cause` explains it, `silence` keeps it quiet."""

    alert: Alert
    standing: Standing
    cause: Alert | None = None
    silence: Silence | None = None


def firing(rights: Rights, brokers: Mapping[int, Broker], now_ms: int, only: Q | None = None) -> list[OpenAlert]:
    """Return the firing alerts that a user can see on some brokers. `only` selects objects, by kind, vhost or name."""
    of_brokers, only = Alert.objects.filter(broker_id__in=list(brokers)), only or Q()
    rows = read(of_brokers.filter(only, state__in=FIRING).order_by("pk")[:MOST], brokers)
    visible = [alert for alert in rows if sees(rights, alert)]
    if not visible:
        return []
    quiet = list(silences.in_force(now_ms))
    # A queue's alert can only explain other alerts of the same queue.
    relevant = (only | ~Q(kind=Kind.QUEUE.value)) if only else Q()
    possible = read(of_brokers.filter(may_be_causes(now_ms), relevant), brokers)
    # A cause that the person may not see holds nothing back for them.
    causes = Causes(cause for cause in possible if sees(rights, cause))
    return [_judge(alert, quiet, causes, now_ms) for alert in visible]


def read(rows: Iterable[Alert], brokers: Mapping[int, Broker]) -> list[Alert]:
    """Return alerts that share their rules and brokers in memory: there may be very many of few."""
    alerts = list(rows)
    rules = Rule.objects.in_bulk({alert.rule_id for alert in alerts})
    linked = []
    for alert in alerts:
        if alert.rule_id in rules:  # else it was deleted this moment
            alert.rule, alert.broker = rules[alert.rule_id], brokers[alert.broker_id]
            linked.append(alert)
    return linked


def _judge(alert: Alert, quiet: Sequence[Silence], causes: Causes, now_ms: int) -> OpenAlert:
    if alert.acknowledged_ms is not None:
        return OpenAlert(alert, Standing.ACKNOWLEDGED)
    silence = silences.silenced_by(alert, quiet) if quiet else None
    if silence is not None:
        return OpenAlert(alert, Standing.SILENCED, silence=silence)
    cause = causes.of(alert, now_ms)
    return OpenAlert(alert, Standing.HELD_BACK if cause else Standing.LOUD, cause=cause)
