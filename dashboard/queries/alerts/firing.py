"""Open alerts for display: one card per vhost or broker, with one row per rule."""

from __future__ import annotations

import datetime as dt
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from brokers.alerts.models import Alert, AlertSeverity, Rule
from brokers.alerts.silences import literally
from brokers.registry.models import Broker
from brokers.series.latest_snapshot import LatestSnapshot, present
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights, Role
from dashboard.cells import Cell, Cells, shape_of
from dashboard.formats import visible
from dashboard.queries.alerts import words
from dashboard.queries.alerts.addresses import object_url
from dashboard.queries.alerts.current_values import hour_of, letters_of, shown_measure, value_now
from dashboard.queries.alerts.open_alerts import OpenAlert, Standing
from dashboard.queries.alerts.rule_words import fires_when, is_flag, plural
from dashboard.queries.alerts.visible_alerts import vhost_of
from dashboard.queries.queues.addresses import letters_url

# So many objects of a row are listed, and so many rows have a sparkline.
_LISTED, _DRAWN = 100, 30
_ICONS = {Standing.SILENCED: "silenced", Standing.ACKNOWLEDGED: "ok", Standing.PENDING: "queued"}
_LINES = {"time_lag": "lag", "consumer_state": "ready", "ready": "ready", "total": "ready"}
_RANKS = {severity: rank for rank, severity in enumerate(reversed(AlertSeverity.values))}


@dataclass(frozen=True, slots=True)
class FiringObject:
    """One object of a row. `key` is that of its live value, `letters_url` leads to its dead letters, if there are."""

    key: str
    name: str
    url: str
    letters_url: str


@dataclass(frozen=True, slots=True)
class FiringRow:
    """What one rule found in one place. `key` is what the keys of its cells begin with."""

    rule: Rule
    standing: Standing
    key: str
    icon: str
    tone: str
    count: int
    # Where they are several: `12 queues`, `12 queues in 3 vhosts`.
    several: str
    objects: tuple[FiringObject, ...]
    says: str
    vhosts: frozenset[str]
    fired_ms: int
    fields: str

    @property
    def first(self) -> FiringObject:
        """The worst of its objects."""
        return self.objects[0]

    @property
    def spark(self) -> str:
        """The key of its sparkline, whose last word says how it is drawn (dashboard.cell_markup)."""
        line = "dead" if self.rule.dead_letters else _LINES.get(self.rule.measure, "soft")
        return f"{self.key}.{line}.spark"

    @property
    def note_url(self) -> str:
        """The address of a runbook, where the rule's note is one."""
        note = self.rule.note.strip()
        return note if note.startswith(("https://", "http://")) and len(note.split()) == 1 else ""

    @property
    def silence_label(self) -> str:
        """What a silence with `fields` covers. Several objects are silenced by their rule."""
        if self.count == 1:
            return f"This alert only ({self.first.name})"
        vhost = next(iter(self.vhosts)) if len(self.vhosts) == 1 else ""
        return f"This rule in vhost {visible(vhost)}" if vhost else "This rule on this broker"

    @property
    def more(self) -> int:
        """How many objects are not listed."""
        return self.count - len(self.objects)


@dataclass(frozen=True, slots=True)
class Card:
    """A vhost, or the broker with what is in no vhost or in several. `held`: what is explained by what is above it."""

    broker: Broker
    vhost: str | None
    rows: tuple[FiringRow, ...]
    held: str
    held_says: str
    may_operate: bool

    @property
    def key(self) -> str:
        """What tells it from the page's other cards; it can be an id in the page."""
        return f"{self.broker.pk}" if self.vhost is None else f"{self.broker.pk}-{shape_of(self.vhost)}"

    @property
    def is_loud(self) -> bool:
        """Something in it waits for somebody."""
        return any(row.standing is Standing.LOUD for row in self.rows)

    @property
    def scope(self) -> str:
        """The whole card, as the field `what` of a silence has it; empty where that would be the whole broker."""
        return "" if self.vhost is None else urlencode({"vhost": self.vhost})


