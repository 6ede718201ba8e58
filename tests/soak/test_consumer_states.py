"""Checks the consumer states that a running Warren stores, with classic and quorum queues.

All scenarios run at once. The default size uses the newest broker, and the full size every selected version.
"""

import math
import sqlite3
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import pairwise, product
from pathlib import Path

from brokers.metrics.consumer_states.queue_trends import METRICS
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.codec import Snapshot, decode_snapshot
from brokers.metrics.series.metrics import Kind
from tests.soak.size import IS_FULL, SOAK_MARKS, choose_size
from tests.support.rabbitmq.brokers import (
    TestBroker,
    get_test_broker,
    list_broker_versions,
)
from tests.support.traffic.situations import CompletedPhase, ScenarioRunner, Script, build_scripts
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import start_dashboard

pytestmark = SOAK_MARKS

# Polls until a state must be detected. The default size shares the machine with other tests, which delays statistics.
WITHIN = choose_size(5, full=3)
# Polls are 5 s apart, so a longer gap than this means that one was skipped.
LATE_S = 9.0


@dataclass(frozen=True)
class PhaseResult:
    """The detection result for one phase.

    `after` is the number of polls until the state was detected (None if never), and `lost` counts later polls with
    another state. `states` has one character per poll. `slowest_s` is the longest gap between polls. `figures` has one
    line of metrics per poll.
    """

    version: str
    passed: CompletedPhase
    after: int | None
    lost: int
    states: str
    slowest_s: float
    figures: tuple[str, ...] = ()
    # Whether every poll before the detection deadline had counters. They are read less often from a slow broker.
    counted: bool = True

    @property
    def is_conclusive(self) -> bool:
        """Whether the polls were regular enough to evaluate the phase.

        False if the machine was too busy, the broker was unreachable, or missing counters delayed the detection.
        """
        in_time = self.after is not None and self.after <= WITHIN
        return (
            (self.counted or in_time)
            and self.slowest_s <= LATE_S
            and "?" not in self.states[WITHIN:]
            and len(self.states) > WITHIN
        )

    @property
    def is_correct(self) -> bool:
        """Whether the state was detected in time and never lost."""
        return self.after is not None and self.after <= WITHIN and not self.lost


_MESSAGES = {**{float(state): state.name[0] for state in ConsumerState}, 2.0: "B", 3.0: "P", 4.0: "X", 5.0: "S"}


def run_scenarios(brokers: Sequence[TestBroker], acts: Sequence[Script]) -> list[PhaseResult]:
    """Run the scripts on the brokers, and check the states that Warren stored."""
    with tempfile.TemporaryDirectory() as folder:
        server = start_dashboard(Path(folder) / "var", brokers=[f"{b.management_url}#on-{b.version}" for b in brokers])
        stages = [ScenarioRunner(broker, broker.make_vhost("states"), acts) for broker in brokers]
        try:
            for stage in stages:
                stage.start()
            longest = max(sum(phase.seconds for phase in script.phases) for script in acts)
            for stage in stages:
                stage.join(longest + 120)
            time.sleep(1)
        finally:
            for stage in stages:
                stage.broker.delete_vhost(stage.vhost)
            server.stop()
        return [one for stage in stages for one in _evaluate_stage(server.data_dir, stage)]


