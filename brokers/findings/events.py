"""An event, such as a deletion, can't recover. Acknowledging it closes it."""

from django.db.models import F, Value
from django.db.models.functions import Concat

from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence

ACKNOWLEDGED_BY = "Acknowledged by "


def close_acknowledged_events(broker_id: int) -> bool:
    """Return whether any were closed. If so, call `invalidate_current_findings`."""
    rows = Occurrence.objects.filter(broker_id=broker_id, ended_ms=None, is_event=True).exclude(acknowledged_ms=None)
    ending = Concat(Value(ACKNOWLEDGED_BY), "acknowledged_by", Value("."))
    return bool(rows.update(ended_ms=F("acknowledged_ms"), ending=ending))


def drop_closed_events(broker_id: int, findings: list[Finding]) -> list[Finding]:
    """Remove the events that were acknowledged. A later event on the same object stays."""
    starts = [one.since_ms or 0 for one in findings if one.is_event]
    if not starts:
        return findings
    rows = Occurrence.objects.filter(broker_id=broker_id, ended_ms__gte=min(starts), is_event=True)
    closed = dict(rows.exclude(acknowledged_ms=None).order_by("started_ms").values_list("key", "started_ms"))
    return [
        one
        for one in findings
        if not one.is_event or (one.since_ms or 0) > closed.get(one.get_identity(broker_id).key, -1)
    ]
