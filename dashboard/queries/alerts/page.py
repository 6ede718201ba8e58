"""The page of alerts: what each of its tabs draws, and what live frames carry."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from brokers.alerts.models import Alert, AlertPhase, Channel, Rule, Watch
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cells, View, shape_of
from dashboard.queries.alerts.firing import Card, FiringRow, cards
from dashboard.queries.alerts.history import History, history
from dashboard.queries.alerts.lists import silence_count
from dashboard.queries.alerts.open_alerts import MOST, OpenAlert, Standing, firing, read
from dashboard.queries.alerts.visible_alerts import firing_count, pending_count, reads_rules, sees

# So much of the history stands beside what fires.
_BESIDE = 8


class Tab(StrEnum):
    """The tabs, by their address."""

    FIRING = ""
    PENDING = "pending"
    SILENCES = "silences"
    RULES = "rules"
    CHANNELS = "channels"
    HISTORY = "history"


@dataclass(frozen=True, slots=True)
class TabLink:
    """One tab. `count` is empty where it has none."""

    tab: Tab
    word: str
    count: str


@dataclass(frozen=True, slots=True)
class LastEvaluation:
    """When rules were last evaluated, of how many objects, and how long that took in all."""

    at_ms: int
    objects: int
    took_ms: float

    @property
    def at(self) -> dt.datetime | None:
        """The moment."""
        return dt.datetime.fromtimestamp(self.at_ms / 1000, dt.UTC) if self.at_ms else None

    @property
    def took(self) -> str:
        """How long it took, in words."""
        return formats.seconds(self.took_ms / 1000)


@dataclass(frozen=True, slots=True)
class AlertsPage:
    """What every tab has: the tabs, and the figures above and below them; of the first two also what is open."""

    tab: Tab
    firing: int
    tabs: tuple[TabLink, ...]
    rules: int
    reads_rules: bool
    evaluated: LastEvaluation | None
    cards: tuple[Card, ...] = ()
    cells: Cells = field(default_factory=dict)
    recent: History = field(default_factory=History)
    standings: Mapping[Standing, int] = field(default_factory=dict)

    @property
    def summary(self) -> str:
        """Count the firing alerts that need nobody now."""
        counts = [
            (self.standings.get(Standing.ACKNOWLEDGED), "acknowledged"),
            (self.standings.get(Standing.SILENCED), "silenced"),
            (self.standings.get(Standing.HELD_BACK), "suppressed"),
        ]
        return ", ".join(f"{formats.count(count)} {word}" for count, word in counts if count)

    @property
    def subscription(self) -> dict[str, str]:
        """What the page subscribes to."""
        return {"tab": self.tab.value}

    def view(self) -> View:
        """Return what a live subscription gets."""
        drawn = [
            (card.key, card.held, card.held_says, card.may_operate, [_shape(row) for row in card.rows])
            for card in self.cards
        ]
        return View(cells=self.cells, shape=shape_of(self.tabs, self.summary, drawn, _newest(self.recent)))


def _shape(row: FiringRow) -> tuple[object, ...]:
    return row.key, row.several, row.says, sorted(entry.key for entry in row.objects)


def _newest(recent: History) -> object:
    return [(event.at, event.what, event.says) for day in recent.days for event in day.events[:1]]


def brokers_seen(rights: Rights) -> dict[int, Broker]:
    """Return the brokers that a person sees, by id."""
    rows = Broker.objects.order_by("name")
    return {broker.pk: broker for broker in rows if rights.sees_broker(broker.pk)}


def alerts_page(rights: Rights, tab: Tab, zone: dt.tzinfo, now_ms: int) -> AlertsPage:
    """Return the page as a person sees it."""
    brokers = brokers_seen(rights)
    bare = _bare(rights, tab, brokers, now_ms)
    if tab is Tab.FIRING:
        judged = firing(rights, brokers, now_ms)
        recent = history(rights, brokers, zone, now_ms, most=_BESIDE)
        counts = {standing: sum(entry.standing is standing for entry in judged) for standing in Standing}
    elif tab is Tab.PENDING:
        pending = Alert.objects.filter(broker_id__in=list(brokers), state=AlertPhase.PENDING).order_by("pk")[:MOST]
        judged = [OpenAlert(alert, Standing.PENDING) for alert in read(pending, brokers) if sees(rights, alert)]
        recent, counts = History(), {}
    else:
        return bare
    places, cells = cards(rights, judged, zone, now_ms)
    return replace(bare, cards=places, cells=cells, recent=recent, standings=counts)


def _bare(rights: Rights, tab: Tab, brokers: Mapping[int, Broker], now_ms: int) -> AlertsPage:
    fires, reads = firing_count(rights, brokers), reads_rules(rights)
    rules = Rule.objects.count()
    counts = [
        (Tab.FIRING, "Firing", fires),
        (Tab.PENDING, "Pending", pending_count(rights, brokers)),
        (Tab.SILENCES, "Silences", silence_count(rights, brokers, now_ms)),
        *([(Tab.RULES, "Rules", rules), (Tab.CHANNELS, "Channels", Channel.objects.count())] if reads else []),
        (Tab.HISTORY, "History", 0),
    ]
    return AlertsPage(
        tab=tab,
        firing=fires,
        tabs=tuple(TabLink(target, word, formats.count(number) if number else "") for target, word, number in counts),
        rules=rules,
        reads_rules=reads,
        evaluated=_last_evaluation() if reads else None,
    )


def _last_evaluation() -> LastEvaluation | None:
    rows = list(Watch.objects.filter(at_ms__gt=0).values_list("at_ms", "objects_seen", "took_ms"))
    if not rows:
        return None
    at_ms, objects, took_ms = zip(*rows, strict=True)
    return LastEvaluation(max(at_ms), sum(objects), sum(took_ms))
