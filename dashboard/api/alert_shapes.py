"""Alerts, silences and channels as the API takes and gives them. Rules are `brokers.alerts.document.RuleDocument`."""

from __future__ import annotations

from typing import Any, Literal, cast

from ninja import Schema
from pydantic import Field

from brokers.alerts.channels.kinds import KINDS
from brokers.alerts.document import RuleDocument, document_of
from brokers.alerts.models import Alert, AlertPhase, AlertSeverity, Channel, Rule, Silence
from brokers.alerts.silences import named
from brokers.series.metrics import Kind
from dashboard.api.moments import FORMATS
from dashboard.api.shapes import Id, Moment, Number, PageQuery, StrictSchema, Text, figure_or_never, moment
from dashboard.queries.alerts import words

# A name of its own in the API's document, where queues have a State, too.
AlertState = Literal["pending", "firing", "recovering", "ended"]


class RuleItem(RuleDocument):
    """An alert rule."""

    id: int
    error: str = Field(description="The error from the last evaluation. Empty if the evaluation succeeded.")
    changed_at: Moment
    changed_by: str


class AlertsQuery(PageQuery):
    """Filters for alerts."""

    state: AlertState | None = Field(None, description="By default, resolved (`ended`) alerts are omitted.")
    severity: AlertSeverity | None = None
    broker_id: Id | None = None
    rule_id: Id | None = None


class AlertItem(Schema):
    """An alert for one object that met a rule's condition."""

    id: int
    rule_id: int
    rule: str
    broker_id: int
    kind: Kind
    vhost: str | None
    name: str
    state: AlertState
    severity: AlertSeverity
    says: str = Field(description="A one-line summary of the problem.")
    value: Number | Literal["never"] | None = Field(
        description=(
            "The current value if it is known and past the threshold, otherwise the value at the last state change."
        )
    )
    peak: Number | Literal["never"] | None = Field(description="The value furthest past the threshold.")
    began_at: Moment
    fired_at: Moment | None
    ended_at: Moment | None
    acknowledged_at: Moment | None
    acknowledged_by: str
    comment: str


class Acknowledgement(StrictSchema):
    """An alert acknowledgment."""

    comment: Text = Field("", max_length=4000)


class SilenceItem(Schema):
    """A silence, which suppresses notifications for matching alerts."""

    id: int
    reason: str
    created_by: str
    starts_at: Moment
    ends_at: Moment
    rule_id: int | None
    broker_id: int | None
    vhost: str | None
    object: str = Field(description="A name pattern, as in grants. Empty matches all objects.")


class NewSilence(StrictSchema):
    """A silence to create."""

    reason: Text = Field(min_length=1, max_length=2000)
    ends: str = Field(max_length=40, description=f"{FORMATS}.")
    starts: str = Field("", max_length=40, description=f"{FORMATS}. Defaults to now.")
    rule_id: Id | None = None
    broker_id: Id | None = Field(None, description="Null for all brokers.")
    vhost: Text = Field("", max_length=1020, description="A vhost on the broker. Empty for all vhosts.")
    object: Text = Field("", max_length=1020, description="A name pattern, as in grants. Empty matches all objects.")


class ChannelItem(Schema):
    """A notification channel."""

    id: int
    name: str
    kind: str
    settings: dict[str, Any] = Field(description="Stored secrets are returned as null.")
    enabled: bool
    fallback: bool = Field(
        description="The channel is notified for rules that have no channel, and when other channels fail."
    )
    least: AlertSeverity = Field(description="The minimum severity to notify.")
    last_at: Moment | None = Field(description="The time of the last delivery attempt.")
    last_error: str = Field(description="The error from the last attempt. Empty if the notification was delivered.")
    failing_since: Moment | None


class NewChannel(StrictSchema):
    """A channel to add."""

    name: Text = Field(min_length=1, max_length=200)
    kind: str = Field(max_length=20, json_schema_extra={"enum": list(KINDS)})
    settings: dict[str, Any]
    enabled: bool = True
    fallback: bool = False
    least: AlertSeverity = AlertSeverity.NOTICE


class ChannelChange(StrictSchema):
    """The channel fields to update. Omitted fields and empty secrets keep their values."""

    name: Text | None = Field(None, min_length=1, max_length=200)
    settings: dict[str, Any] | None = None
    enabled: bool | None = None
    fallback: bool | None = None
    least: AlertSeverity | None = None


class ChannelTest(Schema):
    """The result of a test notification."""

    delivered: bool
    says: str


class BacktestQuery(Schema):
    """The time range of a backtest."""

    from_: str = Field("", alias="from", description=f"{FORMATS}. Defaults to 7 days before `to`.")
    to: str = Field("", description=f"{FORMATS}. Defaults to now.")


class EpisodeItem(Schema):
    """An alert that the rule would have fired."""

    broker_id: int
    vhost: str | None
    name: str
    began_at: Moment
    fired_at: Moment
    ended_at: Moment | None = Field(description="Null if the alert was still firing at the end of the range.")
    peak: Number | Literal["never"] | None


class Backtest(Schema):
    """When a rule would have fired."""

    total: int
    items: list[EpisodeItem] = Field(description="The first 1,000 alerts.")


def rule_item(rule: Rule) -> dict[str, Any]:
    """Return a rule with all of its fields."""
    return {
        "id": rule.pk,
        **document_of(rule).model_dump(mode="json", by_alias=True),
        "error": rule.error,
        "changed_at": moment(rule.changed_ms),
        "changed_by": rule.changed_by,
    }


def alert_item(alert: Alert, now_ms: int) -> AlertItem:
    """Return an alert whose rule and broker were read."""
    ended = alert.state == AlertPhase.ENDED
    return AlertItem(
        id=alert.pk,
        rule_id=alert.rule_id,
        rule=alert.rule.name,
        broker_id=alert.broker_id,
        kind=Kind(alert.kind),
        vhost=alert.vhost if alert.kind in {Kind.QUEUE, Kind.EXCHANGE} else None,
        name=alert.object,
        state=cast("AlertState", alert.state),
        severity=AlertSeverity(alert.severity),
        says=words.end_line(alert) if ended else words.line(alert, now_ms),
        value=None if alert.value is None else figure_or_never(alert.value),
        peak=None if alert.peak is None else figure_or_never(alert.peak),
        began_at=moment(alert.began_ms) or "",
        fired_at=moment(alert.fired_ms),
        ended_at=moment(alert.ended_ms),
        acknowledged_at=moment(alert.acknowledged_ms),
        acknowledged_by=alert.acknowledged_by,
        comment=alert.comment,
    )


def silence_item(silence: Silence, broker_ids: dict[str, int]) -> SilenceItem:
    """Return a silence; `broker_ids` by name."""
    return SilenceItem(
        id=silence.pk,
        reason=silence.reason,
        created_by=silence.created_by,
        starts_at=moment(silence.starts_ms) or "",
        ends_at=moment(silence.ends_ms) or "",
        rule_id=silence.rule_id,
        broker_id=broker_ids.get(named(silence.broker)),
        vhost=named(silence.vhost) or None,
        object=silence.object,
    )


def channel_item(channel: Channel, settings: dict[str, Any]) -> ChannelItem:
    """Return a channel with the settings that people may see."""
    return ChannelItem(
        id=channel.pk,
        name=channel.name,
        kind=channel.kind,
        settings=settings,
        enabled=channel.enabled,
        fallback=channel.fallback,
        least=AlertSeverity(channel.least),
        last_at=moment(channel.last_ms),
        last_error=channel.last_error,
        failing_since=moment(channel.failing_since_ms),
    )
