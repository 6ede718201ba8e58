"""Lists the open problems for the selected brokers and vhost, worst first.

Every page that shows a number of problems gets it from this module.
"""

import heapq
import math
import time
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice

from django.db.models import F, QuerySet

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.core.large_tables import match_unindexed
from brokers.core.severity import RANKS, Severity
from brokers.core.versions import Version
from brokers.findings.codes import Code
from brokers.findings.faults import KEY_LENGTH, ProblemIdentity
from brokers.findings.models import Occurrence
from brokers.findings.silences.matching import find_redundant_questions
from brokers.findings.silences.periods import get_active_silences
from brokers.polling.state import Condition
from brokers.problems.broker_problems import (
    BrokerProblems,
    ProblemLoader,
    assign_owners,
    get_problem_sort_key,
)
from brokers.problems.problem import Problem, ProblemStatus, StoredProblem
from brokers.problems.sources import (
    ProblemSelection,
    iter_stored_problems,
)
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import VisibleBrokerState, get_brokers, list_broker_states
from dashboard.core.batch import can_share_results_with_many_pages, run_query_once_per_batch
from dashboard.problems.queries.failed_checks import find_failed_checks
from dashboard.problems.queries.filters import Filters, collapse_incidents
from dashboard.problems.queries.grants import get_visibility
from dashboard.problems.queries.system_problems import SystemProblemRow, list_open_system_problems

# The sidebar is on every page, so its counts may be this old. Overview and Problems refresh them.
_COUNT_MS = 10_000
# Lists longer than _LONG_LIST are cached, so that rebuilding them takes at most _TIME_SHARE of the time.
_LONG_LIST, _TIME_SHARE = 500, 0.03


@dataclass(frozen=True, slots=True)
class ProblemCount:
    """The number of active problems that need action, for display in a badge. An incident counts once.

    `severity` is the highest severity among the problems, or "" if there are none. `worst` is the number of problems
    with that severity.
    """

    total: int = 0
    severity: str = ""
    worst: int = 0
    recommendations: int = 0


@dataclass(frozen=True)
class OpenProblems:
    """The selected brokers and their open problems. `duplicates` are the brokers that repeat another one's cluster."""

    facts: tuple[VisibleBrokerState, ...]
    brokers: dict[int, Broker]
    duplicates: frozenset[int]
    active: tuple[Problem, ...]
    inactive: tuple[Problem, ...]
    # They are over, but the tracker has yet to record that. History lists them.
    ending: tuple[Problem, ...] = ()
    # Warren's own problems, which are listed whichever broker is selected.
    system: tuple[SystemProblemRow, ...] = ()

    @property
    def all(self) -> tuple[Problem, ...]:
        """The active problems, followed by the pending, suppressed and silenced ones."""
        return self.active + self.inactive

    @cached_property
    def count(self) -> ProblemCount:
        urgent = [problem for problem in self.active if not problem.is_recommendation]
        severities = [problem.severity for problem in collapse_incidents(urgent)]
        severities += [problem.severity for problem in self.system]
        severities.sort(key=RANKS.__getitem__)
        recommendations = len(self.active) - len(urgent)
        if not severities:
            return ProblemCount(recommendations=recommendations)
        return ProblemCount(len(severities), severities[0].value, severities.count(severities[0]), recommendations)

    @cached_property
    def failed_checks(self) -> dict[int, list[str]]:
        """The labels of the checks that crashed or hung, by broker ID."""
        return find_failed_checks(self.facts)

    def select(self, *, recommendations: bool) -> OpenProblems:
        """Return only the recommendations, or only the problems that need action now."""
        active = [one for one in self.active if one.is_recommendation == recommendations]
        if recommendations:
            # A question may be about lost messages, so it comes before any advice.
            active.sort(key=lambda one: not (one.finding and one.finding.is_question))
        return replace(
            self,
            active=tuple(active),
            inactive=tuple(one for one in self.inactive if one.is_recommendation == recommendations),
            system=() if recommendations else self.system,
        )

    @property
    def brokers_awaiting_first_poll(self) -> tuple[VisibleBrokerState, ...]:
        return tuple(facts for facts in self.facts if facts.condition is Condition.NEW and not facts.failures)


