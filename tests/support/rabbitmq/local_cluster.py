"""Runs a dedicated RabbitMQ cluster, with or without the Prometheus plugin."""

import json
import os
import secrets
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from pathlib import Path

import pytest
import requests

from dashboard.demo.local_rabbitmq import LocalBroker, LocalRabbitMQ, find_rabbitmq_server_executable
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.versions import Installation, install_rabbitmq
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import free_port


class _Node(LocalRabbitMQ):
    """A cluster node that shares the first node's epmd."""

    def __init__(self, folder: Path, installation: Installation) -> None:
        super().__init__(folder, server=installation.server)
        self._search_path = installation.search_path

    @property
    def server(self) -> subprocess.Popen[bytes]:
        return self._processes[-1]

    def _build_environment(self, broker: LocalBroker) -> dict[str, str]:
        return super()._build_environment(broker) | {"PATH": self._search_path}

    def _build_new_broker(self, version: str) -> LocalBroker:
        """An ephemeral port can be taken by another socket while the node is down."""
        broker = super()._build_new_broker(version)
        return replace(broker, **{name: free_port() for name in asdict(broker) if name.endswith("_port")})

    def join(self, first: LocalBroker | None, number: int, cookie: str, *, prometheus: bool) -> LocalBroker:
        """Write the configuration of node `number`. `first` is node 1, or None if this is node 1."""
        broker = self.prepare()
        if first is not None:
            broker = replace(
                broker,
                node=first.node.replace("-1@", f"-{number}@"),
                epmd_port=first.epmd_port,
                username=first.username,
                password=first.password,
            )
        else:
            broker = replace(broker, node=broker.node.replace("@", "-1@"))
        (self.folder / "broker.json").write_text(json.dumps(asdict(broker)))
        secret = self.folder / ".erlang.cookie"
        secret.write_text(cookie)
        secret.chmod(0o400)
        conf = self.folder / "rabbitmq.conf"
        lines = [line for line in conf.read_text().splitlines() if not line.startswith(("default_", "prometheus."))]
        lines += [f"default_user = {broker.username}", f"default_pass = {broker.password}"]
        if prometheus:
            lines += ["prometheus.tcp.ip = 127.0.0.1", f"prometheus.tcp.port = {broker.prometheus_port}"]
        else:
            (self.folder / "enabled_plugins").write_text("[rabbitmq_management,rabbitmq_stream].\n")
        if first is not None:
            lines += ["cluster_formation.peer_discovery_backend = classic_config"]
            lines += [f"cluster_formation.classic_config.nodes.1 = {first.node}"]
            lines += [f"cluster_formation.classic_config.nodes.2 = {broker.node}"]
        conf.write_text("\n".join(lines) + "\n")
        return broker

    def start(self, broker: LocalBroker, *, with_epmd: bool = True) -> None:
        """Start the node, and also epmd if `with_epmd` is set."""
        if with_epmd:
            super().start(broker)
        else:
            self._spawn_process("server", [str(self._get_server_path())], self._build_environment(broker))