def cards(
    rights: Rights, judged: Sequence[OpenAlert], zone: dt.tzinfo, now_ms: int, *, sparklines: bool = False
) -> tuple[tuple[Card, ...], Cells]:
    """Return the cards of what fires, the gravest first, and their live cells."""
    groups: dict[tuple[int, int, Standing], list[OpenAlert]] = {}
    held_back: dict[int, list[Alert]] = {}
    for entry in judged:
        if entry.standing is Standing.HELD_BACK:
            held_back.setdefault(entry.alert.broker_id, []).append(entry.alert)
        else:
            groups.setdefault((entry.alert.rule_id, entry.alert.broker_id, entry.standing), []).append(entry)
    brokers = {entry.alert.broker_id: entry.alert.broker for entry in judged}
    snapshots = {broker_id: present(broker_id) for broker_id in brokers}
    letters = {broker_id: letters_of(snapshot) if snapshot else {} for broker_id, snapshot in snapshots.items()}
    cells: Cells = {}
    places: dict[tuple[int, str | None], list[FiringRow]] = {(broker_id, None): [] for broker_id in held_back}
    for place, group in enumerate(sorted(groups.values(), key=_order)):
        broker_id = group[0].alert.broker_id
        snapshot = snapshots[broker_id]
        row, alerts = _row(group, snapshot, letters[broker_id], zone, now_ms)
        cells |= _cells(row, alerts, snapshot, draws=sparklines and place < _DRAWN)
        vhost = next(iter(row.vhosts)) if len(row.vhosts) == 1 and "" not in row.vhosts else None
        places.setdefault((broker_id, vhost), []).append(row)
    unsorted = []
    for (broker_id, vhost), rows in places.items():
        explained = held_back.get(broker_id, []) if vhost is None else []
        may = all(rights.may(Role.OPERATOR, broker_id, name or None) for row in rows for name in row.vhosts)
        card = Card(brokers[broker_id], vhost, tuple(rows), *_held_words(explained), may_operate=may and bool(rows))
        unsorted.append(card)
    return tuple(sorted(unsorted, key=_card_order)), cells


def _order(group: Sequence[OpenAlert]) -> tuple[int, int, int]:
    """What waits for somebody first, then by severity, then the newest."""
    first = group[0]
    fired_ms = max(entry.alert.fired_ms or 0 for entry in group)
    return list(Standing).index(first.standing), _RANKS.get(first.alert.rule.severity, 0), -fired_ms


def _card_order(card: Card) -> tuple[bool, int, int]:
    first = card.rows[0] if card.rows else None
    return not card.is_loud, _RANKS.get(first.rule.severity, 9) if first else 9, -(first.fired_ms if first else 0)


def _row(
    group: Sequence[OpenAlert],
    snapshot: LatestSnapshot | None,
    letters: Mapping[tuple[str, str], str],
    zone: dt.tzinfo,
    now_ms: int,
) -> tuple[FiringRow, Sequence[Alert]]:
    first = group[0]
    rule, standing = first.alert.rule, first.standing
    kind = Kind(first.alert.kind)
    alerts = _worst_first(rule, kind, snapshot, [entry.alert for entry in group])
    vhosts = frozenset(vhost_of(alert) for alert in alerts)
    key = f"a.{rule.pk}.{first.alert.broker_id}.{standing.value}"
    # Only the first are worked out: a storm may have ten thousand.
    objects = tuple(_object(key, alert, letters) for alert in alerts[:_LISTED])
    row = FiringRow(
        rule=rule,
        standing=standing,
        key=key,
        icon=_ICONS.get(standing, rule.severity),
        tone=rule.severity if standing is Standing.LOUD else "idle",
        count=len(alerts),
        several=_several(kind, len(alerts), vhosts) if len(alerts) > 1 else "",
        objects=objects,
        says=_says(group, alerts, zone, now_ms),
        vhosts=vhosts,
        fired_ms=max(alert.fired_ms or 0 for alert in alerts),
        fields=_fields(rule, alerts, vhosts),
    )
    return row, alerts[:_LISTED]