_LAST_ACTION = Version(AuditEntry, "id", where="outcome <> '' ORDER BY id DESC LIMIT 1")
# Both caches are keyed by broker ID, with 0 for all brokers. A count starts with its creation time, and a list with its
# expiry time.
_counts: BrokerCache[dict[Hashable, tuple[int, ProblemCount]]] = BrokerCache(lambda _: {})
_long_lists: BrokerCache[dict[Hashable, tuple[float, int | None, OpenProblems]]] = BrokerCache(lambda _: {})


def list_open_problems(
    rights: Rights, broker_id: int | None, vhost: str | None, now_ms: int, *, live: bool = False
) -> OpenProblems:
    """Return the open problems of one broker or of all brokers.

    If `vhost` is given, return only that vhost's problems and those that affect a whole broker. Long lists are slow to
    build, so live pages can pass `live=True` to accept a recently cached list.
    """
    key, entries = (rights.scopes, vhost or ""), _long_lists[broker_id or 0]
    if live and (entry := entries.get(key)) and clock.monotonic() < entry[0] and entry[1] == _LAST_ACTION.read():
        return entry[2]
    began, last_action = time.thread_time(), _LAST_ACTION.read()
    problems = _load_open_problems(rights, broker_id, ProblemSelection(vhost or ""), now_ms)
    problems = replace(problems, system=list_open_system_problems(rights))
    took_s, now = time.thread_time() - began, clock.monotonic()
    for expired in [other for other, (until, *_) in list(entries.items()) if until < now or other == key]:
        entries.pop(expired, None)
    if len(problems.active) + len(problems.inactive) > _LONG_LIST:
        entries[key] = now + took_s / _TIME_SHARE, last_action, problems
    count = problems.count
    # The sidebar treats a single broker as selected.
    for scope_id in {broker_id, *(problems.brokers if len(problems.brokers) == 1 else ())}:
        _cache_problem_count(rights, scope_id, vhost, now_ms, count)
    return problems


def get_problem_count(rights: Rights, broker_id: int | None, vhost: str | None, now_ms: int) -> ProblemCount:
    """Return the problem counts shown in badges. The result is cached briefly."""
    entry = _counts[broker_id or 0].get((rights.scopes, vhost or ""))
    if entry is not None and abs(now_ms - entry[0]) <= _COUNT_MS:
        return entry[1]
    return list_open_problems(rights, broker_id, vhost, now_ms, live=True).count


def clear_problem_count_cache() -> None:
    """Clear this process's cache of problem counts. Call this after a user changes a problem."""
    _counts.evict()


def list_problems_for_object(
    rights: Rights, broker_id: int, kind: str, vhost: str, name: str, now_ms: int
) -> OpenProblems:
    selection = ProblemSelection(vhost, kind, name)
    if kind != "queue" or not can_share_results_with_many_pages():
        return _load_open_problems(rights, broker_id, selection, now_ms)
    whole, by_queue = run_query_once_per_batch(
        ("problems", broker_id, now_ms), lambda: _load_problems_grouped_by_queue(rights, broker_id, now_ms)
    )
    own = by_queue.get((selection.vhost, selection.name), ())
    active, inactive = (tuple(problem for problem in own if bool(problem.active) is state) for state in (True, False))
    return replace(whole, active=active, inactive=inactive)


def _load_problems_grouped_by_queue(
    rights: Rights, broker_id: int, now_ms: int
) -> tuple[OpenProblems, dict[tuple[str, str], list[Problem]]]:
    whole = _load_open_problems(rights, broker_id, ProblemSelection(), now_ms)
    by_queue: dict[tuple[str, str], list[Problem]] = {}
    for problem in whole.all:
        if problem.fault.kind == "queue":
            by_queue.setdefault((problem.fault.vhost, problem.fault.name), []).append(problem)
    return whole, by_queue


