"""The details of one problem: its chart, the changes around its start, and who was notified."""

from collections.abc import Sequence
from dataclasses import dataclass

from django.urls import reverse

from brokers.alerts.models import Alert, AlertPhase
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.alerts.text.rule_descriptions import describe_condition_with_duration
from brokers.core.text.queue_links import build_queue_url
from brokers.findings.faults import BACKLOG
from brokers.findings.models import Source
from brokers.problems.problem import ProblemStatus
from brokers.problems.queue_incidents import find_source_queue, is_failing_work, is_loss
from brokers.problems.wording import get_advice
from dashboard.accounts.rights import Permission, Rights
from dashboard.accounts.rule_access import RuleAccess
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.problems.queries.chart import build_problem_chart, compute_chart_window
from dashboard.problems.queries.failures import Failure
from dashboard.problems.queries.next_steps import PeekOffer, build_peek_offer, build_replay_url, list_next_steps
from dashboard.problems.queries.notified import describe_notifications
from dashboard.problems.queries.row import ProblemRow
from dashboard.timeline.queries import (
    Category,
    Event,
    TimelineTarget,
    list_related_changes,
    read_timeline,
    select_linked_changes,
)

_CHANGES = frozenset({Category.CONFIGURATION, Category.MESSAGES, Category.NOTES})
_SETTINGS = frozenset({Category.CONFIGURATION, Category.ACCESS})
_STATES: dict[str, str] = {AlertPhase.PENDING: ProblemStatus.PENDING.label}
_MOST_FLAGS = 20
_MOST_SINCE = 4
# Consumers reconnect for some time after a deploy.
_ROLLOUT_MS = 600_000


@dataclass(frozen=True, slots=True)
class AlertRuleSummary:
    """A summary of an alert rule that detected a problem. `url` is empty if the user can't view the rule."""

    name: str
    condition: str
    state: str
    url: str
    may_edit: bool


@dataclass(frozen=True, slots=True)
class ProblemDetails:
    """A problem's chart, related events, notifications and alert rules.

    `before` lists the events that led up to the problem, most relevant first, or is None if its start is unknown.
    `since` lists the events after the problem started.
    """

    chart: StandaloneChart | None
    before: tuple[Event, ...] | None
    since: tuple[Event, ...]
    notifications: tuple[str, ...]
    advice: str
    rules: tuple[AlertRuleSummary, ...]
    # Pairs of a label and a URL.
    next_steps: tuple[tuple[str, str], ...]
    queues: tuple[tuple[str, str], ...]
    may_peek: bool
    # The top failure groups, each with the URL that replays it, if any.
    exceptions: tuple[tuple[Failure, str], ...]
    peek: PeekOffer | None

    @property
    def other_changes(self) -> list[Event]:
        """All changes except the one that the summary shows, newest first."""
        events = {event.position: event for event in (*self.since, *(self.before or ()))}
        if self.before:
            del events[self.before[0].position]
        return sorted(events.values(), key=lambda event: event.position, reverse=True)


def build_problem_details(rights: Rights, row: ProblemRow, now_ms: int) -> ProblemDetails:
    """Return a problem's details. The caller must check that the user can see the problem."""
    problem, start_ms = row.problem, row.problem.rewind_to_onset(row.started_ms or now_ms)
    target = TimelineTarget(problem.broker.pk, problem.fault.vhost, problem.fault.kind, problem.fault.name)
    if queue := problem.source_queue or find_source_queue(problem, None):
        target = TimelineTarget(problem.broker.pk, problem.fault.vhost, "queue", queue)
    window = compute_chart_window(start_ms, row.ended_ms, now_ms)
    changes = read_timeline(
        rights, target, limit=_MOST_FLAGS, categories=_CHANGES, since_ms=window[0], until_ms=window[1]
    ).events
    changes = select_linked_changes(problem, changes)
    is_checked, alerts = problem.source not in {Source.HEALTH, Source.ALERT}, _load_alerts(rights, row)
    has_chart = not is_checked and (problem.fault.vhost or rights.can_see_whole_broker(problem.broker.pk))
    own_alerts = [alert for alert in alerts if get_problem_identity_for_alert(alert) == problem.fault]
    # More consumers don't help a queue whose work is failing.
    explaining = (one for one in row.problems if one.detection and (is_loss(one) or is_failing_work(one)))
    advised = next(explaining, problem) if problem.fault.code == BACKLOG else problem
    return ProblemDetails(
        chart=build_problem_chart(problem, own_alerts, window, changes, now_ms) if has_chart else None,
        before=list_preceding_changes(rights, row, now_ms),
        since=tuple(event for event in changes if event.at_ms > start_ms)[:_MOST_SINCE],
        notifications=describe_notifications(rights, row.problems, [alert.pk for alert in alerts], now_ms),
        advice="" if row.ended_ms else get_advice(advised),
        rules=_summarize_alert_rules(rights, alerts),
        next_steps=list_next_steps(rights, row),
        queues=tuple(
            (name, build_queue_url(problem.broker.pk, vhost, name))
            for vhost, name in problem.queues
            if problem.fault.kind != "queue" and rights.can_see_vhost(problem.broker.pk, vhost)
        ),
        may_peek=rights.has_permission(Permission.PEEK, problem.broker.pk, problem.fault.vhost, problem.fault.queue),
        exceptions=tuple((one, build_replay_url(rights, row, [one])) for one in row.failures[:3]),
        peek=build_peek_offer(rights, row, now_ms),
    )


def list_preceding_changes(rights: Rights, row: ProblemRow, now_ms: int) -> tuple[Event, ...] | None:
    """Return the changes just before a problem, the likeliest cause first, or None if its start is unknown."""
    if row.started_before:
        return None
    start_ms = row.problem.rewind_to_onset(row.started_ms or now_ms)
    return _rank_changes(list_related_changes(rights, row.problem, start_ms))


def _rank_changes(events: Sequence[Event]) -> tuple[Event, ...]:
    """Put the latest deliberate change first, unless it is much older than a restart or a change of consumers."""
    newest_ms = max((event.at_ms for event in events), default=0)
    recent = [event for event in events if newest_ms - event.at_ms <= _ROLLOUT_MS]
    deliberate = [one for one in recent if one.action == "note.deploy" or one.category in _SETTINGS]
    first = max(deliberate, key=lambda event: event.position, default=None)
    return tuple(sorted(events, key=lambda event: event is not first))


def _load_alerts(rights: Rights, row: ProblemRow) -> list[Alert]:
    problem, alerts = row.problem, Alert.objects.select_related("rule").order_by("began_ms")
    if problem.status is not ProblemStatus.RESOLVED:
        return list(alerts.filter(pk__in=[alert.id for one in row.problems for alert in one.alerts]))
    fault = problem.fault
    if not fault.vhost and not rights.can_see_whole_broker(fault.broker_id):
        return []
    return list(alerts.filter(occurrence=problem.stored.id)) if problem.stored else []


def _summarize_alert_rules(rights: Rights, alerts: Sequence[Alert]) -> tuple[AlertRuleSummary, ...]:
    if not alerts:
        return ()
    access = RuleAccess.from_rights(rights)
    return tuple(
        AlertRuleSummary(
            name=alert.rule.name,
            condition=describe_condition_with_duration(alert.rule),
            state="Resolved" if alert.ended_ms else _STATES.get(alert.state, alert.get_state_display()),
            url=reverse("pages:alert_rule", args=[alert.rule_id]) if access.may_view(alert.rule) else "",
            may_edit=access.may_edit(alert.rule),
        )
        for alert in {alert.rule_id: alert for alert in alerts}.values()
    )
