"""Chooses where the demo's RabbitMQ runs: in Compose, in a Docker container, or as a local server."""

import sys
from collections.abc import Callable
from pathlib import Path

from dashboard.demo import docker_rabbitmq
from dashboard.demo.local_rabbitmq import LocalBroker, LocalRabbitMQ, save_broker


def prepare_broker(folder: Path, host: str, report: Callable[[str], object]) -> tuple[LocalBroker, list[str]]:
    """Save the broker's ports and credentials in `folder`. Return the broker and the command that runs it.

    With a `host`, Compose runs the broker, and the command is empty. Raises LocalRabbitMQError.
    """
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    if host:
        broker = LocalBroker("rabbit", "compose", 5672, 15672, 15692, 0, 0, "warren-demo", "demo", host=host)
        save_broker(folder, broker)
        return broker, []
    if docker_rabbitmq.is_docker_available():
        try:
            broker = docker_rabbitmq.prepare_container(folder, report)
        except docker_rabbitmq.DockerError as error:
            report(f"{error}\nTrying a local rabbitmq-server instead.")
        else:
            return broker, [sys.executable, "-m", "dashboard.demo.docker_rabbitmq", str(folder)]
    command = [sys.executable, "-m", "dashboard.demo.local_rabbitmq", str(folder), "--demo"]
    return LocalRabbitMQ(folder).prepare(), command