def find_problem(rights: Rights, broker_id: int, key: str, now_ms: int) -> Problem | None:
    """Return an open problem or else its latest occurrence, or None if it doesn't exist or the user can't see it."""
    if len(key) != KEY_LENGTH or not key.isalnum():
        return None
    occurrences = Occurrence.objects.filter(match_unindexed("broker", broker_id), key=key)
    known = occurrences.order_by(F("ended_ms").desc(nulls_first=True)).first()
    latest = Occurrence.objects.filter(pk=known.pk) if known else Occurrence.objects.none()
    if known and known.kind != "broker":
        problems = list_problems_for_object(rights, broker_id, known.kind, known.vhost, known.name, now_ms)
    else:
        # Whether a broker is a duplicate depends on the other brokers.
        problems = _load_open_problems(rights, broker_id, ProblemSelection(), now_ms, among_all=True)
    if problem := next((problem for problem in problems.all if problem.fault.key == key), None):
        return problem
    visibility = get_visibility(rights, broker_id)
    for broker in problems.brokers.values():
        for fault, stored in iter_stored_problems(visibility, broker_id, ProblemSelection(), latest):
            return assign_owners([_build_resolved_problem(broker, fault, stored)])[0]
    return None


def list_resolved_problems(
    rights: Rights, listed: OpenProblems, vhost: str, filters: Filters, limit: int | None
) -> list[Problem]:
    """Return the problems of the filters' period that are over, starting with the latest."""
    problems = list_ending_problems(listed, filters)
    known = {problem.stored.id for problem in problems if problem.stored}
    for broker in listed.brokers.values():
        stored = islice(iter_resolved_problems(rights, broker, vhost, select_resolved_records(filters)), limit)
        problems += (problem for problem in stored if problem.stored and problem.stored.id not in known)
    return assign_owners(sorted(problems, key=_get_end_ms, reverse=True)[:limit])


def select_resolved_records(filters: Filters) -> QuerySet[Occurrence]:
    # The alarm that blocked the publishers has its own occurrence.
    return filters.select_ended(Occurrence.objects.exclude(code=Code.PUBLISHERS_BLOCKED))


def iter_resolved_problems(
    rights: Rights, broker: Broker, vhost: str, records: QuerySet[Occurrence]
) -> Iterator[Problem]:
    """Yield the problems of a broker's ended records that the user may see, in order and without their owners."""
    rows = iter_stored_problems(get_visibility(rights, broker.pk), broker.pk, ProblemSelection(vhost), records)
    return (_build_resolved_problem(broker, *row) for row in rows)


def list_ending_problems(listed: OpenProblems, filters: Filters) -> list[Problem]:
    """Return the problems that were over after the period's start, but whose records are still open."""
    return [problem for problem in listed.ending if _get_end_ms(problem) >= (filters.period.start_ms or 0)]


def _get_end_ms(problem: Problem) -> float:
    return (problem.stored and (problem.stored.ended_ms or problem.stored.missing_ms)) or math.inf


def _iter_unreported_problems(listed: BrokerProblems, broker: Broker) -> Iterator[Problem]:
    """A recorded problem without a finding or an alert is over, unless Warren can't check it now."""
    for fault, stored in listed.unreported.items():
        problem = _build_resolved_problem(broker, fault, stored)
        if stored.missing_ms is None and not listed.has_checked(stored):
            problem.is_unchecked = listed.facts.has_fresh_data
            problem.status = ProblemStatus.OPEN if problem.is_unchecked else ProblemStatus.SUPPRESSED
            if problem.is_unchecked and problem.is_acknowledged(problem.severity):
                problem.status = ProblemStatus.ACKNOWLEDGED
        if fault.code != Code.PUBLISHERS_BLOCKED:
            yield problem


