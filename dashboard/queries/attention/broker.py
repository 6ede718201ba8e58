"""Describes the problems that brokers.health finds on a broker."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from django.urls import reverse

from brokers.health.duplicate_clusters import twins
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
from dashboard.queries.wording import and_more, listed


def problem_notices(facts: BrokerFacts) -> list[ProblemNotice]:
    """Return the health problems of one broker, worst first."""
    return worst_first(_notice(facts, problem) for problem in facts.problems())


def worst_first(notices: Iterable[ProblemNotice]) -> list[ProblemNotice]:
    """Order by severity, then by weight, then by name."""
    return sorted(
        notices, key=lambda notice: (rank(notice.severity), -notice.weight, notice.broker.casefold(), notice.key)
    )


def added_twice(all_facts: Sequence[BrokerFacts]) -> list[ProblemNotice]:
    """Return a notice for each broker that duplicates another entry of the same cluster.

    An entry is no duplicate for a user who sees vhosts through it that they don't see through the first entry.
    """
    by_id = {facts.id: facts for facts in all_facts}
    ordered = sorted(all_facts, key=lambda facts: (not facts.fresh, facts.id))
    duplicates = twins([(facts.id, facts.cluster) for facts in ordered if facts.cluster is not None])
    return [
        notice_of(
            by_id[second],
            "twice",
            Problem(Code.ADDED_TWICE, Severity.WARNING, weight=30),
            "Duplicate broker",
            f"This is the same cluster as {by_id[first].name}, so totals count it once. "
            "Remove the duplicate broker in Settings › Brokers.",
            url=reverse("pages:broker", args=[second]),
        )
        for second, first in duplicates.items()
        if _vhosts(by_id[second]) <= _vhosts(by_id[first])
    ]


def _vhosts(facts: BrokerFacts) -> set[str]:
    return {vhost.name for vhost in facts.vhosts}


def _notice(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    if problem.queues is not None:
        return queue_notice(facts, problem, problem.queues)
    if problem.letters is not None:
        return letters_notice(facts, problem, problem.letters)
    if problem.node is not None:
        return node_notice(facts, problem, problem.node)
    return _BROKER[problem.code](facts, problem)


def _broker_url(facts: BrokerFacts) -> str:
    return reverse("pages:cluster" if facts.sees_all_vhosts else "pages:broker", args=[facts.id])


def _never_reached(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    detail = f"Warren has never connected to this broker. {facts.reason()}".strip()
    url, since_ms = _broker_url(facts), facts.failing_since_ms
    return notice_of(facts, "silent", problem, "Broker unreachable", detail, url=url, since_ms=since_ms)


_NO_DATA = {
    Code.NOT_STORED: "Warren’s disk is full",
    Code.UNREACHABLE: "Broker unreachable",
    Code.LATE: "Poll overdue",
}


def _no_data(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    title = "No new data" if facts.outdated and problem.code is Code.LATE else _NO_DATA[problem.code]
    age = f"The last data is from {formats.clock(facts.at_ms)}." if facts.at_ms else "No data yet."
    detail, since_ms = f"{age} {facts.reason()}".strip(), facts.failing_since_ms or facts.at_ms
    return notice_of(facts, "silent", problem, title, detail, url=_broker_url(facts), since_ms=since_ms)


def _address_unreachable(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    away = facts.away
    detail = away.sentence if away else ""
    if away and away.url:
        detail += f" Warren is using {away.instead} at {address_of(away.url)} as a fallback."
    url, since_ms = _broker_url(facts), away.since_ms if away else None
    return notice_of(facts, "address", problem, "Management URL unreachable", detail, url=url, since_ms=since_ms)


def _prometheus_unusable(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    reason, colon, command = facts.prometheus_missing.partition(": rabbitmq-plugins")
    return notice_of(
        facts,
        "prometheus",
        problem,
        "Prometheus endpoint unavailable",
        f"{reason}:" if colon else reason,
        url=_broker_url(facts),
        command=f"rabbitmq-plugins{command}".rstrip(".") if colon else "",
    )


def _probe_failed(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    detail = "The test message was not delivered. Open the flow probe to see which step failed."
    url = reverse("pages:flow_probe", args=[facts.id])
    return notice_of(facts, "probe", problem, "Flow probe failed", detail, url=url)


def _partition(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    short = short_names(
        [*(node.name for node in facts.nodes), *(peer for node in facts.nodes for peer in node.partitions)]
    )
    pairs = "; ".join(
        f"{node.short} has lost contact with {listed([short(name) for name in node.partitions])}"
        for node in facts.nodes
        if node.partitions
    )
    detail = f"{pairs}. Each side runs independently until you restart the nodes on one side."
    url, since_ms = _broker_url(facts), facts.since("partition", "")
    return notice_of(facts, "partition", problem, "Network partition", detail, url=url, since_ms=since_ms)


def _publishers_blocked(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    detail = "A memory or disk alarm is blocking publishers on the whole cluster."
    return notice_of(facts, "blocked", problem, "Publishers blocked", detail, url=_broker_url(facts))


def _vhosts_closed(facts: BrokerFacts, problem: Problem) -> ProblemNotice:
    closed = problem.vhosts
    subject = closed[0] if len(closed) == 1 else f"{formats.count(len(closed))} vhosts"
    detail, command = "Ask an administrator of the broker to give Warren access.", ""
    if facts.sees_all_vhosts:
        names = and_more(closed[:3], len(closed))
        detail = f"The monitoring user has no permissions in {names}. To grant access, run:"
        command = grant_command(closed[0], facts.username)
    url = _broker_url(facts)
    return notice_of(
        facts, "unreadable", problem, "No access to vhost", detail, url=url, subject=subject, command=command
    )


_BROKER: dict[Code, Callable[[BrokerFacts, Problem], ProblemNotice]] = {
    Code.NEVER_REACHED: _never_reached,
    Code.NOT_STORED: _no_data,
    Code.UNREACHABLE: _no_data,
    Code.LATE: _no_data,
    Code.ADDRESS_UNREACHABLE: _address_unreachable,
    Code.PROMETHEUS_UNUSABLE: _prometheus_unusable,
    Code.PARTITION: _partition,
    Code.PROBE_FAILED: _probe_failed,
    Code.VHOST_CLOSED: _vhosts_closed,
    Code.PUBLISHERS_BLOCKED: _publishers_blocked,
}
