"""Builds the alert history, newest first.

Alerts of the same rule share one row if they fired or resolved in the same poll.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from django.db.models import Case, Count, F, Max, Min, Q, When

from brokers.alerts.models import Alert, AlertPhase, Change, Notification, Recipient, Rule
from brokers.alerts.text import words
from brokers.alerts.text.rule_descriptions import format_object_count
from brokers.core.large_tables import match_unindexed
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.text import formats
from brokers.core.text.formats import format_display_name
from brokers.core.text.queue_links import build_queue_url
from brokers.core.text.wording import format_day_name
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights
from dashboard.alerts.queries.visible_alerts import can_view_alerts_in_vhost

PAGE_SIZE = 60
# The rows per query and the maximum number of queries. A user who can see few vhosts may get a short page.
_AT_ONCE, _READS = 400, 10
_CHANGED_PLACE = Case(When(alert__kind=Kind.VHOST.value, then=F("alert__object")), default=F("alert__vhost"))
_HAS_ENDING = Case(When(Q(after=AlertPhase.ENDED) & ~Q(alert__ending="", alert__ended_by=""), then=True), default=False)


@dataclass(slots=True)
class _ChangeGroup:
    """The alerts of one rule and broker that fired or resolved in the same poll."""

    at_ms: int
    rule_id: int
    broker_id: int
    after: str
    count: int = 0
    name: str = ""
    vhost: str = ""
    kind: Kind = Kind.QUEUE
    began_ms: int = 0
    ended_ms: int = 0
    # What ended one of the alerts, unless they recovered.
    ending: str = ""
    vhosts: set[str] = field(default_factory=set)


@dataclass(frozen=True, slots=True)
class AlertHistoryEvent:
    """A row in the alert history, for one or more alerts that fired or resolved together.

    - `where`: the broker.
    - `url`: a link to the affected object, or empty if several objects are affected.
    """

    at: dt.datetime
    icon: str
    tone: str
    rule: Rule
    what: str
    url: str
    where: Broker | None
    says: str
    label: str


@dataclass(frozen=True, slots=True)
class HistoryDay:
    """The events of one day in the viewer's time zone."""

    name: str
    events: tuple[AlertHistoryEvent, ...]


@dataclass(frozen=True, slots=True)
class AlertHistory:
    """A page of history. `before_ms` is the cursor for the next page, or None on the last page."""

    days: tuple[HistoryDay, ...] = field(default_factory=tuple)
    before_ms: int | None = None


def load_alert_history(
    rights: Rights,
    brokers: Mapping[int, Broker],
    zone: dt.tzinfo,
    now_ms: int,
    *,
    vhost: str = "",
    before_ms: int | None = None,
    page_size: int = PAGE_SIZE,
) -> AlertHistory:
    """Return one page of the alert history that the user can see.

    The page holds about `page_size` events that are older than `before_ms`. It can hold more, because events with the
    same timestamp are never split across pages.
    """
    groups, next_ms = _load_grouped_alert_changes(rights, brokers, vhost, before_ms or now_ms + 60_000, page_size)
    rules = Rule.objects.in_bulk({group.rule_id for group in groups})
    notified = _load_notified_channels(groups)
    days: dict[dt.date, list[AlertHistoryEvent]] = {}
    for group in groups:
        if group.rule_id in rules:
            event = _build_event(group, rules[group.rule_id], brokers[group.broker_id], notified, zone)
            days.setdefault(event.at.date(), []).append(event)
    today = dt.datetime.fromtimestamp(now_ms / 1000, zone).date()
    return AlertHistory(
        tuple(HistoryDay(format_day_name(day, today), tuple(events)) for day, events in days.items()), next_ms
    )


def _load_grouped_alert_changes(
    rights: Rights, brokers: Mapping[int, Broker], vhost: str, before_ms: int, most: int
) -> tuple[list[_ChangeGroup], int | None]:
    groups: dict[tuple[int, int, int, str, bool], _ChangeGroup] = {}
    last_ms, at_once = 0, _AT_ONCE
    for _ in range(_READS):
        rows = _query_alert_state_changes(brokers, vhost, before_ms, at_once)
        is_cut = len(rows) == at_once
        if is_cut:
            # The last timestamp may have more rows, so reread it next time. If it is the only one, retry with a higher
            # limit.
            rows = [row for row in rows if row["at_ms"] > rows[-1]["at_ms"]]
            if not rows:
                at_once *= 2
                continue
        for row in rows:
            if not can_view_alerts_in_vhost(rights, row["alert__broker_id"], row["place"]):
                continue
            if len(groups) >= most and row["at_ms"] < last_ms:
                return list(groups.values()), last_ms
            last_ms = row["at_ms"]
            key = last_ms, row["alert__rule_id"], row["alert__broker_id"], row["after"]
            _add_change_to_group(groups.setdefault((*key, row["has_ending"]), _ChangeGroup(*key)), row)
        if not is_cut:
            return list(groups.values()), None
        before_ms = rows[-1]["at_ms"]
    return list(groups.values()), before_ms


