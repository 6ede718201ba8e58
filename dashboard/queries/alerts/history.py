"""What alerts did: when rules began and ceased to fire, newest first. Objects that changed at one poll are one line."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from django.db.models import Case, Count, F, Max, Min, When

from brokers.alerts.models import AlertPhase, Change, Notification, Rule
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.formats import visible
from dashboard.queries.alerts import words
from dashboard.queries.alerts.rule_words import plural
from dashboard.queries.alerts.visible_alerts import sees_place
from dashboard.queries.queues.addresses import queue_url
from dashboard.queries.wording import day_name

PAGE_SIZE = 60
# Groups in one query, and the most queries. Somebody who sees one vhost of many gets what was found by then.
_AT_ONCE, _READS = 400, 10
_CHANGED_PLACE = Case(When(alert__kind=Kind.VHOST.value, then=F("alert__object")), default=F("alert__vhost"))


@dataclass(slots=True)
class _Group:
    """Changes of one rule on one broker at one poll."""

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
    told_ms: int | None = None
    ended_by: str = ""


@dataclass(frozen=True, slots=True)
class Event:
    """One line. `url` leads to the object, empty for several; `where` is its broker."""

    at: dt.datetime
    icon: str
    tone: str
    rule: Rule
    what: str
    url: str
    where: Broker | None
    says: str
    is_firing: bool


@dataclass(frozen=True, slots=True)
class Day:
    """The lines of one day in the viewer's zone."""

    name: str
    events: tuple[Event, ...]


@dataclass(frozen=True, slots=True)
class History:
    """Some days. `before_ms` is where older ones go on, None at the beginning."""

    days: tuple[Day, ...] = field(default_factory=tuple)
    before_ms: int | None = None


def history(
    rights: Rights,
    brokers: Mapping[int, Broker],
    zone: dt.tzinfo,
    now_ms: int,
    *,
    before_ms: int | None = None,
    most: int = PAGE_SIZE,
) -> History:
    """Return what happened on some brokers before a moment, as far as the person sees it.

    There are more than `most` lines where the last of them has others of the same moment: `before_ms` would skip those.
    """
    groups, next_ms = _groups(rights, brokers, before_ms or now_ms + 60_000, most)
    rules = Rule.objects.in_bulk({group.rule_id for group in groups})
    notified = _notified(groups)
    days: dict[dt.date, list[Event]] = {}
    for group in groups:
        if group.rule_id in rules:
            event = _event(group, rules[group.rule_id], brokers[group.broker_id], notified, zone)
            days.setdefault(event.at.date(), []).append(event)
    today = dt.datetime.fromtimestamp(now_ms / 1000, zone).date()
    return History(tuple(Day(day_name(day, today), tuple(events)) for day, events in days.items()), next_ms)


def _groups(
    rights: Rights, brokers: Mapping[int, Broker], before_ms: int, most: int
) -> tuple[list[_Group], int | None]:
    groups: dict[tuple[int, int, int, str], _Group] = {}
    last_ms, at_once = 0, _AT_ONCE
    for _ in range(_READS):
        rows = _read(brokers, before_ms, at_once)
        is_cut = len(rows) == at_once
        if is_cut:
            # The last moment may go on beyond what was read: it is read again, and at once where it is all that was.
            rows = [row for row in rows if row["at_ms"] > rows[-1]["at_ms"]]
            if not rows:
                at_once *= 2
                continue
        for row in rows:
            if not sees_place(rights, row["alert__broker_id"], row["place"]):
                continue
            if len(groups) >= most and row["at_ms"] < last_ms:
                return list(groups.values()), last_ms
            last_ms = row["at_ms"]
            key = last_ms, row["alert__rule_id"], row["alert__broker_id"], row["after"]
            _add(groups.setdefault(key, _Group(*key)), row)
        if not is_cut:
            return list(groups.values()), None
        before_ms = rows[-1]["at_ms"]
    return list(groups.values()), before_ms


def _read(brokers: Mapping[int, Broker], before_ms: int, most: int) -> list[dict[str, Any]]:
    """Return what began and ended to fire, newest first, by place."""
    rows = Change.objects.filter(
        at_ms__lt=before_ms,
        after__in=[AlertPhase.FIRING, AlertPhase.ENDED],
        alert__fired_ms__isnull=False,
        alert__broker_id__in=list(brokers),
    ).exclude(before=AlertPhase.RECOVERING, after=AlertPhase.FIRING)
    groups = (
        rows.annotate(place=_CHANGED_PLACE)
        .values("at_ms", "alert__rule_id", "alert__broker_id", "after", "alert__kind", "place")
        .annotate(
            count=Count("pk"),
            name=Min("alert__object"),
            began_ms=Min("alert__began_ms"),
            ended_ms=Max("alert__ended_ms"),
            told_ms=Max("alert__told_ms"),
            ended_by=Max("alert__ended_by"),
        )
        .order_by("-at_ms", "alert__rule_id", "alert__broker_id", "after")[:most]
    )
    return [dict(row) for row in groups]


def _add(group: _Group, row: Mapping[str, Any]) -> None:
    if not group.count:
        group.name, group.vhost, group.kind = row["name"], row["place"], Kind(row["alert__kind"])
        group.began_ms, group.ended_ms = row["began_ms"], row["ended_ms"] or row["at_ms"]
        group.ended_by = row["ended_by"]
    group.count += row["count"]
    group.told_ms = max(group.told_ms or 0, row["told_ms"] or 0) or None


def _notified(groups: Sequence[_Group]) -> dict[tuple[int | None, int | None, int], list[str]]:
    """Return the names of the channels that were told, by rule, broker and when."""
    moments = {group.told_ms for group in groups if group.told_ms and group.after == AlertPhase.FIRING}
    rows = Notification.objects.filter(
        kind=Notification.Kind.FIRING, created_ms__in=moments, outcome=Notification.Outcome.SENT
    )
    channels: dict[tuple[int | None, int | None, int], list[str]] = {}
    for rule_id, broker_id, at_ms, name in rows.order_by("channel__name").values_list(
        "rule_id", "broker_id", "created_ms", "channel__name"
    ):
        channels.setdefault((rule_id, broker_id, at_ms), []).append(name)
    return channels


def _event(
    group: _Group,
    rule: Rule,
    broker: Broker,
    notified: Mapping[tuple[int | None, int | None, int], Iterable[str]],
    zone: dt.tzinfo,
) -> Event:
    fires = group.after == AlertPhase.FIRING
    on: Broker | None = broker
    if group.count > 1:
        what, url = plural(group.kind, group.count), ""
    elif group.kind is Kind.BROKER:
        what, url, on = broker.name, "", None
    else:
        what = visible(group.name)
        url = queue_url(broker.pk, group.vhost, group.name) if group.kind is Kind.QUEUE else ""
    if fires:
        names = list(notified.get((group.rule_id, group.broker_id, group.told_ms or 0), ()))
        says = f"Notified {', '.join(names)}" if names else ""
    else:
        lasted = formats.duration((group.ended_ms - group.began_ms) / 1000)
        reason = words.ENDS.get(group.ended_by)
        says = f"Lasted {lasted} ({reason})" if reason else f"Lasted {lasted}"
    return Event(
        at=dt.datetime.fromtimestamp(group.at_ms / 1000, zone),
        icon=rule.severity if fires else "ok",
        tone=rule.severity if fires else "ok",
        rule=rule,
        what=what,
        url=url,
        where=on,
        says=says,
        is_firing=fires,
    )
