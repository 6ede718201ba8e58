"""A replay with no options loses and copies nothing, and sends every ordinary setup. See ../README.md."""

import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.soak.default_replay.run import Run
from tests.soak.default_replay.seeds import generate_scenario
from tests.soak.default_replay.testbed import start_testbed
from tests.soak.size import choose_seeds
from tests.support.rabbitmq.brokers import list_version_params
from tests.support.rabbitmq.versions import VERSIONS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

# The size of the API session's connection pool.
_AT_ONCE = 10
_DEFAULT_SEEDS = list(range(8))


def play_seed(testbed, seed):
    """Return the seed's totals, and a report if it failed."""
    scenario = generate_scenario(seed)
    run = Run(testbed, scenario)
    try:
        faults = run.play()
    except Exception:  # noqa: BLE001 - the test fails with this traceback, after the other seeds have ended
        faults = [traceback.format_exc()]
    if not faults:
        return run.totals, ""
    report = "\n  ".join([f"Seed {seed}:", *faults, str(scenario)])
    print(f"\n{report}", flush=True)
    return run.totals, report


@pytest.mark.parametrize("version", list_version_params())
def test_default_replays_lose_and_copy_nothing(version, tmp_path, caplog):
    caplog.set_level("CRITICAL", "pika")
    seeds = choose_seeds(_DEFAULT_SEEDS, full=list(range(200 if version == VERSIONS[-1] else 30)))
    with start_testbed(tmp_path, version) as testbed, ThreadPoolExecutor(_AT_ONCE) as pool:
        results = list(pool.map(lambda seed: play_seed(testbed, seed), seeds))

    totals = sum((counts for counts, _ in results), Counter())
    reports = [report for _, report in results if report]
    print(f"\nRabbitMQ {version}: {len(seeds)} seeds, {len(reports)} failed. Warren's log is in {tmp_path}.")
    for name, count in sorted(totals.items()):
        print(f"{count:7,}  {name}")
    if reports:
        pytest.fail("\n\n".join(reports), pytrace=False)
