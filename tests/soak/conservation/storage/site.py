"""A broker or a cluster, and a Warren whose messages are stored on a small disk."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import urlsplit

from tests.install.durability.test_full_disk import mount_small_disk
from tests.soak.conservation.network import Network
from tests.soak.kills.warren import Warren
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.servers.postgres import make_cluster
from tests.support.waiting import wait_until

_DISK_MIB = 512
# A full write-ahead log would stop PostgreSQL, so only these are on the small disk.
_TABLES = ("letters_archivesegment", "letters_inboxletter", "letters_ledgerpage")
# How long a cluster runs on two nodes.
_NODE_DOWN_S = 5


@dataclass(frozen=True)
class Site:
    broker: TestBroker
    network: Network
    warren: Warren
    disk: Path
    kill_broker: Callable[[], None]
    restart_broker: Callable[[], object]


@contextmanager
def start_site(folder: Path, version: str, kind: str) -> Iterator[Site]:
    """`kind` is "sqlite", "postgresql", or "cluster" for three nodes and SQLite."""
    with ExitStack() as stack:
        disk = stack.enter_context(mount_small_disk(_DISK_MIB))
        nodes = _Cluster(folder, version) if kind == "cluster" else OwnBroker(folder / "rabbitmq", version=version)
        stack.callback(nodes.stop)
        broker = nodes.start()
        assert broker.version == version
        network = Network(broker.amqp)
        stack.callback(network.close)
        data_dir = disk / "warren"
        url = ""
        if kind == "postgresql":
            postgres = make_cluster()
            stack.callback(postgres.remove)
            url = postgres.create_database()
            data_dir = folder / "warren"
        # Following a quorum queue sets an operator policy.
        warren = Warren(data_dir, broker, database_url=url, tag="administrator", amqp_urls=[network.url], cadence_s=5)
        stack.callback(lambda: (folder / "warren.log").write_text(warren.log))
        stack.callback(warren.stop)
        if url:
            (disk / "tables").mkdir()
            postgres.move_tables(url, disk / "tables", _TABLES)
        restart = (lambda: nodes.restart(network)) if kind == "cluster" else nodes.start
        yield Site(broker, network, warren, disk, nodes.kill, restart)


class _Cluster:
    """Node 2 has every queue's leader and Warren's AMQP connections, and is the one that is killed."""

    def __init__(self, folder: Path, version: str) -> None:
        self._cluster = LocalCluster(folder / "cluster", version)
        self.stop = self._cluster.stop

    def start(self) -> TestBroker:
        self._broker = self._cluster.start(3, prometheus=False)
        return replace(self._broker, amqp=self._cluster.nodes[1].amqp)

    def kill(self) -> None:
        queues = self._broker.api("GET", "queues")
        assert {queue["node"] for queue in queues} == {self._cluster.nodes[1].node}
        assert {len(queue["members"]) for queue in queues if queue["type"] == "quorum"} == {3}
        self._cluster.kill(2)

    def restart(self, network: Network) -> None:
        """Meanwhile, the relay leads to node 3, as a load balancer would."""
        port = network.broker_port
        network.broker_port = urlsplit(self._cluster.nodes[2].amqp).port
        time.sleep(_NODE_DOWN_S)
        self._cluster.restart(2)

        def is_listening() -> bool:
            return any(listener["port"] == port for listener in self._broker.api("GET", "overview")["listeners"])

        wait_until(is_listening, 120, "node 2 accepts connections")
        network.broker_port = port
