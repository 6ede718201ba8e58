"""Lists the open problems of brokers from stored findings, alerts and occurrences. This runs no detector."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cache, cached_property, partial

from brokers.core.severity import RANKS
from brokers.core.versions import Version
from brokers.detection.after_poll import DETECTION_PART
from brokers.detection.detector import Schedule
from brokers.detection.expectations.review import EXPECTATIONS_PART
from brokers.detection.registry import get_detectors, list_detectors
from brokers.findings.current import get_current_findings
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.models import POLL_RECORD, DetectorRecord, Occurrence
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.matching import apply_expectations
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import get_active_silences
from brokers.jobs.periodic.parts import PartRun
from brokers.problems.grouping import assign_incidents
from brokers.problems.merge import merge_problems
from brokers.problems.missing_data import find_missing_data
from brokers.problems.problem import Problem, StoredProblem
from brokers.problems.sources import (
    UNRESTRICTED,
    ProblemSelection,
    Visibility,
    iter_open_alerts,
    iter_stored_problems,
    load_stored_problems,
    select_findings,
)
from brokers.problems.substitutes import find_duplicates
from brokers.registry.models import Broker
from brokers.status.broker_facts import SNAPSHOT_PART, STATE_PART, BrokerFacts, load_broker_facts
from brokers.teams.ownership import Owners, load_owners

# Detection is late if it is this far behind the poll before the latest one. Under load, it runs every 45 seconds.
_LATE_MS = 90_000
_LAST_DETECTION = Version(DetectorRecord, "checked_ms", where=f"broker_id = %s AND detector = '{POLL_RECORD}'")


class ListPart(StrEnum):
    """A step in listing problems. The value is the label that users see if it fails."""

    MISSING_DATA = "Reachability check"
    DUPLICATES = "Duplicate broker check"
    FINDINGS = "Detected problem list"
    ALERTS = "Alert list"
    STORED = "Stored problem list"
    MERGE = "Problem list"
    INCIDENTS = "Incident grouping"
    OWNERS = "Owner lookup"


# If one of these fails, any problem may be missing.
ESSENTIAL_PARTS = frozenset(
    {
        STATE_PART,
        SNAPSHOT_PART,
        DETECTION_PART,
        ListPart.MISSING_DATA,
        ListPart.FINDINGS,
        ListPart.ALERTS,
        ListPart.MERGE,
    }
)


@dataclass(frozen=True)
class BrokerProblems:
    """A broker's open problems, worst first, and the labels of the detectors and steps that `failed` or are late."""

    facts: BrokerFacts
    problems: Sequence[Problem]
    failed: frozenset[str]
    # The open records that have neither a finding nor an alert.
    unreported: Mapping[ProblemIdentity, StoredProblem]

    @cached_property
    def is_complete(self) -> bool:
        """Whether a problem that isn't listed has ended."""
        return self.facts.has_fresh_data and self.failed.isdisjoint(ESSENTIAL_PARTS)

    def has_checked(self, stored: StoredProblem) -> bool:
        """Return whether the list would have this problem if it still existed."""
        if not stored.is_measured:
            return self.failed.isdisjoint({ListPart.FINDINGS, ListPart.MERGE})
        return self.is_complete or not (stored.symptom or self.lacks_alerts)

    @property
    def lacks_alerts(self) -> bool:
        return ListPart.ALERTS in self.failed or ListPart.MERGE in self.failed

    @cached_property
    def unchecked_keys(self) -> frozenset[str]:
        return frozenset(problem.fault.key for problem in self.problems if problem.is_unchecked)


