"""What charts show beside their figures: notes in time, and when alert rules fired on what they are of."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable
from typing import NamedTuple

from django.db.models import Q

from brokers.alerts.models import Alert
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.annotations.mark_selection import nearest
from dashboard.annotations.models import Annotation
from dashboard.queries.alerts.rule_words import fires_when
from dashboard.queries.alerts.visible_alerts import sees_place
from dashboard.queries.charts.marks import Mark, marks

_MOST = 100


def queue_marks(
    rights: Rights, broker_id: int, vhost: str, name: str, zone: dt.tzinfo, now_ms: int
) -> tuple[Mark, ...]:
    """Return the notes on a queue's vhost and broker, and the alerts that fired on the queue."""
    queue = ChartedObject(broker_id, Kind.QUEUE, vhost, name)
    return (*marks(rights, [(broker_id, vhost)], zone, now_ms), *fired_marks(rights, [queue], zone, now_ms))


class ChartedObject(NamedTuple):
    """An object that a chart is of. A vhost's own name stands in `vhost`, a node's in `name`; a broker has neither."""

    broker_id: int
    kind: Kind
    vhost: str = ""
    name: str = ""


def fired_marks(
    rights: Rights, charted: Iterable[ChartedObject], zone: dt.tzinfo, now_ms: int, end_ms: int | None = None
) -> tuple[Mark, ...]:
    """Return the last alerts that fired on some objects, as far as the person sees them; `end_ms` as in `marks`."""
    of_any = Q()
    for target in set(charted):
        if sees_place(rights, target.broker_id, target.vhost):
            is_vhost = target.kind is Kind.VHOST
            of_target = Q(broker_id=target.broker_id, kind=target.kind.value, vhost="" if is_vhost else target.vhost)
            if target.kind is not Kind.BROKER:
                of_target &= Q(object=target.vhost if is_vhost else target.name)
            of_any |= of_target
    rows = Alert.objects.filter(of_any, fired_ms__isnull=False) if of_any else Alert.objects.none()
    fired = nearest(rows.select_related("rule"), "fired_ms", end_ms, _MOST)
    return tuple(_mark(alert, zone, now_ms) for alert in fired)


def _mark(alert: Alert, zone: dt.tzinfo, now_ms: int) -> Mark:
    at_ms = alert.fired_ms or alert.began_ms
    ends_ms = alert.ended_ms
    when = formats.clock(at_ms, zone, now_ms)
    return Mark(
        id=0,
        at_ms=at_ms,
        end_ms=ends_ms,
        kind=Annotation.Kind.INCIDENT,
        word="Alert",
        text=alert.rule.name,
        when=f"{when} to {formats.clock(ends_ms, zone, now_ms)}" if ends_ms else f"since {when}",
        scope=fires_when(alert.rule),
        who="",
        may_remove=False,
        lasts=ends_ms is None,
    )
