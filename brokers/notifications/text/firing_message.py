"""Builds a notification that is enough to act on: the evidence, the nearest changes, advice and the owner."""

import dataclasses
import datetime as dt
import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence

from django.urls import reverse
from django.utils import timezone
from msgspec.structs import replace

from brokers.alerts.causes import SLACK_MS
from brokers.alerts.models import Notification, Recipient
from brokers.alerts.rules.built_in import GENERIC_NOTES
from brokers.core.severity import ALERT_SEVERITIES, Severity, get_highest_severity
from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list
from brokers.findings.codes import Code
from brokers.metrics.series.metrics import Kind
from brokers.notifications.message import MOST_OBJECTS, Message
from brokers.notifications.routing.audience import Audience
from brokers.notifications.routing.recipients import Entry
from brokers.notifications.text import layout
from brokers.notifications.text.alert_lines import describe_firing_alerts
from brokers.notifications.text.changes import describe_changes
from brokers.notifications.text.plain_message import build_plain_message
from brokers.problems.links import get_problem_url
from brokers.problems.optional_text import OptionalText
from brokers.problems.problem import Problem
from brokers.problems.wording import describe_detection, get_advice
from brokers.rabbitmq.errors import truncate_as_single_line
from brokers.status.broker_facts import BrokerFacts
from brokers.teams.models import Team
from brokers.teams.ownership import Ownership
from brokers.timeline.compare import CONSUMER_EXITED
from brokers.timeline.models import AffectedObject

_MOST_EXPLAINED = 3
_MOST_QUEUES = 5
_LONGEST_LINE = 600


