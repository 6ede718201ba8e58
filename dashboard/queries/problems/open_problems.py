"""The open problems of a scope, worst first. Every count of problems on any page comes from here."""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, replace

from brokers.by_broker import ByBroker
from brokers.collect.state import Condition
from brokers.health.analysis import analyse
from brokers.health.judge import rank
from brokers.health.queues import narrow
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.queries.attention.broker import added_twice, problem_notices, worst_first
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.problems.alerts import AlertRows, alert_rows, throttled_alert_rows
from dashboard.queries.problems.rows import OpenProblem, from_notice, with_starts

# The sidebar is on every page, so its count may be this old. Overview and Problems refresh it.
_COUNT_MS = 10_000
# By broker ID, 0 for all brokers: when the problems were counted, and the result.
_counts: ByBroker[dict[Hashable, tuple[int, tuple[int, str]]]] = ByBroker(lambda _: {})


@dataclass(frozen=True, slots=True)
class ScopeProblems:
    """The brokers in a scope and their problems. `duplicates` are the IDs of second entries of a cluster."""

    facts: tuple[BrokerFacts, ...]
    brokers: dict[int, Broker]
    duplicates: frozenset[int]
    rows: tuple[OpenProblem, ...]
    alerts: AlertRows

    @property
    def active(self) -> tuple[OpenProblem, ...]:
        """The problems that are neither pending nor silenced."""
        return tuple(problem for problem in self.rows if problem.active)

    @property
    def count(self) -> tuple[int, str]:
        """The number of active problems, and their worst severity (empty if there are none)."""
        active = self.active
        return len(active), active[0].severity.value if active else ""

    @property
    def waiting(self) -> tuple[BrokerFacts, ...]:
        """The brokers whose first poll has not finished."""
        return tuple(facts for facts in self.facts if facts.condition is Condition.NEW and not facts.failures)


def scope_problems(
    rights: Rights, broker_id: int | None, vhost: str | None, now_ms: int, *, live: bool = False
) -> ScopeProblems:
    """Return the problems of all brokers or of one. A vhost's problems include those of its whole broker."""
    all_facts = facts_of(rights, now_ms, None if broker_id is None else [broker_id])
    brokers = Broker.objects.in_bulk([facts.id for facts in all_facts])
    all_facts = [
        facts
        for facts in all_facts
        if facts.id in brokers and (broker_id is not None or not vhost or _may_have(facts, vhost))
    ]
    brokers = {facts.id: brokers[facts.id] for facts in all_facts}
    notices = added_twice(all_facts)
    duplicates = frozenset(notice.broker_id for notice in notices)
    for facts in all_facts:
        if facts.id not in duplicates:
            notices += problem_notices(_only_vhost(facts, vhost) if vhost else facts)
    alerts = (throttled_alert_rows if live else alert_rows)(rights, brokers, vhost, now_ms)
    health = [from_notice(notice, brokers[notice.broker_id]) for notice in worst_first(notices)]
    problems = ScopeProblems(tuple(all_facts), brokers, duplicates, _worst_first([*health, *alerts.rows]), alerts)
    # The sidebar treats a single broker as selected.
    for scope_id in {broker_id, *(brokers if len(brokers) == 1 else ())}:
        _remember_count(rights, scope_id, vhost, now_ms, problems.count)
    return problems


def problem_count(rights: Rights, broker_id: int | None, vhost: str | None, now_ms: int) -> tuple[int, str]:
    """Return the number of active problems and their worst severity, from a short-lived cache."""
    entry = _counts[broker_id or 0].get((rights.scopes, vhost or ""))
    if entry is not None and abs(now_ms - entry[0]) <= _COUNT_MS:
        return entry[1]
    return scope_problems(rights, broker_id, vhost, now_ms).count


def queue_problems(rights: Rights, broker_id: int, vhost: str, name: str, now_ms: int) -> tuple[OpenProblem, ...]:
    """Return the problems of one queue, described for this queue even if the list groups it with others."""
    brokers = Broker.objects.in_bulk([broker_id])
    if not brokers or not rights.sees_vhost(broker_id, vhost):
        return ()
    health = [
        from_notice(notice, brokers[broker_id])
        for facts in facts_of(rights, now_ms, [broker_id])
        for notice in problem_notices(_only_queue(facts, vhost, name))
        if notice.vhost is not None
    ]
    alerts = alert_rows(rights, brokers, vhost, now_ms, queue=name)
    return with_starts(_worst_first([*health, *alerts.rows]), now_ms)


def _worst_first(problems: Iterable[OpenProblem]) -> tuple[OpenProblem, ...]:
    return tuple(sorted(problems, key=lambda problem: (problem.silenced, problem.pending, rank(problem.severity))))


def _may_have(facts: BrokerFacts, vhost: str) -> bool:
    return facts.snapshot is None or any(entry.name == vhost for entry in facts.vhosts)


def _only_vhost(facts: BrokerFacts, vhost: str) -> BrokerFacts:
    return replace(
        facts,
        vhosts=tuple(entry for entry in facts.vhosts if entry.name == vhost),
        queues=tuple(group for group in facts.queues if group.vhost == vhost),
        dead_letters=tuple(group for group in facts.dead_letters if group.vhost == vhost),
    )


def _only_queue(facts: BrokerFacts, vhost: str, name: str) -> BrokerFacts:
    facts, snapshot = _only_vhost(facts, vhost), facts.snapshot
    letters = tuple(group for group in facts.dead_letters if group.growing == 1 and group.fastest == name)
    if snapshot is None or not facts.queues:
        return replace(facts, dead_letters=letters)
    analysis = analyse(snapshot)
    groups = tuple(
        narrow(snapshot, group, row, analysis.lost.get(queue.slot, math.nan), analysis.filling.get(queue.slot))
        for row, queue in enumerate(snapshot.table(Kind.QUEUE).objects)
        if queue.name == name
        for group in facts.queues
        if queue.slot in group.members
    )
    return replace(facts, queues=groups, dead_letters=letters)


def _remember_count(
    rights: Rights, broker_id: int | None, vhost: str | None, now_ms: int, count: tuple[int, str]
) -> None:
    entries = _counts[broker_id or 0]
    for expired in [key for key, (at_ms, _) in list(entries.items()) if abs(now_ms - at_ms) > _COUNT_MS]:
        entries.pop(expired, None)
    entries[rights.scopes, vhost or ""] = now_ms, count