class ProblemLoader:
    """Loads the problems of one or more brokers. It looks for duplicates among the `compared` brokers."""

    def __init__(
        self, compared: Sequence[BrokerFacts], selection: ProblemSelection, silences: Sequence[Silence], now_ms: int
    ) -> None:
        self._selection = selection
        self._now_ms = now_ms
        self._silences = silences
        self._get_owners = cache(load_owners)
        self._shared = PartRun(0)
        self.duplicates: dict[int, Finding] = self._shared.call(
            ListPart.DUPLICATES, partial(find_duplicates, compared), default={}
        )

    def load(
        self, broker: Broker, facts: BrokerFacts, visibility: Visibility, *, repeat_duplicates: bool = False
    ) -> BrokerProblems:
        """Hidden problems are removed before grouping, so that no incident reveals one."""
        run = PartRun(facts.id, facts.failed_parts | self._shared.failed)
        duplicate = self.duplicates.get(facts.id)
        findings = [duplicate] if duplicate else []
        detected: list[Finding] = []
        unchecked: set[str] = set()
        # The other broker of this cluster lists the same findings.
        if duplicate is None or repeat_duplicates:
            findings += filter(
                self._selection.includes, run.collect(ListPart.MISSING_DATA, partial(find_missing_data, facts))
            )
            if loaded := run.call(
                ListPart.FINDINGS, partial(self._load_findings, facts, visibility, run), default=None
            ):
                detected, unchecked = loaded
        if findings:
            judge = partial(_apply_stored_expectations, facts.id, findings)
            findings = run.call(EXPECTATIONS_PART, judge, default=findings)
        findings += detected
        alerts = run.collect(ListPart.ALERTS, partial(iter_open_alerts, visibility, facts.id, self._selection))
        stored = dict(run.collect(ListPart.STORED, partial(self._iter_stored, facts.id, visibility, findings)))
        problems = run.collect(
            ListPart.MERGE, partial(merge_problems, broker, findings, alerts, stored, self._silences)
        )
        for problem in problems if unchecked else ():
            problem.is_unchecked = problem.finding is not None and problem.finding.detector in unchecked
        run.call(ListPart.INCIDENTS, partial(assign_incidents, facts.snapshot, problems, self._now_ms), default=None)
        run.call(ListPart.OWNERS, partial(assign_owners, problems, self._get_owners), default=None)
        listed = {problem.fault for problem in problems}
        unreported = {} if duplicate else {fault: one for fault, one in stored.items() if fault not in listed}
        return BrokerProblems(facts, sorted(problems, key=get_problem_sort_key), run.failed, unreported)

    def _load_findings(
        self, facts: BrokerFacts, visibility: Visibility, run: PartRun
    ) -> tuple[list[Finding], set[str]]:
        """Return the findings, and the names of the detectors whose findings may be outdated."""
        # In this order, a run that finishes meanwhile can't make older findings look current.
        is_late = is_detection_late(facts)
        current = get_current_findings(facts.id)
        unchecked = set(current.failed)
        run.failed |= {detector.label for name, detector in get_detectors().items() if name in unchecked}
        if is_late:
            run.failed |= {DETECTION_PART}
            unchecked.update(detector.name for detector in list_detectors(Schedule.POLL))
        return select_findings(visibility, facts, self._selection, current.findings), unchecked

    def _iter_stored(
        self, broker_id: int, visibility: Visibility, findings: Sequence[Finding]
    ) -> Iterator[tuple[ProblemIdentity, StoredProblem]]:
        yield from iter_stored_problems(
            visibility, broker_id, self._selection, Occurrence.objects.filter(ended_ms=None), with_queues=False
        )
        if not visibility.sees(""):
            faults = [finding.get_identity(broker_id) for finding in findings if not finding.vhost]
            yield from load_stored_problems(faults).items()


def _apply_stored_expectations(broker_id: int, findings: Sequence[Finding]) -> list[Finding]:
    return apply_expectations(load_expectations(broker_id), findings)


def is_detection_late(facts: BrokerFacts) -> bool:
    """Return whether polls arrive that no worker checks for problems."""
    if facts.at_ms is None or not facts.has_fresh_data:
        return False
    checked_ms = _LAST_DETECTION.read(facts.id)
    return checked_ms is None or checked_ms < facts.at_ms - int(facts.cadence_s * 1000) - _LATE_MS


def list_all_problems(now_ms: int) -> list[BrokerProblems]:
    """Return the problems of every broker, regardless of any user's grants."""
    brokers = Broker.objects.select_related("poll_state").order_by("name")
    all_facts = {broker: load_broker_facts(BrokerFacts, broker, now_ms) for broker in brokers}
    loader = ProblemLoader(list(all_facts.values()), ProblemSelection(), get_active_silences(now_ms), now_ms)
    return [loader.load(broker, facts, UNRESTRICTED) for broker, facts in all_facts.items()]


def load_broker_problems(broker: Broker, now_ms: int, selection: ProblemSelection | None = None) -> BrokerProblems:
    """Return one broker's problems, regardless of any user's grants and of other brokers."""
    facts = load_broker_facts(BrokerFacts, broker, now_ms)
    loader = ProblemLoader((), selection or ProblemSelection(), get_active_silences(now_ms), now_ms)
    return loader.load(broker, facts, UNRESTRICTED)


def assign_owners(problems: list[Problem], get_owners: Callable[[], Owners] = load_owners) -> list[Problem]:
    if not problems or not (owners := get_owners()).teams:
        return problems
    for problem in problems:
        fault = problem.fault
        if fault.is_failure_group:
            problem.team = problem.get_ownership(owners).team
        elif fault.kind == "queue":
            problem.team = owners.get_team(problem.broker, fault.vhost, fault.name)
        elif fault.vhost:
            # A user who sees this vhost may not see the teams of other vhosts.
            teams = (owners.get_team(problem.broker, *queue) for queue in problem.queues if queue[0] == fault.vhost)
            problem.team = (
                next(filter(None, teams), None) or owners.get_vhost_ownership(problem.broker, fault.vhost).team
            )
    return problems


def get_problem_sort_key(problem: Problem) -> tuple[int, float, ProblemIdentity]:
    """Sort the worst problems first. The status is ignored, so that acknowledging a problem doesn't move it."""
    weight = problem.finding.weight if problem.finding else 1 if problem.alerts else 0
    return RANKS[problem.severity], -weight, problem.fault
