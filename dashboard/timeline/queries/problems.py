"""Reads timeline events for the problems that Warren detected. Those of rules are in `alerts.py`."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, islice

from django.db.models import Exists, OuterRef, Q
from django.urls import reverse

from brokers.alerts.models import Alert
from brokers.core.large_tables import iter_in_pages
from brokers.core.text.wording import format_quantity
from brokers.findings.codes import Code
from brokers.findings.models import Occurrence, Source
from brokers.findings.system import SystemKind
from brokers.problems.links import get_problem_url
from dashboard.accounts.rights import Role
from dashboard.timeline.queries.event import Category, Event, Position
from dashboard.timeline.queries.selection import EventScope, EventSelection


def read_problem_events(selection: EventSelection) -> Iterator[Event]:
    """Yield an event for each problem that needed action. Equal ones that began together in a vhost share an event."""
    if Category.PROBLEMS not in selection.categories:
        return
    rows = Occurrence.objects.filter(
        selection.build_period_filter("since_ms"), selection.build_search_filter("title", "name"), needs_action=True
    )
    # The alarm that blocked the publishers has its own occurrence. A deleted rule has no alerts left.
    has_own_event = Q(Exists(Alert.objects.filter(occurrence=OuterRef("pk"))), source=Source.ALERT)
    rows = rows.exclude(has_own_event).exclude(code=Code.PUBLISHERS_BLOCKED)
    if not selection.open_alerts:
        rows = rows.exclude(ended_ms=None)
    for visible in _iter_visibility_filters(selection):
        pages = iter_in_pages(rows.filter(visible).order_by(*selection.get_ordering("since_ms")), selection.limit + 1)
        groups: dict[tuple[object, ...], list[Occurrence]] = defaultdict(list)
        for _, together in islice(groupby(pages, lambda row: row.since_ms), selection.limit):
            for row in together:
                groups[row.since_ms, row.broker_id, row.vhost, row.kind, row.title].append(row)
        yield from (_build_event(selection, group) for group in groups.values())


def _iter_visibility_filters(selection: EventSelection) -> Iterator[Q]:
    # Problems with permissions name the broker's users.
    may_operate = selection.build_scope_filter(role=Role.OPERATOR)
    yield selection.build_scope_filter(_build_object_filter) & (~Q(source=Source.PERMISSIONS) | may_operate)
    rights = selection.rights
    if rights.has_role(Role.VIEWER) and not any(place.vhost for place in selection.places):
        yield Q(broker=None) & (Q() if rights.is_global_admin else ~Q(kind=SystemKind.TOKEN))


def _build_object_filter(place: EventScope) -> Q:
    return Q(*(Q(kind=kind, name=name) for kind, name in sorted(place.objects)), _connector=Q.OR)


def _build_event(selection: EventSelection, group: Sequence[Occurrence]) -> Event:
    first = group[0]
    is_open = any(row.ended_ms is None for row in group)
    if first.broker_id is None:
        url = reverse("pages:brokers", fragment="status") if is_open else reverse("pages:alert_history")
    elif len(group) == 1:
        url = get_problem_url(first.problem_identity)
    else:
        page = "pages:broker_problems" if is_open else "pages:broker_alert_history"
        url = reverse(page, args=[first.broker_id], query={"q": first.title})
    return Event(
        position=Position(first.since_ms, "problem", min(row.pk for row in group)),
        category=Category.PROBLEMS,
        action="problem.begin",
        title=first.title,
        label="Problem",
        summary=first.title,
        icon="alert",
        severity=first.severity,
        detail=first.name if len(group) == 1 else format_quantity(len(group), "problem"),
        end_ms=None if is_open or first.is_event else max(row.ended_ms or 0 for row in group),
        is_open=is_open and not first.is_event,
        broker_id=first.broker_id,
        broker=selection.brokers.get(first.broker_id or 0, "Warren"),
        vhost=first.vhost,
        url=url,
    )
