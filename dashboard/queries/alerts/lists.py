"""Rules, silences and channels as the page of alerts lists them."""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from django.db.models import Count

from brokers.alerts import silences
from brokers.alerts.channels.kinds import KINDS
from brokers.alerts.channels.services import receiver
from brokers.alerts.models import OPEN, Alert, AlertPhase, Channel, Notification, Rule, Silence, Watch
from brokers.alerts.receivers import receivers
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.accounts.rights import Rights, Role
from dashboard.formats import visible
from dashboard.queries.alerts.rule_words import Expression, expression, watched
from dashboard.queries.alerts.visible_alerts import FIRING, sees_place

WEEK_MS = 7 * 24 * 3_600_000
_ENDED_SHOWN = 20
# Some figures are read every ten minutes. A rule that knew none for longer has nothing to look at.
_UNKNOWN_MS = 1_500_000


# The colour of a state is named like its icon, but for these.
_TONES = {"paused": "idle", "queued": "idle"}


@dataclass(frozen=True, slots=True)
class RuleRow:
    """One rule, how often it fired in seven days, and how it stands."""

    rule: Rule
    watches: str
    fires: Expression
    fired: int
    word: str
    icon: str
    # A channel is told of its alerts.
    is_heard: bool

    @property
    def tone(self) -> str:
        """The colour of its state."""
        return _TONES.get(self.icon, self.icon)


def rule_rows(now_ms: int) -> list[RuleRow]:
    """Return all rules: those that fire first, then by name."""
    week = Alert.objects.filter(fired_ms__gte=now_ms - WEEK_MS).order_by().values_list("rule_id")
    fired = dict(week.annotate(times=Count("fired_ms", distinct=True)))
    counts: dict[int, Counter[str]] = {}
    standing = Alert.objects.filter(state__in=OPEN).order_by().values_list("rule_id", "state")
    for rule_id, state, number in standing.annotate(number=Count("pk")):
        counts.setdefault(rule_id, Counter())[state] += number
    known_ms: Counter[int] = Counter()
    for by_rule in Watch.objects.filter(broker__paused=False).values_list("known_ms", flat=True):
        for rule_id, at_ms in by_rule.items():
            known_ms[int(rule_id)] = max(known_ms[int(rule_id)], at_ms)
    rows, channels = [], list(Channel.objects.filter(enabled=True))
    for rule in Rule.objects.order_by("name"):
        knows = max(known_ms[rule.pk], rule.changed_ms) > now_ms - _UNKNOWN_MS
        word, icon = _standing(rule, counts.get(rule.pk, Counter()), knows=knows)
        is_heard = not rule.enabled or bool(receivers(rule, channels))
        rows.append(RuleRow(rule, watched(rule), expression(rule), fired.get(rule.pk, 0), word, icon, is_heard))
    return sorted(rows, key=lambda row: not counts.get(row.rule.pk))


def _standing(rule: Rule, counts: Mapping[str, int], *, knows: bool) -> tuple[str, str]:
    firing = sum(counts.get(state, 0) for state in FIRING)
    if not rule.enabled:
        return "Disabled", "paused"
    if rule.error:
        return "Evaluation error", "unknown"
    if firing:
        return f"{formats.count(firing)} firing", rule.severity
    if pending := counts.get(AlertPhase.PENDING, 0):
        return f"{formats.count(pending)} pending", "queued"
    return ("Normal", "ok") if knows else ("No data", "unknown")


@dataclass(frozen=True, slots=True)
class SilenceRow:
    """One silence. `state` is `on`, `coming` or `over`."""

    silence: Silence
    what: str
    starts: dt.datetime
    ends: dt.datetime
    state: str
    may_end: bool


def silence_rows(rights: Rights, brokers: Mapping[int, Broker], zone: dt.tzinfo, now_ms: int) -> list[SilenceRow]:
    """Return the silences that a person sees: those that are on or will be, and the last that ended."""
    rows = Silence.objects.select_related("rule")
    candidates = [*rows.filter(ends_ms__gt=now_ms).order_by("starts_ms")]
    candidates += rows.filter(ends_ms__lte=now_ms).order_by("-ends_ms")[:_ENDED_SHOWN]
    ids = {broker.name: broker.pk for broker in brokers.values()}
    listed = []
    for silence in candidates:
        broker_id, vhost = ids.get(silences.named(silence.broker)), silences.named(silence.vhost)
        if not _sees(rights, silence, broker_id):
            continue
        state = "over" if silence.ends_ms <= now_ms else "coming" if silence.starts_ms > now_ms else "on"
        may = rights.may(Role.OPERATOR, broker_id, (vhost or None) if broker_id else None)
        starts, ends = (dt.datetime.fromtimestamp(at / 1000, zone) for at in (silence.starts_ms, silence.ends_ms))
        listed.append(SilenceRow(silence, describe_silence(silence), starts, ends, state, may and state != "over"))
    return listed