def _query_alert_state_changes(
    brokers: Mapping[int, Broker], vhost: str, before_ms: int, most: int
) -> list[dict[str, Any]]:
    """Return rows that count the alerts that fired or resolved together, newest first.

    Alerts are grouped by time, rule, broker and vhost.
    """
    rows = (
        Change.objects.annotate(place=_CHANGED_PLACE)
        .filter(
            match_unindexed("alert__broker", *brokers),
            Q(place__in=["", replace_nul_characters(vhost)]) if vhost else Q(),
            at_ms__lt=before_ms,
            after__in=[AlertPhase.FIRING, AlertPhase.ENDED],
            alert__fired_ms__isnull=False,
        )
        .exclude(before=AlertPhase.RECOVERING, after=AlertPhase.FIRING)
    )
    # Grouping reads every matching row, so first find how far back the result can reach.
    times = list(rows.order_by("-at_ms").values_list("at_ms", flat=True).distinct()[:most])
    if not times:
        return []
    groups = (
        rows.filter(at_ms__gte=times[-1])
        .values("at_ms", "alert__rule_id", "alert__broker_id", "after", "alert__kind", "place", has_ending=_HAS_ENDING)
        .annotate(
            count=Count("pk"),
            name=Min("alert__object"),
            began_ms=Min("alert__began_ms"),
            ended_ms=Max("alert__ended_ms"),
            ended_by=Max("alert__ended_by"),
            ending=Max("alert__ending"),
        )
        .order_by("-at_ms", "alert__rule_id", "alert__broker_id", "after")[:most]
    )
    return [dict(row) for row in groups]


def _add_change_to_group(group: _ChangeGroup, row: Mapping[str, Any]) -> None:
    if not group.count:
        group.name, group.vhost, group.kind = row["name"], row["place"], Kind(row["alert__kind"])
        group.began_ms, group.ended_ms = row["began_ms"], row["ended_ms"] or row["at_ms"]
        if row["has_ending"]:
            group.ending = words.get_ending(Alert(ending=row["ending"], ended_by=row["ended_by"]))
    group.count += row["count"]
    group.vhosts.add(row["place"])


def _load_notified_channels(groups: Sequence[_ChangeGroup]) -> dict[tuple[int, int, int, str], list[str]]:
    """Return the names of the channels that were notified when these alerts fired.

    The keys are (rule ID, broker ID, firing time, vhost) tuples.
    """
    rows = Recipient.objects.filter(
        match_unindexed("notification__outcome", Notification.Outcome.SENT),
        alert__changes__at_ms__in={group.at_ms for group in groups if group.after == AlertPhase.FIRING},
    ).values_list("alert__rule_id", "broker_id", "alert__changes__at_ms", "vhost", "channel__name")
    channels: dict[tuple[int, int, int, str], list[str]] = {}
    for rule_id, broker_id, at_ms, vhost, name in rows.distinct():
        channels.setdefault((rule_id, broker_id, at_ms, vhost), []).append(name)
    return channels


def _build_event(
    group: _ChangeGroup,
    rule: Rule,
    broker: Broker,
    notified: Mapping[tuple[int, int, int, str], Iterable[str]],
    zone: dt.tzinfo,
) -> AlertHistoryEvent:
    fires = group.after == AlertPhase.FIRING
    on: Broker | None = broker
    if group.count > 1:
        what, url = format_object_count(group.kind, group.count), ""
    elif group.kind is Kind.BROKER:
        what, url, on = broker.name, "", None
    else:
        what = format_display_name(group.name)
        url = build_queue_url(broker.pk, group.vhost, group.name) if group.kind is Kind.QUEUE else ""
    if fires:
        keys = [(group.rule_id, group.broker_id, group.at_ms, vhost) for vhost in group.vhosts]
        names = sorted({name for key in keys for name in notified.get(key, ())})
        says = f"Notified {', '.join(names)}" if names else ""
    else:
        lasted = formats.format_duration((group.ended_ms - group.began_ms) / 1000)
        example = "For example: " if group.count > 1 else ""
        says = f"Lasted {lasted}. {example}{group.ending}" if group.ending else f"Lasted {lasted}"
    end_state = "notice" if group.ending else "ok"
    return AlertHistoryEvent(
        at=dt.datetime.fromtimestamp(group.at_ms / 1000, zone),
        icon=rule.severity if fires else end_state,
        tone=rule.severity if fires else end_state,
        rule=rule,
        what=what,
        url=url,
        where=on,
        says=says,
        label="Fired" if fires else "Ended" if group.ending else "Resolved",
    )
