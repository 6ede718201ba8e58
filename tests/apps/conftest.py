"""Installs and runs the applications."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers.registry.models import Broker
from tests.apps.builds import ROOT, prepare_program
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.rabbitmq.brokers import TestBroker


@pytest.fixture
def start_app(broker: TestBroker, vhost: str, tmp_path: Path) -> Iterator[Callable[..., None]]:
    processes: list[subprocess.Popen[bytes]] = []
    host = urlsplit(broker.amqp).netloc.rpartition("@")[2]
    url = f"amqp://{broker.username}:{broker.password}@{host}/{vhost}"
    environment = os.environ | {"APP_BROKER": url, "APP_DIRECTORY": str(tmp_path)}
    environment.pop("DJANGO_SETTINGS_MODULE", None)
    (tmp_path / "calls").touch()
    (tmp_path / "deliveries").touch()

    def start(program: str, *arguments: str) -> None:
        try:
            command = [*prepare_program(program), *arguments]
        except UnavailableError as error:
            skip_unavailable(str(error))
        processes.append(subprocess.Popen(command, env=environment, cwd=ROOT, start_new_session=True))

    yield start
    for process in processes:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def shop(broker: TestBroker, vhost: str) -> Iterator[Shop]:
    made = Shop(broker, vhost)
    # Each application declares this exchange in its own way.
    made.channel.exchange_delete("orders")
    yield made
    made.close()


@pytest.fixture
def watched_broker(broker: TestBroker, transactional_db: None) -> Broker:
    return register_test_broker(broker, "shop")