def sees_silence(rights: Rights, silence: Silence) -> bool:
    """Tell whether a person sees a silence."""
    name = silences.named(silence.broker)
    broker_id = Broker.objects.filter(name=name).values_list("pk", flat=True).first() if name else None
    return _sees(rights, silence, broker_id)


def _sees(rights: Rights, silence: Silence, broker_id: int | None) -> bool:
    if rights.may(Role.VIEWER):
        return True
    vhost = silences.named(silence.vhost)
    return bool(silence.broker) and broker_id is not None and sees_place(rights, broker_id, vhost)


def describe_silence(silence: Silence) -> str:
    """Say what a silence is about: `Lag above 120 s on payments.* in payments on shop-prod`, `everything`."""
    broker, vhost, name = (
        visible(_plain(pattern)) if pattern else "" for pattern in (silence.broker, silence.vhost, silence.object)
    )
    places = [name, f"vhost {vhost}" if vhost and not name else vhost, broker]
    where = " on ".join(filter(None, [" in ".join(filter(None, places[:2])), places[2]]))
    if silence.rule is not None:
        return f"{silence.rule.name}{f' on {where}' if where else ''}"
    return f"All alerts {'in' if vhost and not name else 'on'} {where}" if where else "All alerts"


def _plain(pattern: str) -> str:
    return silences.named(pattern) or pattern


@dataclass(frozen=True, slots=True)
class ChannelRow:
    """One channel: where it leads, and how its last delivery went."""

    channel: Channel
    kind: str
    receiver: str
    icon: str
    says: str
    waiting: int

    @property
    def tone(self) -> str:
        """The colour of its state."""
        return _TONES.get(self.icon, self.icon)


def channel_rows(zone: dt.tzinfo, now_ms: int) -> list[ChannelRow]:
    """Return all channels, those that fail first."""
    due = Notification.objects.filter(outcome=Notification.Outcome.DUE).order_by().values_list("channel_id")
    waiting = dict(due.annotate(number=Count("pk")))
    rows = [_channel(channel, waiting.get(channel.pk, 0), zone, now_ms) for channel in Channel.objects.order_by("name")]
    return sorted(rows, key=lambda row: not row.channel.last_error)


def _channel(channel: Channel, waiting: int, zone: dt.tzinfo, now_ms: int) -> ChannelRow:
    last = formats.time_of_day(channel.last_ms, zone, now_ms) if channel.last_ms else ""
    if not channel.enabled:
        icon, says = "paused", "Disabled"
    elif channel.last_error:
        since = formats.time_of_day(channel.failing_since_ms, zone, now_ms) if channel.failing_since_ms else last
        icon, says = "warning", f"Failing since {since}: {channel.last_error}"
    elif last:
        icon, says = "ok", f"Last delivery {last}"
    else:
        icon, says = "queued", "Nothing sent yet"
    kind = KINDS[channel.kind].label if channel.kind in KINDS else channel.kind
    return ChannelRow(channel, kind, receiver(channel), icon, says, waiting)


@dataclass(frozen=True, slots=True)
class LastEvaluation:
    """When the rules were last evaluated, on how many objects, and how long that took."""

    at: dt.datetime
    objects: int
    took: str


def last_evaluation() -> LastEvaluation | None:
    """Return the latest evaluation, summed over all brokers."""
    rows = list(Watch.objects.filter(at_ms__gt=0).values_list("at_ms", "objects_seen", "took_ms"))
    if not rows:
        return None
    at_ms, objects, took_ms = zip(*rows, strict=True)
    at = dt.datetime.fromtimestamp(max(at_ms) / 1000, dt.UTC)
    return LastEvaluation(at, sum(objects), formats.seconds(sum(took_ms) / 1000))
