"""Replays, collecting and undo lose no message, whatever is killed or full. See README.md."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import product

import pytest

from tests.soak.conservation.regressions import REGRESSIONS
from tests.soak.conservation.scenario import Scenario
from tests.soak.conservation.seeds import FIRST_KILL_SEED, SEEDS_PER_KILL, generate_scenario
from tests.soak.conservation.storage.rounds import play_fault, play_size_limits
from tests.soak.conservation.storage.site import Site, start_site
from tests.soak.conservation.testbed import Testbed, start_testbed
from tests.soak.size import IS_FULL, choose_seeds
from tests.support.rabbitmq.brokers import list_broker_versions

pytestmark = [pytest.mark.faults, pytest.mark.timeout(1800)]

_SEEDS_PER_TEST = 20
# By default, only these rounds use classic dead-letter queues. The full size runs every round with both types.
_CLASSIC_ROUNDS = {("sqlite", "broker"), ("postgresql", "worker")}


def _list_seeds(version: str) -> list[int]:
    full = [*range(80, 150), *range(1025, 1050)]
    if version.startswith("3."):
        full = [*range(80), *range(1000, 1025)]
    return choose_seeds([0, 1, 2, 3, 1000], full=full)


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


def _list_storage_rounds() -> Iterator[object]:
    for version, kind in product(list_broker_versions(), ("sqlite", "postgresql", "cluster")):
        marks = [pytest.mark.version(number=version)]
        for fault, queue_type in product(("limit", "disk", "worker", "broker"), ("quorum", "classic")):
            if IS_FULL or ((kind, fault) in _CLASSIC_ROUNDS) == (queue_type == "classic"):
                name = f"{version}-{kind}-{fault}-{queue_type}"
                yield pytest.param((version, kind), (fault, queue_type), id=name, marks=marks)


@pytest.fixture(scope="module")
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("storage")
    print(f"\nWarren's log will be in {folder}.")
    with start_site(folder, *request.param) as started:
        yield started


@pytest.mark.parametrize(("site", "plan"), list(_list_storage_rounds()), indirect=["site"], scope="module")
def test_collecting_and_undo_conserve_messages(
    site: Site, plan: tuple[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("CRITICAL", "pika")
    fault, queue_type = plan
    if fault == "limit":
        totals = play_size_limits(site, queue_type)
    else:
        totals = play_fault(site, fault, queue_type, _list_seeds(site.broker.version)[0])
    print(f"\n{fault}, {queue_type}: {dict(totals)}")
