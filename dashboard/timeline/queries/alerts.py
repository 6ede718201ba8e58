"""Reads timeline events for alerts that fired."""

from collections.abc import Iterator
from functools import partial
from itertools import groupby, islice

from django.db.models import Case, F, Q, When

from brokers.alerts.models import Alert
from brokers.core.large_tables import iter_in_pages, match_unindexed
from brokers.problems.links import get_alerts_url
from dashboard.timeline.queries.event import Category, Event, Position
from dashboard.timeline.queries.selection import EventScope, EventSelection, TimelineTarget


def read_alert_events(selection: EventSelection) -> Iterator[Event]:
    """Yield an event for each alert that fired. Those of the same time, rule and vhost share an event."""
    if Category.ALERTS not in selection.categories:
        return
    alerts = Alert.objects.annotate(place=Case(When(kind="vhost", then=F("object")), default=F("vhost"))).filter(
        selection.build_scope_filter(partial(_build_object_filter, selection), vhost_field="place"),
        selection.build_period_filter("fired_ms"),
        selection.build_search_filter("rule__name", "object"),
        fired_ms__isnull=False,
    )
    if not selection.open_alerts:
        alerts = alerts.filter(ended_ms__isnull=False)
    if selection.alerts_on is not None:
        alerts = alerts.filter(Q(pk__in=[]) | Q(*map(_build_target_filter, selection.alerts_on), _connector=Q.OR))
    rows = iter_in_pages(
        alerts.select_related("rule").order_by(*selection.get_ordering("fired_ms")), selection.limit + 1
    )
    groups: dict[tuple[int, int, int, str], list[Alert]] = {}
    for fired_ms, together in islice(groupby(rows, lambda alert: alert.fired_ms or 0), selection.limit):
        for alert in together:
            groups.setdefault((fired_ms, alert.rule_id, alert.broker_id, alert.place), []).append(alert)
    for (fired_ms, _, broker_id, vhost), group in groups.items():
        first, ends = group[0], [alert.ended_ms for alert in group if alert.ended_ms is not None]
        is_open = len(ends) < len(group)
        yield Event(
            position=Position(fired_ms, "alert", min(alert.pk for alert in group)),
            category=Category.ALERTS,
            action="alert.fire",
            title=f"Alert rule fired: {first.rule.name}",
            label="Alert rule",
            summary=first.rule.name,
            icon="alert",
            severity=first.severity,
            detail=first.object if len(group) == 1 else f"{len(group):,} {first.kind}s",
            end_ms=None if is_open else max(ends),
            is_open=is_open,
            broker_id=broker_id,
            broker=selection.brokers[broker_id],
            vhost=vhost,
            url=get_alerts_url(group) if is_open or (len(group) == 1 and first.occurrence_id) else "",
        )


def _build_target_filter(target: TimelineTarget) -> Q:
    if not target.kind:
        return Q(pk__in=[])
    condition = match_unindexed("broker", target.broker_id) & Q(kind=target.kind)
    return condition if target.kind == "broker" else condition & Q(object=target.name or target.vhost)


def _build_object_filter(selection: EventSelection, place: EventScope) -> Q:
    queues = place.list_object_names("queue")
    exchanges = place.list_object_names("exchange")
    named = Alert.objects.filter(
        selection.build_period_filter("fired_ms"), broker_id=place.broker_id, object__in=[*queues, *exchanges]
    )
    return Q(pk__in=named.filter(Q(kind="queue", object__in=queues) | Q(kind="exchange", object__in=exchanges)))
