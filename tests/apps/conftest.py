"""Installs and runs the applications."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers.registry.models import Broker
from tests.support.brokers import TestBroker
from tests.support.messages import Shop, register_test_broker
from tests.support.npm import install_npm_packages

ROOT = Path(__file__).parents[2]
_SYMFONY = "messenger amqp-messenger dependency-injection error-handler event-dispatcher property-access serializer"


def install_libraries(program: str) -> None:
    if program == "node":
        install_npm_packages(ROOT / "tests/apps/rascal")
    if program == "php":
        packages = ["php-cli", "php-amqp", *(f"php-symfony-{name}" for name in _SYMFONY.split())]
        subprocess.run(["bash", ".ci/install-packages", *packages], cwd=ROOT, check=True)


@pytest.fixture
def start_app(broker: TestBroker, vhost: str, tmp_path: Path) -> Iterator[Callable[..., None]]:
    processes: list[subprocess.Popen[bytes]] = []
    host = urlsplit(broker.amqp).netloc.rpartition("@")[2]
    url = f"amqp://{broker.username}:{broker.password}@{host}/{vhost}"
    environment = os.environ | {"APP_BROKER": url, "APP_DIRECTORY": str(tmp_path)}
    environment.pop("DJANGO_SETTINGS_MODULE", None)
    (tmp_path / "calls").touch()

    def start(*command: str) -> None:
        install_libraries(command[0])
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
