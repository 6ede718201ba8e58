"""Starts a RabbitMQ node on free loopback ports, under a parent process that stops it when the tests end."""

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from dashboard.demo.local_rabbitmq import LocalBroker, LocalRabbitMQ
from tests.support.rabbitmq.versions import install_rabbitmq
from tests.support.waiting import scale_timeout, wait_until

_ROOT = Path(__file__).resolve().parents[3]


def start_node(
    folder: Path,
    version: str | None,
    *,
    owner_pid: int,
    config: str = "",
    plugins: Sequence[str] = (),
    without_plugins: Sequence[str] = (),
    seconds: float = 300,
) -> subprocess.Popen[bytes]:
    """Return the node's parent process once the node responds. The node exits with the process `owner_pid`.

    `config` is appended to rabbitmq.conf, and `plugins` are enabled in addition to the management, Prometheus and
    stream plugins, which `without_plugins` can disable. Reusing a folder restarts the node with its data and ports.
    """
    installation = install_rabbitmq(version)
    folder.mkdir(parents=True, exist_ok=True)
    log, ready = folder.with_name(f"{folder.name}.log"), folder / "ready"
    ready.unlink(missing_ok=True)
    options = [f"--watch={owner_pid}", f"--server={installation.server}", f"--config={config}", "--plugins", *plugins]
    options += ["--without-plugins", *without_plugins]
    with log.open("ab") as output:
        parent = subprocess.Popen(
            [sys.executable, "-m", "dashboard.demo.local_rabbitmq", str(folder), *options],
            env=os.environ | {"PATH": installation.search_path},
            cwd=_ROOT,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        wait_until(lambda: ready.exists() or parent.poll() is not None, seconds, "RabbitMQ starts", log.read_text)
        assert ready.exists(), f"RabbitMQ did not start:\n{log.read_text()}"
    except BaseException:
        parent.terminate()
        raise
    return parent


def read_node(folder: Path) -> LocalBroker:
    """Return the ports and credentials of the node in a folder."""
    return LocalBroker(**json.loads((folder / "broker.json").read_text()))


def evaluate_on_node(folder: Path, version: str, program: str) -> str:
    """Run Erlang code on the node in a folder, and return the printed result."""
    return run_rabbitmqctl(folder, version, "eval", program)


def run_rabbitmqctl(folder: Path, version: str, *arguments: str) -> str:
    installation = install_rabbitmq(version)
    node = read_node(folder)
    environment = LocalRabbitMQ(folder, server=installation.server)._build_environment(node)
    environment |= {"PATH": installation.search_path, "RABBITMQ_CTL_ERL_ARGS": ""}
    command = [installation.server.with_name("rabbitmqctl"), "--node", node.node, "--quiet", *arguments]
    return subprocess.check_output(
        command, stdin=subprocess.DEVNULL, env=environment, cwd=folder, timeout=scale_timeout(300), text=True
    )
