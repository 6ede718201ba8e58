"""Kills the broker or Warren during replays, and counts every message afterward.

A seed determines a round, so running a test ID again repeats the round as far as timing allows.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.soak.kills.report import format_round, format_totals
from tests.soak.kills.runner import RoundRunner
from tests.soak.kills.warren import Warren
from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.rabbitmq.brokers import list_version_params
from tests.support.rabbitmq.own_broker import OwnBroker

pytestmark = [*SOAK_MARKS, pytest.mark.faults]

# Seed 2 kills the broker, and seed 9 the job worker.
SEEDS = choose_size([2, 9], full=list(range(9000, 9040)))
VERSIONS = list_version_params()


@pytest.fixture(scope="module", params=VERSIONS)
def runner(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RoundRunner]:
    folder = tmp_path_factory.mktemp("kills")
    with ExitStack() as stack:
        node = OwnBroker(folder / "rabbitmq", version=request.param)
        stack.callback(node.stop)
        broker = node.start()
        assert broker.version == request.param
        warren = Warren(folder / "warren", broker)
        stack.callback(warren.stop)
        rounds = RoundRunner(node, broker, warren, folder / "warren")
        yield rounds
        print(f"\n{format_totals(rounds.results)}")


@pytest.mark.parametrize("seed", SEEDS, ids="seed{}".format)
def test_killed_replays_lose_no_messages(
    runner: RoundRunner, seed: int, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    # Pika logs a traceback for each attempt to reconnect to the killed broker.
    caplog.set_level("CRITICAL", "pika")
    result = runner.run(seed, tmp_path)
    print(format_round(result))
    assert result.right, f"The ledgers, Warren's database and its log are in {tmp_path}."
