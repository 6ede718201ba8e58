"""What needs a person on a broker, in sentences with their evidence, worst first. Pure.

What is wrong is judged in brokers.health; here it is said.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from brokers.health.judge import rank
from brokers.health.nodes import short_names
from brokers.health.problem import Code, Problem, Severity
from brokers.rabbitmq.endpoint import address_of
from brokers.rabbitmq.errors import grant_command
from dashboard import formats
from dashboard.queries.attention.nodes import node_notice
from dashboard.queries.attention.problem_notice import ProblemNotice, notice_of
from dashboard.queries.attention.queues import letters_notice, queue_notice
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.wording import listed


def problem_notices(facts: BrokerFacts) -> list[ProblemNotice]:
    """Return what needs a person on one broker, worst first."""
    return worst_first(_notice(facts, problem) for problem in facts.problems())


def worst_first(notices: Iterable[ProblemNotice]) -> list[ProblemNotice]:
    """Order by severity, then by weight, then by name."""
    return sorted(
        notices, key=lambda notice: (rank(notice.severity), -notice.weight, notice.broker.casefold(), notice.key)
    )


def _notice(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    if problem.queues is not None:
        return queue_notice(facts, problem, problem.queues)
    if problem.letters is not None:
        return letters_notice(facts, problem, problem.letters)
    if problem.node is not None:
        return node_notice(facts, problem, problem.node)
    return _BROKER[problem.code](facts, problem)


_COUNTED = {
    Severity.CRITICAL: ("critical", "critical"),
    Severity.WARNING: ("warning", "warnings"),
    Severity.UNKNOWN: ("unknown", "unknown"),
    Severity.NOTICE: ("notice", "notices"),
}


def counted(notices: Iterable[ProblemNotice]) -> str:
    """Count problems by how much they press: `2 critical, 1 warning`; empty where there is none."""
    numbers = Counter(notice.severity for notice in notices)
    return ", ".join(
        f"{formats.count(numbers[severity])} {words[numbers[severity] > 1]}"
        for severity, words in _COUNTED.items()
        if numbers[severity]
    )


def headline(notices: Sequence[ProblemNotice]) -> str:
    """Say how many problems there are."""
    return f"{counted(notices) or 'No problems'}."


def quiet(all_facts: Sequence[BrokerFacts]) -> str:
    """Say what is known to be well where there is no problem, and no more than the person sees and Warren knows."""
    fresh = [facts for facts in all_facts if facts.fresh]
    seen_whole = [facts for facts in fresh if facts.sees_all_vhosts]
    if not fresh:
        return "No broker reports figures at the moment."
    if not seen_whole:
        return "No problems in the vhosts that you can see."
    all_well = all(
        node.running == 1 and node.memory_alarm == 0 and node.disk_alarm == 0
        for facts in seen_whole
        for node in facts.nodes
    )
    if not all_well or not all(facts.nodes for facts in seen_whole):
        return "No problems found, but not every node reports whether it runs and whether it has an alarm."
    where = "" if len(seen_whole) == len(fresh) else " of the brokers that you can see as a whole"
    if len(fresh) < len(all_facts):  # paused, or not polled yet
        where = where or " of the brokers that report figures"
    return f"All nodes{where} are running without alarms, and every queue that needs a consumer has one."


def _never_reached(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    return notice_of(
        facts,
        "silent",
        problem,
        facts.name,
        "has not been reached yet",
        short="Never reached",
        why=facts.reason(),
        icon="stale",
        since_ms=facts.failing_since_ms,
    )


_SILENCE = {
    Code.NOT_STORED: ("is not polled: Warren’s disk is full", "Warren’s disk full"),
    Code.UNREACHABLE: ("is unreachable", "Unreachable"),
    Code.LATE: ("has not answered the last poll", "Late"),
}


def _silent(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    sentence, short = _SILENCE[problem.code]
    if facts.outdated and problem.code is Code.LATE:
        sentence, short = "gives no new figures", "No new figures"
    age = f"Last figures: {formats.clock(facts.at_ms)}." if facts.at_ms else "No figures yet."
    why, since_ms = f"{age} {facts.reason()}".strip(), facts.failing_since_ms or facts.at_ms
    return notice_of(
        facts, "silent", problem, facts.name, sentence, short=short, why=why, icon="stale", since_ms=since_ms
    )


def _address_unreachable(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    away = facts.away
    why = away.sentence if away else ""
    if away and away.url:
        why += f" Until it answers again, Warren uses {away.instead} at {address_of(away.url)}."
    return notice_of(
        facts,
        "address",
        problem,
        facts.name,
        "does not answer at its management address",
        short="Address unreachable",
        why=why,
        icon="stale",
        since_ms=away.since_ms if away else None,
    )


def _prometheus_unusable(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    reason, colon, command = facts.prometheus_missing.partition(": rabbitmq-plugins")
    return notice_of(
        facts,
        "prometheus",
        problem,
        facts.name,
        "has a node without a usable Prometheus endpoint",
        short="No Prometheus",
        why=f"{reason}: it costs the broker less and tells more." if colon else reason,
        command=f"rabbitmq-plugins{command}".rstrip(".") if colon else "",
    )


def _probe_failed(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    sentence = "does not pass messages on"
    why = "The message of the flow probe did not come through. Its page says which step fails, and what to do."
    return notice_of(facts, "probe", problem, facts.name, sentence, short="Flow probe fails", why=why, probe=True)


def _partition(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    short = short_names(
        [*(node.name for node in facts.nodes), *(peer for node in facts.nodes for peer in node.partitions)]
    )
    pairs = "; ".join(
        f"{node.short} has lost contact with {listed([short(name) for name in node.partitions])}"
        for node in facts.nodes
        if node.partitions
    )
    why = f"{pairs}. Each side works on its own until the nodes of one side are restarted."
    since = facts.since("partition", "")
    return notice_of(
        facts, "partition", problem, facts.name, "is partitioned", short="Partitioned", why=why, since_ms=since
    )


def _publishers_blocked(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    why = "A node has a memory or disk alarm, which blocks publishers on the whole cluster."
    return notice_of(
        facts, "blocked", problem, facts.name, "blocks all publishers", short="Publishers blocked", why=why
    )


def _vhosts_closed(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    closed = problem.vhosts
    subject = closed[0] if len(closed) == 1 else f"{formats.count(len(closed))} vhosts"
    rest = f"on {facts.name} can’t be read"
    if not facts.sees_all_vhosts:
        why = "An administrator of the broker can give Warren access."
        return notice_of(facts, "unreadable", problem, subject, rest, short="No access", why=why)
    names = listed(closed[:3]) + (f" and {formats.count(len(closed) - 3)} more" if len(closed) > 3 else "")
    why = f"{facts.username or 'Warren’s user'} has no permissions in {names}. To give it read access to definitions:"
    command = grant_command(closed[0], facts.username)
    return notice_of(facts, "unreadable", problem, subject, rest, short="No access", why=why, command=command)


_BROKER: dict[Code, Callable[[BrokerFacts, Problem], ProblemNotice]] = {
    Code.NEVER_REACHED: _never_reached,
    Code.NOT_STORED: _silent,
    Code.UNREACHABLE: _silent,
    Code.LATE: _silent,
    Code.ADDRESS_UNREACHABLE: _address_unreachable,
    Code.PROMETHEUS_UNUSABLE: _prometheus_unusable,
    Code.PARTITION: _partition,
    Code.PROBE_FAILED: _probe_failed,
    Code.VHOST_CLOSED: _vhosts_closed,
    Code.PUBLISHERS_BLOCKED: _publishers_blocked,
}