class FiringMessageBuilder:
    """Builds the messages about one broker's open problems."""

    def __init__(self, facts: BrokerFacts, audience: Audience, problems: Sequence[Problem], now_ms: int) -> None:
        self.audience = audience
        self._facts, self._now_ms = facts, now_ms
        # The worst detected problem of each queue, which explains the alerts on that queue.
        self._detected = {
            one.fault[1:4]: one for one in reversed(problems) if one.fault.is_queue_condition and one.detection
        }

    @timezone.override(dt.UTC)
    def build(self, entries: Sequence[Entry], group: str) -> Message:
        """Return the message for one channel's entries of one group, without any text that can't be built."""
        first = entries[0]
        escalated = first.row.escalation
        detailed = OptionalText.FIRING.build(self._facts.id, lambda: self._build_detailed(entries), default=None)
        message = detailed or self._build_plain(entries)
        message = replace(
            message,
            has_generic_note=message.note in GENERIC_NOTES,
            incidents=(self._choose_incident(entries, group),),
            escalated=escalated,
        )
        if escalated:
            noun = "alert" if first.evidence.alert else "problem"
            line = f"Nobody has acknowledged {f'this {noun}' if len(entries) == 1 else f'these {noun}s'}."
            message = replace(message, lines=(line, *message.lines))
        return OptionalText.OWNERS.build(
            self._facts.id,
            lambda: _add_owners(message, {entry.evidence.key: self._get_ownership(entry) for entry in entries}),
            default=message,
        )

    def list_teams(self, entries: Sequence[Entry]) -> Sequence[Team | None]:
        """Return the team that owns each entry's object, or None if there is none or the lookup fails."""
        return OptionalText.OWNERS.build(
            self._facts.id,
            lambda: [self._get_ownership(entry).team for entry in entries],
            default=[None] * len(entries),
        )

    def _build_detailed(self, entries: Sequence[Entry]) -> Message:
        first = entries[0]
        subjects = self._describe_subjects(entries)
        by_key = {entry.evidence.key: entry for entry in entries}
        explained = [by_key[one.problem] for one in subjects.objects[:_MOST_EXPLAINED]]
        detected = [problem for entry in explained if (problem := self._find_detected(entry.evidence.problem))]
        more = []
        if all(evidence.alert for _, evidence in entries):
            more += self._build_lines(OptionalText.DETECTION, lambda: map(self._explain, detected))
        more += self._build_lines(OptionalText.AFFECTED_QUEUES, lambda: self._describe_affected_queues(first))
        more += self._build_lines(OptionalText.CHANGES, lambda: describe_changes(filter(_lists_changes, explained)))
        advised = detected[:1] if first.evidence.incident or subjects.queues else detected
        advice = self._build_lines(OptionalText.ADVICE, lambda: (get_advice(one) for one in advised))
        prefix = _get_prefix(entries, subjects.severity)
        message = layout.build_message(Notification.Kind.FIRING, prefix, subjects, more, self._now_ms)
        # A webhook's template may use the text without the title.
        if len(entries) == 1 and not first.evidence.alert and first.row.channel_id not in self.audience.automated:
            message = _shorten_first_line(message)
        return replace(
            message, advice=" ".join(filter(None, advice)), expect_link=_build_expect_link(entries, subjects)
        )

    def _describe_subjects(self, entries: Sequence[Entry]) -> layout.Subjects:
        rows = [entry.row for entry in entries]
        detected = [entry for entry in entries if not entry.evidence.alert]
        parts = [self._describe_problems(detected)] if detected else []
        alerts = layout.load_alerts(rows)
        parts += [describe_firing_alerts(own, self._now_ms) for own in layout.split_by_rule(alerts)]
        subjects = layout.join_subjects(parts, rows)
        path = get_problem_url(entries[0].evidence.problem.fault) if len(subjects.queues) == 1 else subjects.path
        title = _get_title(entries[0])
        row, evidence = entries[0]
        # Users get the row's title, such as "No consumers, full in 5 min". Webhooks have no source queue.
        is_one_queue = bool(row.source_queue) and (len(entries) == 1 or len(subjects.queues) == 1)
        if is_one_queue and evidence.finding and evidence.finding.code == Code.FILLING:
            title, _ = self._describe_detection(evidence.problem)
        return dataclasses.replace(subjects, title=title, path=path)

    def _build_plain(self, entries: Sequence[Entry]) -> Message:
        rows = [entry.row for entry in entries]
        prefix = _get_prefix(entries, get_highest_severity(row.severity for row in rows))
        title = _get_title(entries[0])
        message = build_plain_message(Notification.Kind.FIRING, prefix, title, self._facts.name, rows, self._now_ms)
        rule = entries[0].evidence.rule
        return replace(message, note=rule.note if rule else "")

    def _build_lines(self, text: OptionalText, describe: Callable[[], Iterable[str]]) -> list[str]:
        return text.build(self._facts.id, lambda: list(dict.fromkeys(describe())), default=[])

    def _describe_problems(self, entries: Sequence[Entry]) -> layout.Subjects:
        row, evidence = entries[0]
        title = _get_title(entries[0])
        problems = {entry.evidence.key: entry.evidence.problem for entry in entries[:MOST_OBJECTS]}

        def describe(one: Recipient) -> str:
            since = formats.format_time_of_day(one.onset_ms or one.began_ms, dt.UTC, self._now_ms)
            name, detail = self._describe_detection(problems[one.problem_key])
            if problems[one.problem_key].fault.code == Code.UNREACHABLE and _is_limited_to_teams(one):
                detail = "Warren can’t monitor your queues, and clients may be unable to connect."
            return f"{name} ({'at' if one.is_event else 'since'} {since} UTC). {detail}".strip()

        # A webhook's event is about the failure group alone. Users get the page of the incident.
        group_path = _find_group_path(evidence.problem) if row.channel_id in self.audience.automated else ""
        path = group_path or get_problem_url(evidence.problem.fault)
        # A team's members may not be allowed to open a node's problem.
        if len(entries) > 1 or (row.team_id and not row.vhost):
            path = reverse("pages:broker_problems", args=[self._facts.id])
        subjects = layout.describe_problems([entry.row for entry in entries], describe, title, self._facts.name, path)
        objects = [replace(one, links=_list_links(problems[one.problem], len(entries))) for one in subjects.objects]
        return dataclasses.replace(subjects, objects=objects)

    def _find_detected(self, problem: Problem) -> Problem | None:
        return problem if problem.detection else self._detected.get(problem.fault[1:4])

    def _explain(self, problem: Problem) -> str:
        title, detail = self._describe_detection(problem)
        return f"Detected on {_format_name(problem.fault.name or self._facts.name)}: {title}. {detail}"

    def _describe_detection(self, problem: Problem) -> tuple[str, str]:
        title, detail = describe_detection(self._facts, problem)
        if problem.failed_health_check is Code.NO_CONSUMER:
            ending = OptionalText.CONSUMER_EXIT.build(self._facts.id, lambda: self._describe_exit(problem), default="")
            detail = f"{detail} {ending}".strip()
        return truncate_as_single_line(title, _LONGEST_LINE), truncate_as_single_line(detail, _LONGEST_LINE)

    def _describe_exit(self, problem: Problem) -> str:
        """Return how a queue's last consumer left, if it still held messages."""
        broker_id, kind, vhost, name, _ = problem.fault
        exits = AffectedObject.objects.filter(
            broker=broker_id, kind=kind, vhost=vhost, name=name, action=CONSUMER_EXITED
        )
        recent = exits.filter(at_ms__gte=(problem.since_ms or self._now_ms) - 2 * SLACK_MS).order_by("-at_ms")
        return recent.values_list("change__detail", flat=True).first() or ""

    def _describe_affected_queues(self, entry: Entry) -> Iterator[str]:
        """List the queues on a down node. A team's channel gets only the queues of the teams that use it."""
        problem, owners = entry.evidence.problem, self.audience.owners
        queues = self.audience.list_affected_queues(problem) if problem.fault.kind == Kind.NODE else ()
        if queues and _is_limited_to_teams(entry.row):
            channel = entry.row.channel.name
            teams = {team for team in owners.teams.values() if channel in (*team.notify, *team.escalate_to)}
            queues = [queue for queue in queues if owners.get_team(problem.broker, *queue) in teams]
        if queues:
            names = [_format_name(name) for _, name in sorted(queues)[:_MOST_QUEUES]]
            yield f"Affected queues: {format_truncated_list(names, len(queues))}."

    def _get_ownership(self, entry: Entry) -> Ownership:
        row, problem, owners = entry.row, entry.evidence.problem, self.audience.owners
        own = problem.get_ownership(owners)
        team = own.team if row.alert_id and own.team else owners.teams.get(row.team_id)
        return Ownership(team, runbook=team.runbook) if team and team != own.team else own

    def _choose_incident(self, entries: Sequence[Entry], group: str) -> str:
        """Return the pager's incident key. A pager adds to an open incident without paging, so news needs a new key."""
        row, rule = entries[0].row, entries[0].evidence.rule
        # Only a row's latest incident is sure to stay open as long as the row does.
        if row.incidents and not any(_has_news(entry.row, self._now_ms) for entry in entries):
            return str(row.incidents[-1])
        digest = hashlib.sha256(group.encode(errors="replace")).hexdigest()[:12]
        source = rule.pk if rule and group.startswith(f"rule:{rule.pk}:") else digest
        parts = "warren", source, row.broker_id, self._now_ms, row.team_id, row.escalation and "escalated"
        return "-".join(str(part) for part in parts if part)


