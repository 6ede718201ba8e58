"""Reports who was notified about a problem, or why nobody was."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from django.db.models import F, OuterRef, Q, Subquery

from brokers.alerts.causes import ALARM
from brokers.alerts.models import Attempt, Channel, Hold, Notification, Recipient
from brokers.core.large_tables import Unindexed, match_unindexed
from brokers.core.text import formats
from brokers.core.text.wording import join_as_english_list
from brokers.findings.codes import Code
from brokers.findings.faults import STOPPED_SUFFIX
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.notifications.routing.audience import AUTOMATED_CHANNELS, Audience
from brokers.notifications.routing.evidence import iter_evidence
from brokers.problems.problem import Problem, ProblemStatus
from brokers.teams.ownership import load_owners
from dashboard.accounts.rights import Rights, Role
from dashboard.alerts.queries.recipients import RecipientReader

_REASONS: dict[str, str] = {
    Hold.SILENCED: "the problem was silenced",
    Hold.ACKNOWLEDGED: "the problem was acknowledged",
    Hold.NO_DATA: "Warren has no current data from the broker",
    Hold.PENDING: "the alert rule isn’t firing yet",
    Hold.RECOVERING: "the problem is recovering or no longer needs action",
    Hold.RECURRING: "the problem is silenced as recurring",
}


def describe_notifications(
    rights: Rights, problems: Sequence[Problem], alert_ids: Sequence[int], now_ms: int
) -> tuple[str, ...]:
    """Return sentences about the notifications of a problem or an incident. A recommendation has none."""
    problem = problems[0]
    rows = _load_recipients(problems, alert_ids)
    separate = _find_repeated_channels(rows)
    if problems[1:]:
        rows = _select_one_per_channel(rows)
    if not rows:
        return () if problem.is_recommendation else (_explain_missing_recipients(problem, now_ms),)
    if not rights.has_role(Role.VIEWER):
        hidden = RecipientReader(rights).hidden_channels
        rows = [row for row in rows if row.channel.name not in hidden]
    notified = {row.channel_id for row in rows if row.sent_ms is not None}
    channels: dict[tuple[str, str], list[str]] = defaultdict(list)
    for row in rows:
        is_canceled = row.escalation and (row.hold or problem.status is not ProblemStatus.OPEN)
        if row.sent_ms is not None or not (is_canceled or (row.hold and row.channel_id in notified)):
            channels[_describe_recipient(row, now_ms)].append(f"“{row.channel.name}”")
    if names := [f"“{row.channel.name}”" for row in rows if row.channel_id in separate]:
        channels["Each alert and symptom goes to", " separately, so that a program can act on it"] = names
    return tuple(
        f"{start} {join_as_english_list(sorted(set(names)))}{end}." for (start, end), names in channels.items()
    )


def _find_repeated_channels(rows: Sequence[Recipient]) -> set[int]:
    """Return the IDs of the webhooks and Alertmanagers that get several notifications about this one problem."""
    counts = Counter(row.channel_id for row in rows if row.channel.kind in AUTOMATED_CHANNELS and not row.escalation)
    return {channel_id for channel_id, count in counts.items() if count > 1}


def _select_one_per_channel(rows: Sequence[Recipient]) -> list[Recipient]:
    """An incident's problems share their notifications, so keep the latest that was sent, or else the next."""
    first: dict[int, Recipient] = {}
    for row in sorted(rows, key=lambda row: (-(row.sent_ms or 0), bool(row.hold), row.due_ms or 0)):
        first.setdefault(row.channel_id, row)
    return list(first.values())


def _load_recipients(problems: Sequence[Problem], alert_ids: Sequence[int]) -> list[Recipient]:
    fault = problems[0].fault
    stored = problems[0].stored
    keys = [problem.fault.key for problem in problems]
    # Users who can't see nodes get "Publishers blocked" instead of the alarm that was sent.
    own = Q(topic=ALARM) if fault.code == Code.PUBLISHERS_BLOCKED else Q(problem_key__in=keys, alert=None)
    period = Q(closed_ms=None)
    if stored and stored.ended_ms:
        period = (period | Q(ended_ms__gte=stored.started_ms)) & Q(began_ms__lte=stored.ended_ms)
    rows = Recipient.objects.filter(Q(alert__in=alert_ids) | (own & period), match_unindexed("broker", fault.broker_id))
    deliveries = Attempt.objects.filter(notification=OuterRef("notification"), error="").order_by("pk")
    rows = rows.annotate(delivered_ms=Subquery(deliveries.values(end_ms=F("at_ms") + F("took_ms"))[:1]))
    return list(rows.select_related("channel", "notification").defer("notification__message").order_by(Unindexed("pk")))


def _describe_recipient(row: Recipient, now_ms: int) -> tuple[str, str]:
    """Return the words before and after the channel's name."""
    if row.sent_ms is not None:
        at, outcome = formats.format_time_of_day(row.sent_ms), row.notification and row.notification.outcome
        if outcome == Notification.Outcome.DUE:
            return "Still trying to notify", f" since {at}"
        if outcome == Notification.Outcome.GIVEN_UP:
            return "Could not notify", f" at {at}"
        at = formats.format_time_of_day(getattr(row, "delivered_ms", None) or row.sent_ms)
        return "Escalated to" if row.escalation else "Notified", f" at {at}"
    if row.cause:
        return "Not sent to", f", which already got “{row.cause}”"
    if reason := _REASONS.get(row.hold):
        return "Not sent to", f", because {reason}"
    at = formats.format_time_of_day(max(row.due_ms or now_ms, now_ms))
    if row.escalation:
        return "Warren will escalate this problem to", f" at {at} if nobody acknowledges it"
    return "Warren will notify", " with the next batch" if row.hold else f" at {at} if the problem continues"


def _explain_missing_recipients(problem: Problem, now_ms: int) -> str:
    channels, found = list(Channel.objects.filter(enabled=True)), list(iter_evidence(problem, now_ms))
    audience = Audience(get_latest_snapshot(problem.broker.pk), load_owners(), channels)
    if problem.fault.code.endswith(STOPPED_SUFFIX):
        return "Warren notifies while messages are being lost, and not again afterward."
    if problem.status is ProblemStatus.RESOLVED:
        return "Nobody was notified before the problem was resolved."
    if problem.finding and problem.finding.verdict and not found:
        return "Warren will notify only if this gets clearly worse, or if you treat it as a problem."
    if not channels:
        reason = "there is no enabled channel. Add one in Settings › Notifications"
    elif problem.status is ProblemStatus.PENDING:
        reason = _REASONS[Hold.PENDING]
    elif not found:
        reason = "this kind of problem doesn’t send notifications"
    elif any(route.channels for evidence in found for route in audience.list_routes(evidence)):
        return "Nobody has been notified yet, because the problem has just started."
    elif problem.detection and not any(channel.problems for channel in channels):
        reason = "problem notifications are disabled. Enable them in Settings › Notifications"
    else:
        reason = "no owner or fallback channel accepts this problem. Check Settings › Notifications"
    return f"Nobody was notified, because {reason}."
