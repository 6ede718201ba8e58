"""Runs scenarios side by side on one broker and one Warren, and kills either for several scenarios at once."""

import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.soak.conservation.network import Network
from tests.soak.conservation.run import ConservationError, Run
from tests.soak.conservation.scenario import Scenario
from tests.soak.kills.warren import Warren
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker

_AT_ONCE = 8
Phase = Callable[[Run], object]


class Testbed:
    __test__ = False

    def __init__(self, node: OwnBroker, broker: TestBroker, network: Network, warren: Warren) -> None:
        self.runs: list[Run] = []
        self._node = node
        self._broker = broker
        self._network = network
        self._warren = warren

    def play(self, scenarios: Sequence[Scenario]) -> list[Run]:
        """Play scenarios that have either no kill or the same victim. A failed run has an `error`."""
        runs = [Run(scenario, self._broker, self._warren, self._network) for scenario in scenarios]
        self.runs += runs
        if scenarios[0].kill:
            _advance_all(runs, Run.play_history, Run.prepare_kill)
            self._kill_during_replays(runs)
            _advance_all(runs, Run.finish)
        else:
            _advance_all(runs, Run.play_history, Run.finish)
        for run in runs:
            if run.vhost:
                run.clean()
        return runs

    def _kill_during_replays(self, runs: list[Run]) -> None:
        ready: list[Run] = []
        # The interrupted replays start last, because they occupy all job slots.
        _approach_kill([run for run in runs if not run.scenario.kill.is_mid_replay], ready)
        _approach_kill([run for run in runs if run.scenario.kill.is_mid_replay], ready)
        # Even a quorum queue loses a dead letter that is still on its way.
        time.sleep(0.3)
        _advance_all(runs, Run.count_dead_letters, Run.require_kill_is_due)
        if runs[0].scenario.kill.victim == "worker":
            self._warren.kill("jobs")
            return
        self._network.is_up = False
        self._node.kill()
        self._node.start()
        _advance_all(runs, Run.inspect_restarted_broker)
        self._network.is_up = True


@contextmanager
def start_testbed(folder: Path, version: str) -> Iterator[Testbed]:
    with ExitStack() as stack:
        config = "cluster_name = conservation"
        node = OwnBroker(folder / "rabbitmq", version=version, config=config)
        stack.callback(node.stop)
        broker = node.start()
        assert broker.version == version
        network = Network(broker.amqp)
        stack.callback(network.close)
        warren = Warren(folder / "warren", broker, amqp_urls=[network.url])
        stack.callback(lambda: (folder / "warren.log").write_text(warren.log))
        stack.callback(warren.stop)
        yield Testbed(node, broker, network, warren)


def _approach_kill(runs: list[Run], ready: list[Run]) -> None:
    """Add each run to `ready` once its kill is due, and keep the queues of the ready runs busy meanwhile."""
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        futures = [pool.submit(_advance, run, Run.approach_kill, ready.append) for run in runs]
        while wait(futures, timeout=0.2).not_done:
            for run in ready:
                _advance(run, Run.count_dead_letters)


def _advance_all(runs: list[Run], *phases: Phase) -> None:
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        for run in runs:
            pool.submit(_advance, run, *phases)


def _advance(run: Run, *phases: Phase) -> None:
    if run.error:
        return
    try:
        for phase in phases:
            phase(run)
    except ConservationError as error:
        run.error = str(error)
    except Exception:  # noqa: BLE001 - the test fails with this traceback, after the other runs have ended
        run.error = traceback.format_exc()