def _build_resolved_problem(broker: Broker, fault: ProblemIdentity, stored: StoredProblem) -> Problem:
    return Problem(
        fault,
        broker,
        stored=stored,
        severity=Severity(stored.severity),
        title=stored.title,
        source=stored.source,
        status=ProblemStatus.RESOLVED,
        since_ms=stored.started_ms,
        since_before=stored.started_before,
    )


def _load_open_problems(
    rights: Rights, broker_id: int | None, selection: ProblemSelection, now_ms: int, *, among_all: bool = False
) -> OpenProblems:
    compared = list_broker_states(rights, now_ms, None if broker_id is None or among_all else [broker_id])
    in_scope = select_brokers_in_scope(compared, broker_id, selection.vhost)
    # Overview and the queue pages need the same list after every poll.
    return run_query_once_per_batch(
        ("open problems", rights.scopes, tuple(facts.id for facts in in_scope), selection, now_ms, among_all),
        lambda: _load_problems_of_brokers(rights, in_scope, selection, now_ms, compared if among_all else None),
    )


def _load_problems_of_brokers(
    rights: Rights,
    in_scope: list[VisibleBrokerState],
    selection: ProblemSelection,
    now_ms: int,
    all_brokers: list[VisibleBrokerState] | None,
) -> OpenProblems:
    """If `all_brokers` is given, look for duplicate clusters among those too."""
    found = get_brokers([facts.id for facts in in_scope])
    in_scope = [facts for facts in in_scope if facts.id in found]
    silences = run_query_once_per_batch(("silences", now_ms), lambda: get_active_silences(now_ms))
    loader = ProblemLoader(all_brokers or in_scope, selection, silences, now_ms)
    loaded = [
        loader.load(found[facts.id], facts, get_visibility(rights, facts.id), repeat_duplicates=bool(all_brokers))
        for facts in in_scope
    ]
    problems = list(heapq.merge(*(one.problems for one in loaded), key=get_problem_sort_key))
    for one in loaded:
        _suppress_redundant_questions(one.problems)
    unreported = [problem for one in loaded for problem in _iter_unreported_problems(one, found[one.facts.id])]
    problems += assign_owners([one for one in unreported if one.status is not ProblemStatus.RESOLVED])
    return OpenProblems(
        facts=tuple(replace(facts, failed_parts=one.failed) for facts, one in zip(in_scope, loaded, strict=True)),
        brokers={facts.id: found[facts.id] for facts in in_scope},
        duplicates=frozenset(loader.duplicates),
        active=tuple(problem for problem in problems if problem.active),
        inactive=tuple(problem for problem in problems if not problem.active),
        ending=tuple(one for one in unreported if one.status is ProblemStatus.RESOLVED),
    )


def _suppress_redundant_questions(problems: Sequence[Problem]) -> None:
    redundant = find_redundant_questions([one.finding for one in problems if one.finding])
    for one in problems if redundant else ():
        if one.finding and one.finding.target in redundant and one.is_recommendation:
            one.status = ProblemStatus.SUPPRESSED


def select_brokers_in_scope(
    all_facts: Iterable[VisibleBrokerState], broker_id: int | None, vhost: str
) -> list[VisibleBrokerState]:
    return [
        facts
        for facts in all_facts
        if facts.id == broker_id or (broker_id is None and _might_contain_vhost(facts, vhost))
    ]


def _might_contain_vhost(facts: VisibleBrokerState, vhost: str) -> bool:
    return not vhost or facts.snapshot is None or any(entry.name == vhost for entry in facts.vhosts)


def _cache_problem_count(
    rights: Rights, broker_id: int | None, vhost: str | None, now_ms: int, count: ProblemCount
) -> None:
    entries = _counts[broker_id or 0]
    for expired in [key for key, (at_ms, _) in list(entries.items()) if abs(now_ms - at_ms) > _COUNT_MS]:
        entries.pop(expired, None)
    entries[rights.scopes, vhost or ""] = now_ms, count
