"""A dedicated RabbitMQ node that a test can configure, kill, and restart on the same loopback ports."""

import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.rabbitmq.brokers import ProductionBroker, TestBroker, as_production_broker, as_test_broker
from tests.support.rabbitmq.node import read_node, start_node
from tests.support.rabbitmq.production_profile import build_node_options
from tests.support.rabbitmq.versions import VERSIONS, list_selected_versions
from tests.support.waiting import scale_timeout


class OwnBroker:
    """A node that keeps its ports and data when it is killed and restarted.

    By default, it runs the oldest version in WARREN_TEST_RABBITMQ, or else the machine's own. See `start_node` for
    `config` and `plugins`.
    """

    def __init__(
        self,
        folder: Path,
        starts_within_s: float = 120,
        *,
        version: str | None = None,
        config: str = "",
        plugins: Sequence[str] = (),
        without_plugins: Sequence[str] = (),
    ) -> None:
        self.folder = folder
        self._version = version or next(iter(list_selected_versions()), None)
        self._options = {
            "config": config,
            "plugins": plugins,
            "without_plugins": without_plugins,
            "seconds": starts_within_s,
        }
        self._keeper: subprocess.Popen[bytes] | None = None

    def start(self) -> TestBroker:
        """Start the node and return it once it responds. Raises AssertionError with its log on failure."""
        self._keeper = start_node(self.folder, self._version, owner_pid=os.getpid(), **self._options)
        return as_test_broker(read_node(self.folder))

    def kill(self) -> None:
        """Send SIGKILL to the node's parent process, which also kills the node."""
        self._signal_and_wait(signal.SIGKILL)

    def stop(self) -> None:
        """Shut down gracefully."""
        self._signal_and_wait(signal.SIGTERM)

    def _signal_and_wait(self, number: signal.Signals) -> None:
        if self._keeper is not None:
            if self._keeper.poll() is None:
                self._keeper.send_signal(number)
            self._keeper.wait(scale_timeout(15))
            self._keeper = None


@contextmanager
def run_own_broker(
    version: str, folder: Path, *, config: str = "", plugins: Sequence[str] = ()
) -> Iterator[TestBroker]:
    """Run an OwnBroker, or skip the test if the version can't be installed.

    With `config`, the administrator must still be able to use a password.
    """
    node = OwnBroker(folder, version=version, config=f"cluster_name = warren-test\n{config}", plugins=plugins)
    with _run_or_skip(node, version) as broker:
        yield broker


@contextmanager
def run_production_broker(
    folder: Path, *, prometheus: bool = True, config: Mapping[str, object] | None = None
) -> Iterator[ProductionBroker]:
    """Run the newest RabbitMQ with the production profile, or skip the test if it can't be installed.

    `config` overrides rabbitmq.conf settings, as in `{"total_memory_available_override_value": "4GB"}`.
    """
    node = OwnBroker(folder, version=VERSIONS[-1], **build_node_options(prometheus=prometheus, config=config or {}))
    with _run_or_skip(node, VERSIONS[-1]):
        broker = as_production_broker(read_node(folder))
        broker.set_up()
        yield broker


@contextmanager
def _run_or_skip(node: OwnBroker, version: str) -> Iterator[TestBroker]:
    try:
        broker = node.start()
    except UnavailableError as error:
        skip_unavailable(f"RabbitMQ {version}. {error}")
    try:
        yield broker
    finally:
        node.stop()


@pytest.fixture(scope="module")
def production_broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProductionBroker]:
    """A node with the production profile and Prometheus, for the tests of one module."""
    with run_production_broker(tmp_path_factory.mktemp("production") / "rabbitmq") as broker:
        yield broker


@pytest.fixture
def production_vhost(production_broker: ProductionBroker) -> Iterator[str]:
    """A fresh vhost on `production_broker`, deleted afterwards."""
    name = production_broker.make_vhost()
    yield name
    production_broker.delete_vhost(name)


@pytest.fixture
def own_broker(tmp_path: Path) -> Iterator[OwnBroker]:
    """A dedicated node for this test, not yet started."""
    node = OwnBroker(tmp_path / "own-rabbitmq")
    yield node
    node.stop()
