"""Builds a report from stored data, without contacting a broker."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from django.db.models import Q
from django.db.models.fields.json import KT
from django.utils import timezone

from brokers.detection.expectations.standing import find_first_poll_ms
from brokers.jobs.models import Job
from brokers.messages.ledger.spec import REPLAY
from brokers.teams.ownership import load_owners
from dashboard.accounts.rights import Role
from dashboard.common.queues.owners import get_owner_column
from dashboard.common.queues.visible_queues import build_visible_queue_rows
from dashboard.messages.queries.replays.replay_list import ReplayRow, build_replay_rows
from dashboard.messages.queries.replays.visible_replays import list_visible_replay_ids
from dashboard.problems.queries.open_problems import OpenProblems, list_open_problems
from dashboard.reports.queries.capacity import Peak, list_peaks
from dashboard.reports.queries.problems import ProblemSummary, summarize_problems
from dashboard.reports.queries.selection import MOST_ROWS, ReportSelection
from dashboard.timeline.queries import Category, Event, TimelineTarget, read_timeline

# A team's access changes are searched among this many of the latest.
_MOST_SEARCHED = 200


@dataclass(frozen=True, slots=True)
class Report:
    """Replays and access changes are the latest of the period, newest first."""

    selection: ReportSelection
    problems: ProblemSummary
    replay_count: int
    replays: Sequence[ReplayRow]
    # None if the reader isn't an operator of any of the report's brokers.
    access_changes: Sequence[Event] | None
    has_more_access_changes: bool
    peaks: Sequence[Peak]
    # The reader can't see the nodes of some of the report's brokers.
    hides_nodes: bool
    # When the first of the brokers was first polled, or now if none was.
    first_poll_ms: int


def build_report(selection: ReportSelection, now_ms: int) -> Report:
    """A team's report has the capacity of the brokers, and the access changes of the vhosts, that hold its queues."""
    listed = list_open_problems(selection.rights, selection.broker_id, selection.vhost, now_ms)
    places = _list_team_vhosts(selection, listed)
    team_brokers = {broker_id for broker_id, _ in places}
    brokers = [facts for facts in listed.facts if selection.team is None or facts.id in team_brokers]
    replay_ids = _list_replay_ids(selection, listed)
    timeline = read_timeline(
        selection.rights,
        TimelineTarget(selection.broker_id, selection.vhost),
        limit=_MOST_SEARCHED if selection.team else MOST_ROWS,
        categories={Category.ACCESS},
        since_ms=selection.start_ms,
        until_ms=selection.end_ms,
    )
    # Changes to users, and applied plans, belong to the whole broker.
    places |= {(broker_id, "") for broker_id in team_brokers}
    changes = [event for event in timeline.events if selection.team is None or (event.broker_id, event.vhost) in places]
    operated = {scope.broker_id for scope in selection.rights.scopes if scope.role >= Role.OPERATOR}
    return Report(
        selection,
        summarize_problems(selection, listed, now_ms),
        len(replay_ids),
        build_replay_rows(selection.rights, replay_ids[:MOST_ROWS], timezone.get_current_timezone()),
        changes[:MOST_ROWS] if operated & {None, *listed.brokers} else None,
        has_more_access_changes=timeline.older is not None or len(changes) > MOST_ROWS,
        peaks=[peak for facts in brokers if facts.sees_all_vhosts for peak in list_peaks(selection, facts)],
        hides_nodes=not all(facts.sees_all_vhosts for facts in brokers),
        first_poll_ms=min(filter(None, map(find_first_poll_ms, listed.brokers)), default=now_ms),
    )


def _list_team_vhosts(selection: ReportSelection, listed: OpenProblems) -> set[tuple[int, str]]:
    """Return the broker ID and name of each vhost in which the team has a queue now."""
    if selection.team is None:
        return set()
    rows = build_visible_queue_rows(selection.rights, listed.facts)
    owned = np.flatnonzero(get_owner_column(rows).build_mask_of_matching_rows(selection.team.name.__eq__))
    vhosts = rows.get_text_column("vhost")
    return {(rows.parts[rows.part[row]].broker_id, vhosts.get_text(row)) for row in owned.tolist()}


def _list_replay_ids(selection: ReportSelection, listed: OpenProblems) -> list[int]:
    """A replay belongs to the team that owns its source queue."""
    which = Q(created_ms__range=(selection.start_ms, selection.end_ms))
    ids = list_visible_replay_ids(selection.rights, which=which, broker_id=selection.broker_id, vhost=selection.vhost)
    if selection.team is None:
        return ids
    jobs = Job.objects.filter(which, kind=REPLAY, broker_id__in=listed.brokers)
    sources = jobs.values_list("pk", "broker_id", KT("params__vhost"), KT("params__queue"))
    get_team = load_owners().get_team
    teams = {pk: get_team(listed.brokers[broker], str(vhost), str(queue)) for pk, broker, vhost, queue in sources}
    return [pk for pk in ids if teams.get(pk) == selection.team]
