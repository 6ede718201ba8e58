"""Turns a queue's stored findings into its state and badges, so that every page agrees with Problems."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final, NamedTuple

from brokers.core.by_broker import BrokerCache
from brokers.core.severity import Severity
from brokers.detection.analysis.filling import HORIZON_S, forecast_seconds_until_full
from brokers.detection.detector import Schedule
from brokers.detection.registry import list_detectors
from brokers.findings.codes import Code
from brokers.findings.current import CurrentFindings, get_current_findings
from brokers.findings.finding import Finding
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.broker_problems import is_detection_late
from brokers.problems.wording import describe_finding
from brokers.status.broker_facts import BrokerFacts
from brokers.status.details import get_queue_traits
from dashboard.common.queues.state_names import STATE_BADGES, Badge, State
from dashboard.core.batch import run_query_once_per_batch

# Metrics show these states before they have lasted long enough to be a finding.
_MEASURED_STATES: Final[dict[str, State]] = {
    Code.NO_CONSUMER: State.STOPPED,
    Code.STALLED: State.STALLED,
    Code.FALLING_BEHIND: State.BEHIND,
    Code.QUEUE_DOWN: State.DOWN,
}
_STATES: Final[dict[str, State]] = {
    Code.LOSING_MESSAGES: State.LOSING,
    Code.FAILING: State.FAILING,
    Code.REDELIVERY_LOOP: State.LOOP,
    Code.EXPIRING: State.EXPIRING,
}
# Only a finding puts a queue in one of these states. The worst is first.
FOUND_STATES: Final = (*_STATES.values(), State.PROBLEM)


@dataclass(frozen=True, slots=True)
class QueueVerdict:
    """What a queue's findings mean for its badges."""

    # One of `FOUND_STATES`, or None if no finding is a problem.
    state: State | None = None
    badges: tuple[Badge, ...] = ()
    # The measured states that a neutral badge replaces.
    expected: frozenset[State] = frozenset()
    stuck: int = 0


NO_VERDICT: Final = QueueVerdict()


@dataclass(frozen=True, slots=True)
class Verdicts:
    """The verdicts of a broker's queues by ID. Queues without findings are omitted."""

    by_slot: Mapping[int, QueueVerdict] = field(default_factory=dict)
    findings: Mapping[int, Sequence[Finding]] = field(default_factory=dict)
    # Detection is late or has failed, so the absence of a finding proves nothing.
    is_unchecked: bool = False

    def get(self, slot: int) -> QueueVerdict:
        return self.by_slot.get(slot, NO_VERDICT)

    def describe(self, snapshot: LatestSnapshot | None, slot: int) -> str:
        """Return the details of a queue's findings. Those of the whole broker may name other vhosts."""
        findings = self.findings.get(slot, ())[:3]
        return " ".join(describe_finding(snapshot, one)[1] if one.vhost else f"{one.title}." for one in findings)


class _Summary(NamedTuple):
    """What a verdict needs from a finding. Thousands of queues may share one."""

    code: str
    title: str
    severity: Severity
    state: State
    is_expected: bool
    is_question: bool


_cache: BrokerCache[tuple[LatestSnapshot, CurrentFindings, Verdicts]] = BrokerCache()


def load_verdicts(facts: BrokerFacts) -> Verdicts:
    snapshot = facts.snapshot
    if snapshot is None or not facts.has_fresh_data:
        return Verdicts()
    return run_query_once_per_batch(("verdicts", facts.id, facts.at_ms), lambda: _load_verdicts(facts, snapshot))


def _load_verdicts(facts: BrokerFacts, snapshot: LatestSnapshot) -> Verdicts:
    current = get_current_findings(facts.id)
    cached = _cache.get(facts.id)
    if cached is None or cached[0] is not snapshot or cached[1] is not current:
        cached = (snapshot, current, _judge_queues(snapshot, current))
        _cache[facts.id] = cached
    has_failed = any(detector.name in current.failed for detector in list_detectors(Schedule.POLL))
    return replace(cached[2], is_unchecked=has_failed or is_detection_late(facts))


def _judge_queues(snapshot: LatestSnapshot, current: CurrentFindings) -> Verdicts:
    faults = {
        queue: own
        for queue, found in current.by_queue.items()
        if (own := [one for one in found if one.detected_severity in {Severity.CRITICAL, Severity.WARNING}])
    }
    queues = snapshot.table(Kind.QUEUE).objects if faults else ()
    findings = {}
    by_slot = {}
    for row, queue in enumerate(queues):
        if listed := faults.get((queue.vhost, queue.name)):
            findings[queue.slot] = listed
            summaries = tuple(_summarize(one, snapshot, row) for one in listed)
            by_slot[queue.slot] = _judge_queue(summaries, len(get_queue_traits(queue).stuck))
    return Verdicts(by_slot, findings)


def _summarize(finding: Finding, snapshot: LatestSnapshot, row: int) -> _Summary:
    state = _STATES.get(finding.code, State.PROBLEM)
    title = finding.title
    if state is State.PROBLEM and finding.is_loss and not finding.is_event:
        state = State.LOSING
        title = STATE_BADGES[State.LOSING].word
    elif state is not State.PROBLEM:
        title = STATE_BADGES[state].word
    elif finding.code == Code.FILLING and finding.verdict is None:
        seconds = forecast_seconds_until_full(snapshot, row)
        title = f"Full in {max(1, round(seconds / 60))} min" if seconds <= HORIZON_S else title
    if finding.verdict and finding.is_loss:
        title = "Drops messages"
    return _Summary(finding.code, title, finding.severity, state, finding.is_expected, finding.is_question)


@lru_cache(maxsize=256)
def _judge_queue(findings: tuple[_Summary, ...], stuck: int) -> QueueVerdict:
    problems = [one for one in findings if not one.is_expected and not one.is_question]
    expected = {one.code for one in findings if one not in problems}
    if not any(one.code in {Code.STUCK_CONSUMER, Code.STALLED} for one in problems):
        stuck = 0
    ordered = sorted(findings, key=lambda one: FOUND_STATES.index(one.state))
    badges = (_build_badge(one) for one in ordered if not (stuck and one.code == Code.STUCK_CONSUMER))
    return QueueVerdict(
        state=min((one.state for one in problems), key=FOUND_STATES.index, default=None),
        badges=tuple(dict.fromkeys(badges)),
        expected=frozenset(state for code, state in _MEASURED_STATES.items() if code in expected),
        stuck=stuck,
    )


def _build_badge(finding: _Summary) -> Badge:
    if finding.is_expected:
        return Badge("idle", f"{finding.title} (silenced)", "This is silenced until it gets worse.")
    if finding.is_question:
        return Badge("notice", finding.title, "This began before or just after the broker was added.")
    if finding.code in _MEASURED_STATES:
        return STATE_BADGES[_MEASURED_STATES[finding.code]]
    return Badge(finding.severity.value, finding.title, STATE_BADGES[finding.state].says, finding.severity.value)
