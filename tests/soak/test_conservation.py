"""Every replayed message ends up processed by its own consumer, in a queue or in the archive. See README.md."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Iterator

import pytest

from tests.soak.conservation.regressions import REGRESSIONS
from tests.soak.conservation.scenario import Scenario
from tests.soak.conservation.seeds import FIRST_KILL_SEED, SEEDS_PER_KILL, generate_scenario
from tests.soak.conservation.testbed import Testbed, start_testbed
from tests.soak.size import choose_size
from tests.support.brokers import list_broker_versions

pytestmark = [pytest.mark.faults, pytest.mark.timeout(1800)]

_SEEDS_PER_TEST = 20


def _list_seeds(version: str) -> list[int]:
    if selected := os.environ.get("WARREN_TEST_SEEDS"):
        bounds = [part.split("-") for part in selected.split()]
        return [seed for bound in bounds for seed in range(int(bound[0]), int(bound[-1]) + 1)]
    full = [*range(80, 150), *range(1025, 1050)]
    if version.startswith("3."):
        full = [*range(80), *range(1000, 1025)]
    return choose_size([0, 1, 2, 3, 1000], full=full)


def _group_scenarios(version: str) -> dict[str, list[Scenario]]:
    """Return the scenarios that run side by side, by test ID."""
    groups = defaultdict(list)
    for seed in _list_seeds(version):
        size = SEEDS_PER_KILL if seed >= FIRST_KILL_SEED else _SEEDS_PER_TEST
        groups[f"seeds{seed - seed % size}"].append(generate_scenario(seed))
    for scenario in REGRESSIONS:
        groups["regressions-kill" if scenario.kill else "regressions"].append(scenario)
    return groups


def _list_cases() -> Iterator[object]:
    for version in list_broker_versions():
        marks = [pytest.mark.version(number=version)]
        for name, scenarios in _group_scenarios(version).items():
            yield pytest.param(version, scenarios, id=f"{version}-{name}", marks=marks)


@pytest.fixture(scope="module")
def testbed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Testbed]:
    folder = tmp_path_factory.mktemp("conservation")
    with start_testbed(folder, request.param) as started:
        yield started
    totals = sum((run.totals for run in started.runs), Counter())
    failed = sum(bool(run.error) for run in started.runs)
    print(f"\nRabbitMQ {request.param}: {len(started.runs)} scenarios, {failed} failed. {dict(totals)}")
    print(f"Warren's database and log are in {folder}.")


@pytest.mark.parametrize(("testbed", "scenarios"), list(_list_cases()), indirect=["testbed"], scope="module")
def test_replays_conserve_messages(
    testbed: Testbed, scenarios: list[Scenario], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("CRITICAL", "pika")
    errors = [f"{run.scenario.name}: {run.error}" for run in testbed.play(scenarios) if run.error]
    if errors:
        pytest.fail("\n\n".join(errors), pytrace=False)
