"""Reads the timeline events that describe a period rather than a change: temporary queues and Warren's downtime."""

from collections.abc import Iterator

from django.db.models import Q, Value

from brokers.core.large_tables import match_unindexed
from brokers.core.nul_characters import remove_nul_characters
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.libraries.generated_names import get_family, is_fully_generated
from brokers.timeline.models import TemporaryQueueSummary
from dashboard.timeline.queries.event import Category, Event, Position
from dashboard.timeline.queries.selection import EventSelection


def read_temporary_queue_summaries(selection: EventSelection) -> Iterator[Event]:
    """Yield an event for each family of temporary queues. A search for a queue's name finds its family."""
    if Category.TEMPORARY not in selection.categories:
        return
    rows = TemporaryQueueSummary.objects.filter(
        selection.build_scope_filter(lambda place: Q(family__in=[get_family(name) for _, name in place.objects])),
        selection.build_period_filter("at_ms", "end_ms"),
    )
    if selection.since_ms is not None:
        # Without this, the database would check the end of every earlier summary.
        lasting = TemporaryQueueSummary.objects.filter(end_ms__gte=selection.since_ms)
        rows = rows.filter(at_ms__gte=min(lasting.values_list("at_ms", flat=True), default=selection.since_ms))
    if selection.search:
        family = get_family(remove_nul_characters(selection.search))
        rows = rows.alias(label=Value(Category.TEMPORARY.label))
        rows = rows.filter(selection.build_search_filter("family", "label") | Q(family=family))
    for row in rows.order_by(*selection.get_ordering("at_ms"))[: selection.limit]:
        counts = {"declared": row.declared, "deleted": row.deleted}
        yield Event(
            position=Position(row.at_ms, "temporary", row.pk),
            category=Category.TEMPORARY,
            action="queue.temporary",
            title=_format_family_title(row.family),
            label="Queue",
            icon="queue",
            detail="At least " + " and ".join(f"{count:,} {verb}" for verb, count in counts.items() if count),
            end_ms=row.end_ms if row.end_ms > row.at_ms else None,
            broker_id=row.broker_id,
            broker=selection.brokers[row.broker_id],
            vhost=row.vhost,
        )


def _format_family_title(family: str) -> str:
    if is_fully_generated(family):
        return "Temporary queues with generated names"
    return f"Temporary queues {family}" if family else "Other temporary queues"


def read_downtimes(selection: EventSelection) -> Iterator[Event]:
    """Yield the periods in which Warren should have polled a broker, but didn't."""
    if Category.DOWNTIME not in selection.categories:
        return
    rows = BrokerEvent.objects.filter(
        selection.build_period_filter("at_ms", "end_ms"),
        selection.build_search_filter("title", "detail"),
        match_unindexed("broker", *selection.brokers),
        pk__in=BrokerEvent.objects.filter(end_ms__isnull=False),
    )
    for row in rows.order_by(*selection.get_ordering("at_ms"))[: selection.limit]:
        yield Event(
            position=Position(row.at_ms, "downtime", row.pk),
            category=Category.DOWNTIME,
            action="warren.downtime",
            title=row.title.removesuffix("."),
            label="Not monitored",
            icon="pulse",
            severity=row.severity,
            detail=row.detail,
            end_ms=row.end_ms,
            broker_id=row.broker_id,
            broker=selection.brokers[row.broker_id],
        )
