"""Lists the problems on a queue's page, including its symptoms on dead-letter queues."""

from collections import defaultdict
from collections.abc import Sequence
from functools import partial

from brokers.findings.current import get_current_findings
from brokers.problems.problem import Problem
from dashboard.accounts.rights import Rights
from dashboard.core.batch import run_query_once_per_batch
from dashboard.problems.queries.filters import split_by_queue_incident
from dashboard.problems.queries.open_problems import list_open_problems, list_problems_for_object
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.rows import build_problem_rows


def build_queue_rows(rights: Rights, broker_id: int, vhost: str, name: str, now_ms: int) -> tuple[ProblemRow, ...]:
    """Return one row for the queue's incident, and one for each of its other problems."""
    own = list_problems_for_object(rights, broker_id, "queue", vhost, name, now_ms)
    sources = run_query_once_per_batch(("source queues", broker_id), partial(_list_source_queues, broker_id))
    symptoms: Sequence[Problem] = ()
    # An incident only shows among all of the broker's problems, which a healthy queue's page needn't load.
    if (vhost, name) in sources or any(problem.source_queue == name for problem in own.active):
        load = partial(_load_symptoms, rights, broker_id, now_ms)
        symptoms = run_query_once_per_batch(("symptoms", broker_id, now_ms), load).get((vhost, name), ())
    listed = {problem.fault for problem in symptoms}
    others = [(problem,) for problem in own.all if problem.fault not in listed]
    return build_problem_rows(rights, own.facts, [*split_by_queue_incident(symptoms), *others], now_ms)


def build_wider_loss_rows(rights: Rights, broker_id: int, vhost: str, name: str, now_ms: int) -> tuple[ProblemRow, ...]:
    """Return the rows that report the queue's loss on another object, as when many queues are deleted together."""
    rows: list[ProblemRow] = []
    for finding in get_current_findings(broker_id).by_queue.get((vhost, name), ()):
        if finding.kind != "queue":
            listed = list_problems_for_object(rights, broker_id, finding.kind, finding.vhost, finding.name, now_ms)
            groups = [(one,) for one in listed.all if one.fault == finding.get_identity(broker_id)]
            rows += build_problem_rows(rights, listed.facts, groups, now_ms)
    return tuple(rows)


def _list_source_queues(broker_id: int) -> set[tuple[str, str]]:
    return {(one.vhost, one.source_queue) for one in get_current_findings(broker_id).findings if one.source_queue}


def _load_symptoms(rights: Rights, broker_id: int, now_ms: int) -> dict[tuple[str, str], list[Problem]]:
    by_queue: dict[tuple[str, str], list[Problem]] = defaultdict(list)
    for problem in list_open_problems(rights, broker_id, None, now_ms, live=True).active:
        if problem.source_queue:
            by_queue[problem.fault.vhost, problem.source_queue].append(problem)
    return by_queue
