"""Reads the timeline events that polling detects: changes to configuration, consumers, nodes and permissions."""

from collections.abc import Iterator
from itertools import groupby, islice
from typing import Final

from django.db.models import Count, Min, Q
from django.db.models.lookups import IsNull
from django.urls import reverse

from brokers.access.history import get_record_key
from brokers.access.models import AccessChange
from brokers.access.records import Change, RecordKind
from brokers.core.large_tables import Unindexed, iter_in_pages, match_unindexed
from brokers.polling.models import BrokerEvent
from brokers.polling.snapshot.events import EventKind
from brokers.timeline.models import AffectedObject, ObservedChange
from dashboard.accounts.rights import Role
from dashboard.common.permission_changes import describe_change
from dashboard.timeline.queries.appearance import get_changed_object_url, get_label_and_icon
from dashboard.timeline.queries.event import Category, Event, Position
from dashboard.timeline.queries.selection import EventSelection

FOUND: Final = "Found on the broker"
_AFTER_BROKER_NAME: Final[dict[str, str]] = {
    EventKind.UNREACHABLE: " is unreachable.",
    EventKind.BACK: " is reachable again after ",
}


def read_observed_changes(selection: EventSelection) -> Iterator[Event]:
    """Yield timeline events for consumer changes and for configuration changes made outside Warren."""
    of_consumers = Q(action__startswith="consumers.")
    wanted = {Category.CONSUMERS: of_consumers, Category.CONFIGURATION: ~of_consumers}
    if not (conditions := [wanted[category] for category in selection.categories & wanted.keys()]):
        return
    rows = ObservedChange.objects.filter(
        Q(*conditions, _connector=Q.OR),
        selection.build_scope_filter(
            lambda place: Q(pk__in=place.get_affected_objects(selection.since_ms).values("change"))
        ),
        selection.build_period_filter("since_ms" if selection.by_earliest_time else "at_ms", "at_ms"),
    )
    if selection.search:
        named = AffectedObject.objects.filter(selection.build_search_filter("name")).values("change")
        rows = rows.filter(selection.build_search_filter("title", "detail", "author") | Q(pk__in=named))
    changes = list(rows.order_by(*selection.get_ordering("at_ms"))[: selection.limit])
    if not changes:
        return
    affected_objects = AffectedObject.objects.filter(change__in=changes)
    affected = affected_objects.exclude(action="queue.delete", kind="exchange").values("change")
    names = dict(affected.annotate(count=Count("pk"), first=Min("name")).filter(count=1).values_list("change", "first"))
    for change in changes:
        label, icon = get_label_and_icon(change.action)
        name, is_consumers = names.get(change.pk, ""), change.action.startswith("consumers.")
        yield Event(
            position=Position(change.at_ms, "change", change.pk),
            category=Category.CONSUMERS if is_consumers else Category.CONFIGURATION,
            action=change.action,
            title=change.title,
            label=label,
            summary=name,
            icon=icon,
            detail=change.detail,
            who="" if is_consumers else _format_authors(change.author),
            since_ms=change.since_ms,
            broker_id=change.broker_id,
            broker=selection.brokers[change.broker_id],
            vhost=change.vhost,
            url=get_changed_object_url(change.broker_id, change.vhost, change.action, name) if name else "",
        )


def read_node_events(selection: EventSelection) -> Iterator[Event]:
    """Yield timeline events for node outages, alarms and restarts.

    Users without access to the whole broker see only the restarts, and the node names are hidden from them.
    """
    if Category.NODES not in selection.categories:
        return
    whole = [broker_id for broker_id in selection.brokers if selection.rights.can_see_whole_broker(broker_id)]
    visible = match_unindexed("broker", *whole) & selection.build_search_filter("title", "detail")
    if not selection.search:
        visible |= Q(kind=EventKind.NODE_RESTARTED)
    visible &= selection.match_brokers(*selection.brokers)
    rows = BrokerEvent.objects.filter(visible, selection.build_period_filter("at_ms"), end_ms=None)
    for row in rows.order_by(*selection.get_ordering("at_ms"))[: selection.limit]:
        broker, sees_nodes = selection.brokers[row.broker_id], row.broker_id in whole
        title, _, reason = (
            _update_broker_name_in_message(row, broker).partition(". ") if sees_nodes else ("A node restarted", "", "")
        )
        yield Event(
            position=Position(row.at_ms, "node", row.pk),
            category=Category.NODES,
            action=f"node.{row.kind.removeprefix('node_')}",
            title=title.removesuffix("."),
            label="Restart" if row.kind == EventKind.NODE_RESTARTED else "Node" if row.node else "Broker",
            summary=row.node if sees_nodes else "",
            icon="broker",
            severity=row.severity,
            detail=f"{reason} {row.detail}".strip() if sees_nodes else "",
            broker_id=row.broker_id,
            broker=broker,
        )


def read_access_changes(selection: EventSelection) -> Iterator[Event]:
    """Yield timeline events for changes to RabbitMQ users and permissions made outside Warren.

    Changes that one poll found in the same vhost are merged into one event.
    """
    if Category.ACCESS not in selection.categories:
        return
    rows = AccessChange.objects.filter(
        selection.build_scope_filter(role=Role.OPERATOR),
        selection.build_period_filter("since_ms" if selection.by_earliest_time else "at_ms", "at_ms"),
        selection.build_search_filter("user", "vhost", "exchange", "author"),
        IsNull(Unindexed("plan"), True),
        by_whom="",
    ).exclude(kind=RecordKind.VHOST)
    readings = groupby(
        iter_in_pages(rows.order_by(*selection.get_ordering("at_ms")), selection.limit + 1),
        lambda row: (row.broker_id, row.at_ms),
    )
    for (broker_id, at_ms), reading in islice(readings, selection.limit):
        for vhost, group in groupby(sorted(reading, key=lambda row: (row.vhost, row.pk)), lambda row: row.vhost):
            first, *others = group
            text = describe_change(Change(get_record_key(first), first.before, first.after), password=first.password)
            fields = (f"{line.name} {line.before or 'none'} → {line.after or 'none'}" for line in text.changed_fields)
            yield Event(
                position=Position(at_ms, "access", first.pk),
                category=Category.ACCESS,
                action="access.change",
                title=f"{len(others) + 1:,} access changes" if others else f"{text.what} {text.did}",
                label="Access",
                summary=first.user if all(row.user == first.user for row in others) else "",
                icon="access",
                detail="" if others else ", ".join(fields),
                who=_format_authors(*(row.author for row in (first, *others))),
                since_ms=first.since_ms,
                broker_id=broker_id,
                broker=selection.brokers[broker_id],
                vhost=vhost,
                url=reverse("pages:access_history", args=[broker_id])
                if selection.rights.has_role(Role.OPERATOR, broker_id)
                else "",
            )


def _format_authors(*authors: str) -> str:
    known = sorted(set(authors) - {""})
    return f"{', '.join(known[:3])}{' and others' if known[3:] else ''} (on the broker)" if known else FOUND


def _update_broker_name_in_message(row: BrokerEvent, broker: str) -> str:
    wording = _AFTER_BROKER_NAME.get(row.kind)
    if wording is None or wording not in row.title:
        return row.title
    return f"{broker}{wording}{row.title.partition(wording)[2]}"