class LocalCluster:
    """A cluster of local nodes. After `start`, `nodes` holds their connection details."""

    def __init__(self, folder: Path, version: str | None = None) -> None:
        self.folder = folder
        self._installation = install_rabbitmq(version)
        self.nodes: list[LocalBroker] = []
        self._running: list[_Node] = []
        # A node exits with the thread that started it.
        self._parent = ThreadPoolExecutor(1)

    def start(
        self, nodes: int = 3, *, prometheus: bool = True, config: str = "", plugins: Sequence[str] = ()
    ) -> TestBroker:
        """Start the nodes one at a time. Later nodes join the first. `config` and `plugins` require Prometheus."""
        cookie = secrets.token_hex(10).upper()
        for number in range(1, nodes + 1):
            node = _Node(self.folder / f"node-{number}", self._installation)
            first = self.nodes[0] if self.nodes else None
            broker = node.join(first, number, cookie, prometheus=prometheus)
            if config or plugins:
                node.extend_configuration(config, plugins)
            node.start(broker, with_epmd=first is None)
            self.nodes.append(broker)
            self._running.append(node)
            self._wait_for_nodes(number, node)
        one = self.nodes[0]
        return TestBroker(
            ".".join(one.version.split(".")[:2]),
            one.amqp,
            one.management,
            one.prometheus,
            one.username,
            one.password,
            nodes=[{"name": each.node, "amqp": each.amqp, "management": each.management} for each in self.nodes],
        )

    def send_signal(self, number: int, which: signal.Signals) -> None:
        self._running[number - 1].server.send_signal(which)

    def kill(self, number: int, grace_s: float = 0) -> None:
        """Kill node `number` (counted from 1), after giving it `grace_s` to shut down."""
        server = self._running[number - 1].server
        if grace_s:
            server.terminate()
            with suppress(subprocess.TimeoutExpired):
                server.wait(grace_s)
        server.kill()
        server.wait()

    def wipe(self, number: int) -> None:
        """Delete a killed node's data, and remove it from the cluster. It joins as a new node when it restarts."""
        shutil.rmtree(self._running[number - 1].folder / "data")
        # The command fails for a queue that has no other replica, but still removes the node.
        self.ctl("forget_cluster_node", self.nodes[number - 1].node, check=False)

    @contextmanager
    def isolate(self, number: int) -> Iterator[None]:
        """Cut a running node's links to the other nodes. Clients can still reach both sides."""
        others = ", ".join(f"'{one.node}'" for one in self.nodes if one is not self.nodes[number - 1])
        cut = "{erlang:set_cookie(N, isolated), erlang:disconnect_node(N)}"
        self.ctl("eval", f"[{cut} || N <- [{others}]].", number=number)
        yield
        self.ctl("eval", f"[erlang:set_cookie(N, erlang:get_cookie()) || N <- [{others}]].", number=number)

    def restart(self, *numbers: int) -> None:
        """Restart killed nodes, and wait until the whole cluster is running."""
        for number in numbers:
            node = self._running[number - 1]
            self._parent.submit(node.start, self.nodes[number - 1], with_epmd=False).result()
        self._wait_for_nodes(len(self.nodes), node)

    def restart_only_node(self, down_s: float, *, wipe: bool = False) -> None:
        """Restart a single node on the same ports. It then exits with the calling thread.

        With `wipe`, it loses its data and gets a new name, like a container without a volume.
        """
        (node,) = self._running
        node.stop(30)
        if wipe:
            shutil.rmtree(node.folder / "data")
            self.nodes[0] = replace(self.nodes[0], node=f"warren-{secrets.token_hex(4)}-1@localhost")
        time.sleep(down_s)
        node.start(self.nodes[0])
        self._wait_for_nodes(1, node)

    def ctl(self, *arguments: str, number: int = 1, check: bool = True) -> str:
        """Run rabbitmqctl on node `number` and return what it prints."""
        server = self._installation.server
        one = self.nodes[number - 1]
        environment = self._running[number - 1]._build_environment(one) | {
            "RABBITMQ_CTL_ERL_ARGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none"
        }
        environment.pop("ERL_AFLAGS")  # rabbitmqctl's own node must be able to look up the others
        done = subprocess.run(
            [str(server.with_name("rabbitmqctl")), "--node", one.node, "--quiet", *arguments],
            env=environment,
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=scale_timeout(300),
            check=False,
        )
        assert done.returncode == 0 or not check, done.stdout + done.stderr
        return done.stdout

    def stop(self) -> None:
        """Stop all nodes."""
        for node in reversed(self._running):
            node.stop(1.0)
        self._parent.shutdown()

    def _wait_for_nodes(self, nodes: int, newest: _Node) -> None:
        """Wait until the first node's management API lists `nodes` running nodes."""
        one = self.nodes[0]
        end = time.monotonic() + scale_timeout(300)
        while True:
            assert newest.is_running(), f"A node ended while it started:\n{newest.read_output_tail()}"
            try:
                told = requests.get(
                    f"{one.management}/api/nodes", auth=(one.username, one.password), timeout=scale_timeout(5)
                )
                if told.ok and sum(bool(node.get("running")) for node in told.json()) == nodes:
                    return
            except requests.RequestException:
                pass  # not listening yet
            assert time.monotonic() < end, f"Not ready in time:\n{newest.read_output_tail()}"
            time.sleep(0.2)


@contextmanager
def _stop_on_exit(cluster: LocalCluster) -> Iterator[LocalCluster]:
    try:
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def local_cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """A dedicated cluster for this test, not yet started."""
    if find_rabbitmq_server_executable() is None or os.name != "posix":
        pytest.fail("This test joins RabbitMQ nodes of its own: install Debian's rabbitmq-server.", pytrace=False)
    with _stop_on_exit(LocalCluster(tmp_path / "cluster")) as cluster:
        yield cluster