def _evaluate_stage(data_dir: Path, stage: ScenarioRunner) -> list[PhaseResult]:
    with closing(
        sqlite3.connect(f"file:{data_dir / 'warren.sqlite3'}?mode=ro", uri=True, timeout=scale_timeout(20))
    ) as database:
        (broker_id,) = database.execute(
            "SELECT id FROM registry_broker WHERE name = ?", (f"on-{stage.broker.version}",)
        ).fetchone()
        slots = dict(
            database.execute(
                "SELECT name, slot FROM registry_brokerobject WHERE broker_id = ? AND kind = 'queue' AND vhost = ?",
                (broker_id, stage.vhost),
            ).fetchall()
        )
        payloads = database.execute(
            "SELECT payload FROM series_snapshot WHERE broker_id = ? ORDER BY id", (broker_id,)
        ).fetchall()
    snapshots = [decode_snapshot(payload, {Kind.QUEUE}, {"consumer_state", *METRICS}) for (payload,) in payloads]
    found = []
    for passed in stage.passed:
        polls = [
            (snapshot.at_ms, snapshot.table(Kind.QUEUE).value(slots[passed.queue], "consumer_state"))
            for snapshot in snapshots
            if passed.began_ms < snapshot.at_ms <= passed.ended_ms
        ]
        # Before its first poll a queue is not in the snapshots.
        while polls and math.isnan(polls[0][1]) and passed.number == 0 and len(polls) > 1 and math.isnan(polls[1][1]):
            polls.pop(0)
        # Include two earlier polls, because the phase's first polls are compared with them.
        began_ms = passed.began_ms - 10_000
        told = [
            _format_poll(snapshot, slots[passed.queue], passed)
            for snapshot in snapshots
            if began_ms < snapshot.at_ms <= passed.ended_ms
        ]
        mine = [
            snapshot.table(Kind.QUEUE) for snapshot in snapshots if passed.began_ms < snapshot.at_ms <= passed.ended_ms
        ]
        counted = all(not math.isnan(table.value(slots[passed.queue], "acknowledged")) for table in mine[:WITHIN])
        found.append(replace(evaluate_phase(stage.broker.version, passed, polls), figures=tuple(told), counted=counted))
    return found


def _format_poll(snapshot: Snapshot, slot: int, passed: CompletedPhase) -> str:
    table = snapshot.table(Kind.QUEUE)
    shown = {name: table.value(slot, name) for name in ("consumer_state", *METRICS)}
    state = _MESSAGES.get(shown.pop("consumer_state"), "?")
    figures = "  ".join(f"{name} {value:g}" for name, value in shown.items() if not math.isnan(value))
    return f"{(snapshot.at_ms - passed.began_ms) / 1000:7.1f} s  {state}  {figures}"


def evaluate_phase(version: str, passed: CompletedPhase, polls: Sequence[tuple[int, float]]) -> PhaseResult:
    wanted = passed.phase.state
    after = next((number + 1 for number, (_, state) in enumerate(polls) if state in wanted), None)
    lost = sum(state not in wanted for _, state in polls[after or 0 :]) if after else len(polls)
    times = [at_ms for at_ms, _ in polls]
    slowest = max((later - at for at, later in pairwise(times)), default=0) / 1000
    return PhaseResult(version, passed, after, lost, "".join(_MESSAGES.get(state, "?") for _, state in polls), slowest)


def test_consumer_states_are_detected_and_kept(any_broker: TestBroker) -> None:
    brokers = [get_test_broker(version) for version in list_broker_versions()] if IS_FULL else [any_broker]
    verdicts = run_scenarios(brokers, build_scripts())
    _print_phases(verdicts)
    conclusive = [one for one in verdicts if one.is_correct or one.is_conclusive]
    assert [(one.version, one.passed.queue, one.states) for one in conclusive if not one.is_correct] == []
    checked = {(one.passed.queue.split(".")[0], one.passed.phase.state[0]) for one in conclusive}
    assert checked == set(product(("classic", "quorum"), ConsumerState)), "Too many polls were missing."


def _print_phases(verdicts: Sequence[PhaseResult]) -> None:
    print(f"{'version':8}{'queue':24}{'phase':16}{'named after':>12}{'lost':>6}{'slowest poll':>14}  polls")
    for one in verdicts:
        state = ConsumerState(one.passed.phase.state[0]).name.lower()
        after = f"{one.after}" if one.after else "never"
        missing = "  (polls were missing)" if one.counted else "  (its counters were read in every other poll)"
        mark = "" if one.is_correct else "  <-- misjudged" if one.is_conclusive else missing
        print(
            f"{one.version:8}{one.passed.queue:24}{state:16}{after:>12}{one.lost:>6}{one.slowest_s:>12.1f} s"
            f"  {one.states}{mark}"
        )
        if not one.is_correct:
            print("\n".join(f"        {line}" for line in one.figures))
