"""Request and response schemas for alerts, silences and notification channels."""

from typing import Any, Literal, cast

from ninja import Schema
from pydantic import Field

from brokers.alerts.models import Alert, AlertPhase, Channel, Rule, WeeklyReport
from brokers.alerts.rules.document import RuleDocument, RuleSeverity, rule_to_document
from brokers.alerts.rules.document_fields import Exclude, Include, WorkQueuesOnly
from brokers.alerts.text import words
from brokers.core.severity import Severity
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import get_weekly_hours
from brokers.findings.silences.weekly_hours import WeeklyHours
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.channels.services import get_redacted_settings
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.core.api.schemas import (
    Id,
    Moment,
    Number,
    PageQuery,
    StrictSchema,
    Text,
    format_timestamp,
    serialize_number_or_infinity,
)
from dashboard.core.api.timestamps import FORMATS, SentTime

# Named so that it doesn't clash with the queue State in the OpenAPI document.
AlertState = Literal["pending", "firing", "recovering", "ended"]


class RuleItem(RuleDocument):
    """An alert rule."""

    id: int
    # Only requests have thresholds as text.
    above: float | None = None
    below: float | None = None
    clear: float | None = Field(None, description="The value at which the alert resolves.")
    error: str = Field(description="The error from the last evaluation. Empty if the evaluation succeeded.")
    self_service: bool = Field(description="An operator created the rule, so operators in its scope can edit it.")
    changed_at: Moment
    changed_by: str

    def _list_errors(self) -> tuple[str, ...]:
        """Accept a stored rule even if it would be refused today, so that a client can read and correct it."""
        return ()


class SavedRule(RuleItem):
    """An alert rule that was just saved."""

    warnings: list[str] = Field(description="Patterns that match nothing, and unclear or impossible thresholds.")


class AlertsQuery(PageQuery):
    """Filters for alerts."""

    state: AlertState | None = Field(None, description="By default, resolved (`ended`) alerts are omitted.")
    severity: RuleSeverity | None = None
    broker_id: BrokerId | None = None
    rule_id: Id | None = None


class AlertItem(Schema):
    """An alert, raised when an object such as a queue meets a rule's condition."""

    id: int
    rule_id: int
    rule: str
    broker_id: int
    kind: Kind
    vhost: str | None
    name: str
    state: AlertState
    severity: RuleSeverity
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
    ending: str = Field(description="What ended the alert, such as a deletion. Empty if it is open or has recovered.")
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
    weekly: WeeklyHours | None = Field(description="If set, `starts_at` and `ends_at` are the current or next period.")
    rule_id: int | None
    broker_id: int | None
    vhost: str | None
    object: str = Field(description="A name pattern. If it and `include` are empty, all names match.")
    include: Include
    exclude: Exclude
    work_queues_only: WorkQueuesOnly
    problem: str = Field(description="The title of the only problem that is silenced. Empty for all problems.")
    severity: str | None = Field(description="If set, more severe problems and alerts don't match.")
    names: list[str] | None = Field(description="If set, only objects with these exact names match.")


class SavedSilence(SilenceItem):
    """A silence that was just created."""

    warnings: list[str] = Field(description="Patterns that match nothing.")


class NewSilence(StrictSchema):
    """A silence to create. With `work_queues_only`, or with `exclude` but no names, it covers only queues."""

    reason: Text = Field(min_length=1, max_length=2000)
    ends: SentTime = Field("", max_length=40, description=f"{FORMATS}. Required unless `weekly` is set.")
    weekly: WeeklyHours | None = None
    starts: SentTime = Field("", max_length=40, description=f"{FORMATS}. Defaults to now.")
    rule_id: Id | None = None
    broker_id: BrokerId | None = Field(None, description="Null for all brokers.")
    vhost: Text = Field("", max_length=1020, description="A vhost on the broker. Empty for all vhosts.")
    object: Text = Field(
        "", max_length=1020, description="A name pattern. If it and `include` are empty, all names match."
    )
    include: Include = []
    exclude: Exclude = []
    work_queues_only: WorkQueuesOnly = False


class ChannelItem(Schema):
    """A notification channel."""

    id: int
    name: str
    kind: str
    settings: dict[str, Any] = Field(description="Stored secrets are returned as null.")
    enabled: bool
    fallback: bool = Field(
        description="The channel is notified for rules and problems that have no channel, and when other channels fail."
    )
    problems: bool = Field(description="The channel also gets the problems that Warren detects without a rule.")
    message_text: bool = Field(description="Notifications about failure groups include the masked exception.")
    weekly_report: WeeklyReport
    least: RuleSeverity = Field(description="The minimum severity to notify.")
    last_at: Moment | None = Field(description="The time of the last delivery attempt.")
    last_error: str = Field(description="The error from the last attempt or check. Empty if it succeeded.")
    failing_since: Moment | None


