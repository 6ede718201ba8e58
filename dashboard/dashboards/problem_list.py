"""Builds a panel of open problems. Its verdict is "Healthy" only if everything was checked on current data."""

from dataclasses import dataclass, replace

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem, ProblemStatus
from dashboard.charts.plots.chart_url import TopRanking
from dashboard.charts.queries.list_candidates import find_candidates
from dashboard.common.links.menu_pages import OPEN_PROBLEMS
from dashboard.common.scope import Scope
from dashboard.core.batch import run_query_once_per_batch
from dashboard.core.cells import Cell, Cells, hash_static_content
from dashboard.dashboards.models import ProblemFilter
from dashboard.dashboards.queries import Viewer
from dashboard.problems.queries.open_problems import OpenProblems, list_open_problems
from dashboard.problems.queries.page import build_top_problem_rows, merge_rows
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.rows import build_live_problem_values
from dashboard.problems.queries.summary import (
    describe_broker_reachability,
    describe_empty_problem_list,
    format_problem_headline,
    format_silenced_count,
)
from dashboard.problems.queries.system_problems import SystemProblemRow

_MOST_ROWS = 4
_CLUSTER_KINDS = frozenset({"broker", "node"})


@dataclass(frozen=True, slots=True)
class ProblemList:
    """The worst problems, as `merge_rows` returns them. The verdict is in the cells `key` and `KEY.detail`."""

    key: str
    rows: list[tuple[SystemProblemRow | ProblemRow, bool]]
    cells: Cells
    url: str
    broker_ids: frozenset[int]

    @property
    def content_hash(self) -> str:
        return hash_static_content(
            [row.static_content_key if isinstance(row, ProblemRow) else row for row, _ in self.rows]
        )


def build_problem_list(viewer: Viewer, wanted: ProblemFilter, scope: Scope, key: str) -> ProblemList:
    rights, now_ms = viewer.rights, viewer.now_ms
    found = run_query_once_per_batch(
        ("dashboard problems", scope, now_ms),
        lambda: list_open_problems(rights, scope.broker_id, scope.vhost, now_ms, live=True),
    ).select(recommendations=False)
    if wanted.team is not None:
        found = _keep_team_brokers(viewer, found, wanted.team)
    problems = replace(
        found,
        active=tuple(one for one in found.active if _matches(wanted, one)),
        inactive=tuple(one for one in found.inactive if _matches(wanted, one)),
        system=found.system if wanted.team is None and wanted.area != "applications" else (),
    )
    top = build_top_problem_rows(rights, problems, _MOST_ROWS + 1, now_ms)
    rows = merge_rows(problems.system, top)
    verdict, detail = _judge(problems, wanted, scope)
    if len(rows) > _MOST_ROWS:
        detail = f"{detail} The worst are listed.".strip()
    cells = {**build_live_problem_values(top), key: verdict, f"{key}.detail": Cell(detail)}
    return ProblemList(key, rows[:_MOST_ROWS], cells, OPEN_PROBLEMS.build_url(scope), frozenset(problems.brokers))


def _keep_team_brokers(viewer: Viewer, found: OpenProblems, team: int) -> OpenProblems:
    """Leave out the brokers that are known to have no queue or problem of the team, unless none would remain."""
    queues = TopRanking(1, "consumers", "max", Kind.QUEUE, None, team=team)
    kept = {one.broker.pk for one in found.all if one.team and one.team.pk == team}
    kept |= {
        one.id for one in found.facts if not one.snapshot or find_candidates(viewer.rights, one, queues).slots.size
    }
    if not kept:
        return found
    return replace(
        found,
        facts=tuple(one for one in found.facts if one.id in kept),
        brokers={broker_id: broker for broker_id, broker in found.brokers.items() if broker_id in kept},
        active=tuple(one for one in found.active if one.broker.pk in kept),
        inactive=tuple(one for one in found.inactive if one.broker.pk in kept),
    )


def _matches(wanted: ProblemFilter, problem: Problem) -> bool:
    area = "cluster" if problem.fault.kind in _CLUSTER_KINDS else "applications"
    is_owned = wanted.team in {None, problem.team.pk if problem.team else None}
    # No team owns a memory alarm, but it blocks the publishers of every team.
    affects_everyone = area == "cluster" and problem.severity is Severity.CRITICAL
    return wanted.area in {"all", area} and (is_owned or affects_everyone)


def _judge(problems: OpenProblems, wanted: ProblemFilter, scope: Scope) -> tuple[Cell, str]:
    """Return the verdict and its explanation."""
    doubt = _explain_doubt(problems, wanted, scope)
    if problems.count.total:
        return Cell(format_problem_headline(problems).removesuffix("."), state=problems.count.severity), doubt
    if doubt:
        return Cell("Unknown", state="unknown"), doubt
    if silenced := format_silenced_count(problems.inactive):
        return Cell(silenced, state="paused"), ""
    if any(one.status is ProblemStatus.SUPPRESSED for one in problems.inactive):
        return Cell("Affected", state="warning"), "The cause is listed under Problems."
    is_general = wanted.area == "cluster" or not all(facts.sees_all_vhosts for facts in problems.facts)
    empty_text = describe_empty_problem_list(problems.facts) if is_general else "No open problems."
    return Cell("Healthy", state="ok"), empty_text


def _explain_doubt(problems: OpenProblems, wanted: ProblemFilter, scope: Scope) -> str:
    """Return why there may be problems that aren't listed, or ""."""
    brokers = problems.facts
    if any(facts.is_polling_behind or not facts.has_fresh_data for facts in brokers):
        return describe_broker_reachability(brokers)
    vhosts = [one for facts in brokers for one in facts.vhosts if scope.vhost in {"", one.name}]
    if scope.vhost and not vhosts:
        return f"There is no vhost {formats.format_display_name(scope.vhost)} that you have access to."
    if not brokers:
        return "There is no broker to check."
    if problems.failed_checks or (wanted.area != "cluster" and any(one.readable is False for one in vhosts)):
        return describe_empty_problem_list(brokers, has_failed_checks=bool(problems.failed_checks))
    if wanted.area != "cluster":
        return ""
    if not all(facts.sees_all_vhosts for facts in brokers):
        return "Node health requires access to the whole broker."
    are_nodes_well = all(
        facts.nodes and all(node.running == 1 and node.memory_alarm == node.disk_alarm == 0 for node in facts.nodes)
        for facts in brokers
    )
    return "" if are_nodes_well or problems.count.total else "A node is down, has an alarm or isn’t reporting."
