"""Builds the summary sentences at the top of the Overview and Problems pages."""

from collections import Counter
from collections.abc import Iterable, Sequence

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.detection.after_poll import DETECTION_PART
from brokers.polling.state import Condition
from brokers.problems.problem import Problem, ProblemStatus
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell
from dashboard.problems.queries.filters import collapse_incidents
from dashboard.problems.queries.open_problems import OpenProblems
from dashboard.problems.queries.system_problems import SystemProblemRow

# Singular and plural, worst first.
_SEVERITIES = {
    Severity.CRITICAL: ("critical", "critical"),
    Severity.WARNING: ("warning", "warnings"),
    Severity.UNKNOWN: ("unknown", "unknown"),
    Severity.NOTICE: ("notice", "notices"),
}


def format_severity_counts(problems: Iterable[Problem | SystemProblemRow]) -> str:
    """Return text such as `2 critical, 1 warning`."""
    counts = Counter(problem.severity for problem in problems)
    return ", ".join(
        f"{formats.format_count(counts[severity])} {words[counts[severity] > 1]}"
        for severity, words in _SEVERITIES.items()
        if counts[severity]
    )


def format_silenced_count(problems: Iterable[Problem]) -> str:
    """Return text such as `2 silenced problems`, or an empty string if there are none."""
    count = sum(problem.status is ProblemStatus.SILENCED for problem in problems)
    return format_quantity(count, "silenced problem") if count else ""


def format_problem_headline(problems: OpenProblems) -> str:
    """Summarize the active problems, counting an incident once. If none are known but data is missing, say so."""
    if counts := format_severity_counts(
        [*problems.system, *collapse_incidents(problems.active)]
    ) or format_silenced_count(problems.inactive):
        return f"{counts}."
    if not problems.facts:
        return "No brokers."
    if problems.brokers_awaiting_first_poll:
        return "Waiting for data."
    if problems.failed_checks:
        is_late = all(labels == [DETECTION_PART] for labels in problems.failed_checks.values())
        return "Waiting for checks." if is_late else "Checks are failing."
    if not any(facts.has_fresh_data for facts in problems.facts):
        return "No current data."
    if any(vhost.readable is False for facts in problems.facts for vhost in facts.vhosts):
        return "Some vhosts aren’t checked."
    return "No problems."


def build_quiet_cell(problems: OpenProblems, broker_id: int, vhost: str | None = None) -> Cell:
    """Return the state of a broker or vhost that has no active problems."""
    if labels := problems.failed_checks.get(broker_id):
        return Cell(text="Not checked" if labels == [DETECTION_PART] else "Checks failing", state="unknown")
    own = (one for one in problems.inactive if one.fault.broker_id == broker_id and vhost in {None, one.fault.vhost})
    if silenced := format_silenced_count(own):
        return Cell(text=silenced, state="silenced")
    vhosts = (one for facts in problems.facts if facts.id == broker_id for one in facts.vhosts)
    if vhost is None and any(one.readable is False for one in vhosts):
        return Cell(text="Partly checked", state="unknown")
    return Cell(text="No problems", state="ok")


def format_acknowledged_count(problems: OpenProblems) -> str:
    """Return text such as `2 of 5 acknowledged.`, or an empty string if none are acknowledged."""
    total = len(collapse_incidents(problems.active)) + len(problems.system)
    waiting = collapse_incidents(one for one in problems.active if one.status is not ProblemStatus.ACKNOWLEDGED)
    count = total - len(waiting) - sum(one.status is ProblemStatus.OPEN for one in problems.system)
    return f"{formats.format_count(count)} of {formats.format_count(total)} acknowledged." if count else ""


def format_recommendation_headline(active: Sequence[Problem]) -> str:
    return f"{format_quantity(len(active), 'recommendation')}." if active else "No recommendations."


def summarize_in_few_words(problems: Sequence[Problem]) -> str:
    """Return the title of the only problem or incident, or else the counts by severity."""
    counted = collapse_incidents(problems)
    if len(counted) != 1:
        return format_severity_counts(counted)
    return counted[0].incident.title if counted[0].incident and problems[1:] else counted[0].title


def describe_broker_reachability(all_facts: Sequence[VisibleBrokerState]) -> str:
    by_state: dict[str, list[str]] = {}
    for facts in all_facts:
        by_state.setdefault(_describe_polling_state(facts), []).append(facts.name)
    live = by_state.pop("", [])
    if live and not by_state:
        several = "Both brokers" if len(live) == 2 else f"All {formats.format_count(len(live))} brokers"
        return f"{live[0]} is reporting data." if len(live) == 1 else f"{several} are reporting data."
    return " ".join(
        f"{names[0]} is {state}." if len(names) == 1 else f"{formats.format_count(len(names))} brokers are {state}."
        for state, names in by_state.items()
    )


def _describe_polling_state(facts: VisibleBrokerState) -> str:
    if facts.condition is Condition.PAUSED:
        return "paused"
    if facts.condition is Condition.NEW and not facts.failures:
        return "being polled for the first time"
    if facts.condition in {Condition.NEW, Condition.UNREACHABLE}:
        return "unreachable"
    return "overdue for a poll" if facts.condition is Condition.LATE else ""


def describe_empty_problem_list(all_facts: Sequence[VisibleBrokerState], *, has_failed_checks: bool = False) -> str:
    """Return the message for an empty problem list, noting any missing data or hidden vhosts."""
    if has_failed_checks:
        return "There may be problems that Warren can’t detect right now."
    if not all(facts.has_fresh_data for facts in all_facts) or not all_facts:
        return describe_broker_reachability(all_facts)
    if closed := sum(vhost.readable is False for facts in all_facts for vhost in facts.vhosts):
        return f"Warren can’t read {format_quantity(closed, 'vhost')}. See Problems › Recommendations."
    if not all(facts.sees_all_vhosts for facts in all_facts):
        return "This covers the vhosts that you can see."
    if all(
        facts.nodes and all(node.running == 1 and node.memory_alarm == node.disk_alarm == 0 for node in facts.nodes)
        for facts in all_facts
    ):
        return "All nodes are running, with no alarms."
    return "Some nodes are not reporting their state or alarms."