class SavedChannel(ChannelItem):
    """A notification channel that was just saved."""

    warnings: list[str] = Field(description="Why the channel can't send, is deprecated or has no links.")


class NewChannel(StrictSchema):
    """A channel to add."""

    name: Text = Field(min_length=1, max_length=200)
    kind: str = Field(max_length=20, json_schema_extra={"enum": list(KINDS)})
    settings: dict[str, Any]
    enabled: bool = True
    fallback: bool | None = Field(None, description="Defaults to true for the first channel.")
    problems: bool | None = Field(None, description="Defaults to true, unless it is false for all existing channels.")
    message_text: bool = False
    weekly_report: WeeklyReport = WeeklyReport.OFF
    least: RuleSeverity = Severity.NOTICE


class ChannelChange(StrictSchema):
    """Changes to a notification channel. Omit a field, or leave a secret blank, to keep its current value."""

    name: Text | None = Field(None, min_length=1, max_length=200)
    settings: dict[str, Any] | None = None
    enabled: bool | None = None
    fallback: bool | None = None
    problems: bool | None = None
    message_text: bool | None = None
    weekly_report: WeeklyReport | None = None
    least: RuleSeverity | None = None


class ChannelTest(Schema):
    """The result of a test notification."""

    delivered: bool
    says: str
    has_link: bool = Field(description="False if notifications have no link, because the public URL is not set.")


class BacktestQuery(Schema):
    """The time range of a backtest."""

    from_: str = Field("", alias="from", description=f"{FORMATS}. Defaults to 7 days before `to`.")
    to: str = Field("", description=f"{FORMATS}. Defaults to now.")


class EpisodeItem(Schema):
    """An alert that a rule would have fired during a backtest."""

    broker_id: int
    vhost: str | None
    name: str
    began_at: Moment
    fired_at: Moment
    ended_at: Moment | None = Field(description="Null if the alert was still firing at the end of the range.")
    peak: Number | Literal["never"] | None


class Backtest(Schema):
    """The alerts that a rule would have fired in a past time range."""

    total: int
    items: list[EpisodeItem] = Field(description="The first 1,000 alerts.")


def serialize_rule(rule: Rule) -> dict[str, Any]:
    return {
        "id": rule.pk,
        **rule_to_document(rule).model_dump(mode="json", by_alias=True),
        "error": rule.error,
        "self_service": rule.self_service,
        "changed_at": format_timestamp(rule.changed_ms),
        "changed_by": rule.changed_by,
    }


def serialize_alert(alert: Alert, now_ms: int) -> AlertItem:
    ended = alert.state == AlertPhase.ENDED
    problem = alert.acknowledged_problem
    return AlertItem(
        id=alert.pk,
        rule_id=alert.rule_id,
        rule=alert.rule.name,
        broker_id=alert.broker_id,
        kind=Kind(alert.kind),
        vhost=alert.vhost if alert.kind in {Kind.QUEUE, Kind.EXCHANGE} else None,
        name=alert.object,
        state=cast("AlertState", alert.state),
        severity=Severity(alert.severity),
        says=words.describe_resolved_alert(alert) if ended else words.describe_firing_alert(alert, now_ms),
        value=None if alert.value is None else serialize_number_or_infinity(alert.value),
        peak=None if alert.peak is None else serialize_number_or_infinity(alert.peak),
        began_at=format_timestamp(alert.began_ms) or "",
        fired_at=format_timestamp(alert.fired_ms),
        ended_at=format_timestamp(alert.ended_ms),
        ending=words.get_ending(alert),
        acknowledged_at=format_timestamp(problem.acknowledged_ms) if problem else None,
        acknowledged_by=problem.acknowledged_by if problem else "",
        comment=problem.comment if problem else "",
    )


def serialize_silence(silence: Silence) -> SilenceItem:
    return SilenceItem(
        id=silence.pk,
        reason=silence.reason,
        created_by=silence.created_by,
        starts_at=format_timestamp(silence.starts_ms) or "",
        ends_at=format_timestamp(silence.ends_ms) or "",
        weekly=get_weekly_hours(silence),
        rule_id=silence.rule_id,
        broker_id=silence.broker_id,
        vhost=silence.vhost or None,
        **silence.selection.to_fields("object"),
        problem=silence.title,
        severity=silence.severity or None,
        names=silence.names,
    )


def serialize_channel(channel: Channel) -> ChannelItem:
    """Serialize a notification channel without its secrets."""
    return ChannelItem(
        id=channel.pk,
        name=channel.name,
        kind=channel.kind,
        settings=get_redacted_settings(channel),
        enabled=channel.enabled,
        fallback=channel.fallback,
        problems=channel.problems,
        message_text=channel.message_text,
        weekly_report=WeeklyReport(channel.weekly_report),
        least=Severity(channel.least),
        last_at=format_timestamp(channel.last_ms),
        last_error=channel.last_error,
        failing_since=format_timestamp(channel.failing_since_ms),
    )
