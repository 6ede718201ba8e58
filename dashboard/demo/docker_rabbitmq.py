"""Runs the demo's RabbitMQ in a Docker container.

`python -m dashboard.demo.docker_rabbitmq FOLDER` starts the official image and publishes its ports on localhost only.
When the command receives a stop signal, it removes the container.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
from dataclasses import asdict, replace
from pathlib import Path

from brokers import clock
from dashboard.demo.local_rabbitmq import LocalBroker, LocalRabbitMQError, is_broker_responding, reserve_free_ports

IMAGE = "rabbitmq:4-management"


def is_docker_available() -> bool:
    """Return whether a Docker engine responds within five seconds."""
    docker = shutil.which("docker")
    if docker is None:
        return False
    try:
        return subprocess.run([docker, "info"], capture_output=True, timeout=5, check=False).returncode == 0  # noqa: S603
    except subprocess.TimeoutExpired:
        return False


def load_or_create_broker_settings(folder: Path, username: str = "warren-demo") -> LocalBroker:
    """Return the ports and credentials for the demo's RabbitMQ container.

    They are generated on the first run and saved in `folder` for later runs.
    """
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    noted = folder / "broker.json"
    amqp, management, prometheus = reserve_free_ports(3)
    try:
        broker = replace(LocalBroker(**json.loads(noted.read_text())), version="docker")
    except (OSError, ValueError, TypeError):
        name = f"warren-demo-{secrets.token_hex(4)}"
        broker = LocalBroker(name, "docker", amqp, management, prometheus, 0, 0, username, secrets.token_hex(12))
    noted.touch(mode=0o600)
    noted.write_text(json.dumps(asdict(broker)))
    return broker


def _run_docker_command(*arguments: str) -> subprocess.CompletedProcess[bytes]:
    docker = shutil.which("docker") or "docker"
    return subprocess.run([docker, *arguments], capture_output=True, check=False)  # noqa: S603 - our own words


def _run_container(folder: Path) -> int:
    broker = load_or_create_broker_settings(folder)
    container = broker.node.replace("@", "-")
    ready = folder / "ready"
    ready.unlink(missing_ok=True)
    signals: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda received, _snapshot: signals.append(received))
    _run_docker_command("rm", "--force", container)
    ports = [(broker.amqp_port, 5672), (broker.management_port, 15672), (broker.prometheus_port, 15692)]
    started = _run_docker_command(
        *("run", "--detach", "--rm", "--name", container, "--hostname", "warren-demo"),
        *("--env", f"RABBITMQ_DEFAULT_USER={broker.username}", "--env", f"RABBITMQ_DEFAULT_PASS={broker.password}"),
        *(f"--publish=127.0.0.1:{outside}:{inside}" for outside, inside in ports),
        IMAGE,
    )
    try:
        if started.returncode != 0:
            raise LocalRabbitMQError(
                f"Docker could not start {IMAGE}: {started.stderr.decode(errors='replace').strip()}"
            )
        while not signals:
            clock.sleep(0.3)
            if not ready.exists() and is_broker_responding(broker):
                ready.write_text(str(os.getpid()))
                sys.stdout.write(f"RabbitMQ ({IMAGE}) is ready on {broker.management}\n")
                sys.stdout.flush()
            elif int(clock.monotonic()) % 5 == 0 and _run_docker_command("inspect", container).returncode != 0:
                raise LocalRabbitMQError(f"Container {container} exited.")
    except LocalRabbitMQError as error:
        sys.stderr.write(f"{error}\n")
        return 1
    finally:
        ready.unlink(missing_ok=True)
        _run_docker_command("rm", "--force", container)
    return 0


if __name__ == "__main__":
    sys.exit(_run_container(Path(sys.argv[1])))
