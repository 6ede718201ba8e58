"""Summarizes the problems that share a row: an incident, or many similar problems."""

import zlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from django.urls import reverse

from brokers.core.severity import RANKS, Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import is_loss
from brokers.teams.models import Team
from dashboard.accounts.rights import Rights
from dashboard.problems.queries.filters import (
    collapse_incidents,
    compute_fold_id,
    compute_group_id,
    is_incident_cause,
    is_queue_incident,
)
from dashboard.problems.queries.grants import can_acknowledge_and_silence

_NAMED_EFFECTS = 3


@dataclass(frozen=True, slots=True)
class ProblemGroup:
    """A group has its problems' highest severity, and is unacknowledged until all of them are acknowledged."""

    key: str
    count: int
    members: str
    label: str
    severity: Severity
    status: ProblemStatus
    vhost: str
    teams: tuple[Team, ...]
    url: str
    action_base_url: str
    action_query_string: str


def summarize_group(
    problems: Sequence[Problem], operable: Sequence[Problem], filters: Mapping[str, str]
) -> ProblemGroup:
    """Summarize a group. Its URLs include `filters`, so that an action covers only the problems that were listed.

    `operable` has those problems that the user may acknowledge.
    """
    first = problems[0]
    fold_id = "" if is_queue_incident(problems) else compute_fold_id(first)
    group_id = fold_id or compute_group_id(first)
    count = len(collapse_incidents(problems) if fold_id else problems)
    kind = "problem" if first.incident or first.fault.is_failure_group else first.fault.kind
    state = {} if first.incident else {"severity": first.severity.value, "status": first.status.value}
    vhost = first.fault.vhost if len({problem.fault.vhost for problem in problems}) == 1 else ""
    query = {name: value for name, value in filters.items() if value}
    page = "pages:broker_recommendations" if first.is_recommendation else "pages:broker_problems"
    return ProblemGroup(
        key="-".join((group_id, *state.values())),
        count=count,
        members=hash_members(operable),
        label=_count_objects(count, "queue" if fold_id else kind),
        severity=min({problem.severity for problem in problems}, key=RANKS.__getitem__),
        status=ProblemStatus.OPEN if any(one.status is ProblemStatus.OPEN for one in problems) else first.status,
        vhost=vhost,
        teams=tuple(sorted({one.team for one in problems if one.team}, key=lambda team: team.name)),
        url=reverse(
            page, args=[first.broker.pk], query=query | ({"vhost": vhost} if vhost else {}) | {"group": group_id}
        ),
        action_base_url=f"{reverse('pages:broker_problems', args=[first.broker.pk])}/groups/{group_id}",
        action_query_string=f"?{urlencode(query | state)}" if query or state else "",
    )


def hash_members(problems: Sequence[Problem]) -> str:
    """Return a value that changes when a problem joins or leaves a group, or begins to lose messages."""
    texts = ("\0".join((*problem.fault[1:], str(is_loss(problem)))) for problem in problems)
    return str(sum(zlib.crc32(text.encode(errors="replace")) for text in texts))


def select_operable_problems(rights: Rights, problems: Sequence[Problem]) -> list[Problem]:
    """Return the problems of one broker that the user may acknowledge and silence."""
    return [problem for problem in problems if can_acknowledge_and_silence(rights, problem)]


def describe_incident(problems: Sequence[Problem]) -> str:
    """Return an incident's effects, such as `No consumers (12 queues).`"""
    counts = Counter((one.title, one.fault.kind) for one in problems if not is_incident_cause(one))
    effects = [f"{title} ({_count_objects(count, kind)})" for (title, kind), count in counts.items()]
    text = f"{format_truncated_list(effects[:_NAMED_EFFECTS], len(effects))}."
    return f"Effects: {text}" if is_incident_cause(problems[0]) else text


def _count_objects(count: int, kind: str) -> str:
    kind = kind.replace("_", " ")
    plural = "policies" if kind == "policy" else f"{kind}s"
    return f"{formats.format_count(count)} {kind if count == 1 else plural}"