def _worst_first(rule: Rule, kind: Kind, snapshot: LatestSnapshot | None, alerts: list[Alert]) -> list[Alert]:
    measure, sign = shown_measure(rule.measure), 1 if rule.below is not None else -1

    def key(alert: Alert) -> tuple[bool, float, str]:
        now = value_now(snapshot, kind, alert.slot, measure)
        return math.isnan(now), 0.0 if math.isnan(now) else sign * now, alert.object

    return sorted(alerts, key=key)


def _several(kind: Kind, count: int, vhosts: frozenset[str]) -> str:
    number = plural(kind, count)
    return f"{number} in {formats.count(len(vhosts))} vhosts" if len(vhosts) > 1 and kind is not Kind.VHOST else number


def _object(row_key: str, alert: Alert, letters: Mapping[tuple[str, str], str]) -> FiringObject:
    holder = letters.get((alert.vhost, alert.object)) if alert.kind == Kind.QUEUE else None
    dead_letters = "" if holder is None else letters_url(alert.broker_id, alert.vhost, holder)
    return FiringObject(f"{row_key}.{alert.slot}", visible(alert.object), object_url(alert), dead_letters)


def value_text(rule: Rule, value: float) -> str:
    """Write the figure that stands beside an alert, empty where it is unknown or says no more than the rule's name."""
    if math.isnan(value) or is_flag(rule):
        return ""
    # What stands for a state is how many messages wait.
    return formats.count(value) if rule.states else words.value_text(rule, value)


def _says(group: Sequence[OpenAlert], alerts: Sequence[Alert], zone: dt.tzinfo, now_ms: int) -> str:
    """Say what there is to say beside figures: who looks after it, or how bad it was."""
    first = group[0]
    if first.silence is not None:
        until = formats.time_of_day(first.silence.ends_ms, zone, now_ms)
        return f"Silenced by {first.silence.created_by} until {until}: “{first.silence.reason}”"
    if first.standing is Standing.ACKNOWLEDGED:
        newest = max(alerts, key=lambda alert: alert.acknowledged_ms or 0)
        at = formats.time_of_day(newest.acknowledged_ms, zone, now_ms)
        comment = f": “{newest.comment}”" if newest.comment else ""
        return f"Acknowledged by {newest.acknowledged_by} at {at}{comment}"
    condition = fires_when(first.alert.rule)
    return f"{condition[:1].upper()}{condition[1:]}"


def _fields(rule: Rule, alerts: Sequence[Alert], vhosts: frozenset[str]) -> str:
    """Return what a silence of this row alone is about, as a query string."""
    fields = {"rule": str(rule.pk)}
    if len(vhosts) == 1 and "" not in vhosts:
        fields["vhost"] = next(iter(vhosts))
    if len(alerts) == 1 and alerts[0].kind != Kind.BROKER:
        fields["object"] = literally(alerts[0].object)
    return urlencode(fields)


def _cells(row: FiringRow, alerts: Sequence[Alert], snapshot: LatestSnapshot | None, *, draws: bool) -> Cells:
    rule, worst = row.rule, alerts[0]
    kind, measure = Kind(worst.kind), shown_measure(rule.measure)
    texts = [value_text(rule, value_now(snapshot, kind, alert.slot, measure)) for alert in alerts]
    cells = {entry.key: Cell(text=text) for entry, text in zip(row.objects, texts, strict=True)}
    cells[f"{row.key}.value"] = Cell(text=texts[0])
    cells[f"{row.key}.since"] = Cell(since_ms=min(alert.began_ms for alert in alerts))
    spark = hour_of(snapshot, kind, worst.slot, measure) if draws and row.standing is not Standing.SILENCED else None
    if spark is not None:
        cells[row.spark] = Cell(spark=spark)
    return cells


def _held_words(alerts: Iterable[Alert]) -> tuple[str, str]:
    """Say how many alerts are held back, and which."""
    by_rule = Counter(alert.rule.name for alert in alerts)
    count = by_rule.total()
    if not count:
        return "", ""
    named = [f"{name} ({formats.count(number)})" if number > 1 else name for name, number in sorted(by_rule.items())]
    more = f" and {len(named) - 5} more rules" if len(named) > 5 else ""
    subject = "1 more alert is" if count == 1 else f"{formats.count(count)} more alerts are"
    return f"{subject} suppressed by the alert above", f"{', '.join(named[:5])}{more}"