def _has_news(row: Recipient, now_ms: int) -> bool:
    """Return whether the channel hasn't been told about the problem, or the loss, event or failure has recurred."""
    can_recur = row.is_loss or row.is_event or bool(row.failure_group_id) or _is_worse(row)
    return row.sent_ms is None or (can_recur and row.due_ms is not None and row.due_ms <= now_ms)


def _is_worse(row: Recipient) -> bool:
    return row.has_worsened and (row.alert_id is not None or row.severity == Severity.CRITICAL)


def _get_prefix(entries: Sequence[Entry], severity: str) -> str:
    if entries[0].row.escalation:
        return "Escalated"
    if all(row.sent_ms is not None and not (row.is_event or _is_worse(row)) for row, _ in entries):
        return "Still firing"
    return ALERT_SEVERITIES[severity]


def _get_title(entry: Entry) -> str:
    row, evidence = entry
    if row.sent_ms and not evidence.alert:
        return row.title
    return evidence.incident.title if evidence.incident else evidence.title


def _find_group_path(problem: Problem) -> str:
    """Return the URL path of a problem's failure group, or "" for other problems."""
    finding = problem.finding if problem.fault.is_failure_group else None
    return finding.links[0][1] if finding and finding.links else ""


def _list_links(problem: Problem, problem_count: int) -> tuple[tuple[str, str], ...]:
    """Return the link for undoing the change that caused a problem or, in a list, the link to its failure group."""
    if problem.finding and problem.finding.caused_by and problem.finding.links:
        return (("Undo: ", problem.finding.links[0][1]),)
    path = _find_group_path(problem)
    return (("", path),) if path and problem_count > 1 else ()


def _is_limited_to_teams(row: Recipient) -> bool:
    """Return whether a node's or broker's problem goes to a channel whose readers may not see the whole broker."""
    return not row.vhost and bool(row.team_id or row.alert_id) and not row.channel.fallback


def _lists_changes(entry: Entry) -> bool:
    # A failure group's detail names the deploy, which can be long before the scan that found the group.
    return not _is_limited_to_teams(entry.row) and not entry.row.failure_group_id


def _shorten_first_line(message: Message) -> Message:
    """Remove what the title of a single problem already says."""
    _, found, rest = message.lines[0].partition(f": {message.rule} (")
    if not (found and rest.startswith(("since ", "at "))):
        return message
    since, _, detail = rest.partition(").")
    lines = filter(None, (detail.strip(), f"{since[0].upper()}{since[1:]}."))
    return replace(message, lines=(*lines, *message.lines[1:]))


def _build_expect_link(entries: Sequence[Entry], subjects: layout.Subjects) -> str:
    """Return the path of the Silence dialog. For a storm, that is the list in which each problem has the action."""
    first = next((entry for entry in entries if entry.evidence.problem.detection), None)
    if first is None or _is_limited_to_teams(first.row):
        return ""
    if len(entries) > 1 and len(subjects.queues) != 1 and not first.evidence.incident:
        return subjects.path
    return reverse("pages:problem_expect", args=[first.row.broker_id, first.evidence.key])


def _format_name(name: str) -> str:
    return formats.isolate_bidi_text(truncate_as_single_line(name, 120))


def _add_owners(message: Message, by_key: dict[str, Ownership]) -> Message:
    """Add the owning team and the runbook of each affected object to a notification."""
    teams, runbooks = {one.team for one in by_key.values()}, {one.runbook for one in by_key.values()}
    team = teams.pop() if len(teams) == 1 else None
    owned = ((subject, by_key[subject.problem]) for subject in message.objects)
    return replace(
        message,
        team=team.name if team else "",
        runbook=runbooks.pop() if len(runbooks) == 1 else team.runbook if team else "",
        objects=tuple(replace(one, team=own.team.name if own.team else "", runbook=own.runbook) for one, own in owned),
    )
