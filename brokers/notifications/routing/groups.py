"""Decides which recipients share a notification: those of one rule, one incident or one storm."""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from brokers.alerts.models import Recipient
from brokers.core.severity import RANKS
from brokers.notifications.routing.queue_incidents import NotifiedQueues
from brokers.notifications.routing.recipients import Entry
from brokers.problems.queue_incidents import get_queue_incident_key, is_aftermath

# Problems with one title are a storm if too many begin together, or are open with separate notifications.
_MOST_AT_ONCE = 5
_MOST_OPEN = 10
_SEPARATE = "single:"


class GroupKey(NamedTuple):
    channel_id: int
    escalation: bool
    group: str


def group_entries(
    entries: Iterable[Entry], rows: Iterable[Recipient], queues: NotifiedQueues
) -> dict[GroupKey, list[Entry]]:
    """Group one broker's entries. `rows` are all of the broker's recipients."""
    groups: dict[GroupKey, list[Entry]] = defaultdict(list)
    for entry in entries:
        row = entry.row
        group = row.group if row.sent_ms is not None else queues.find_group(row) or _name_group(entry)
        groups[GroupKey(row.channel_id, row.escalation, group)].append(entry)
    _merge_storms(groups, rows)
    return groups


def get_symptom_order(entry: Entry) -> tuple[int, bool, bool, bool, bool, int]:
    """Sort the symptoms of a queue, starting with the one that names the notification."""
    row, evidence = entry
    problem = evidence.problem
    is_lead = problem.incident is not None and problem.incident.lead == problem.fault
    return RANKS[row.severity], not row.is_loss, is_aftermath(problem), bool(row.alert_id), not is_lead, row.pk


def _name_group(entry: Entry) -> str:
    row, evidence = entry
    problem = evidence.problem
    if row.source_queue and problem.incident:
        return f"{_SEPARATE}{problem.incident.key}"
    if evidence.rule:
        return f"rule:{evidence.rule.pk}:{row.broker_id}:{row.team_id}"
    if evidence.incident:
        return f"incident:{evidence.incident.key}:{evidence.incident.title}"
    if problem.fault.is_failure_group:
        queue = get_queue_incident_key(row.broker_id, row.vhost, problem.source_queue or row.name)
        return f"{_SEPARATE}{queue}:{evidence.title}"
    # Alertmanager identifies an alert by the title that its group shares.
    return f"{_SEPARATE}{evidence.key}:{evidence.title}"


def _merge_storms(groups: dict[GroupKey, list[Entry]], rows: Iterable[Recipient]) -> None:
    notified: dict[tuple[int, str], set[str]] = defaultdict(set)
    for row in rows:
        if row.sent_ms is not None and row.closed_ms is None and row.group.startswith(_SEPARATE):
            notified[row.channel_id, row.title].add(row.group)
    known = {(channel_id, group) for (channel_id, _), own in notified.items() for group in own}
    similar: dict[tuple[GroupKey, str], list[GroupKey]] = defaultdict(list)
    for key, entries in groups.items():
        if key.group.startswith(_SEPARATE) and (key.channel_id, key.group) not in known:
            lead = min(entries, key=get_symptom_order).row
            storm = key._replace(group=f"problem:{lead.broker_id}:{lead.team_id}:{lead.severity}:{lead.title}")
            similar[storm, lead.title].append(key)
    for (storm, title), keys in similar.items():
        if len(keys) > _MOST_AT_ONCE or len(keys) + len(notified[storm.channel_id, title]) > _MOST_OPEN:
            for key in keys:
                groups.setdefault(storm, []).extend(groups.pop(key))
