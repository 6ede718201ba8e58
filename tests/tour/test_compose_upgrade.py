"""The production Compose file is upgraded from the baseline in mid-replay, with the command in docker/README.md."""

import json
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import requests
from cryptography.fernet import Fernet

from tests.releases.catalog import BASELINE, ROOT
from tests.releases.scenarios.program import Program, create_vhost
from tests.releases.source import extract_source
from tests.releases.test_running_upgrade import COUNT, assert_replay_finishes, count_ready, start_slow_replay
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import free_port
from tests.tour.conftest import COMPOSE, IMAGE, run

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]

OLD_IMAGE = f"{IMAGE}:{BASELINE}"
USER = {"username": "shop", "password": "shop"}
START_S = 480


@dataclass(frozen=True)
class Production:
    """Without the proxy, which needs a domain, and with a broker."""

    override: Path
    port: int
    key: str
    root: Path
    image: str

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def compose(self, *arguments: str) -> str:
        files = ("-f", str(self.root / "docker/compose.production.yaml"), "-f", str(self.override))
        settings = {"WARREN_DOMAIN": "127.0.0.1", "WARREN_SECRET_KEYS": self.key, "POSTGRES_PASSWORD": "test"}
        return run(*COMPOSE, "-p", f"warren-{self.port}", *files, *arguments, WARREN_IMAGE=self.image, **settings)

    def wait_until_ready(self) -> None:
        wait_until(lambda: responds(f"{self.url}/readyz"), START_S, "Warren", lambda: self.compose("logs", "prepare"))


def responds(url: str) -> bool:
    with suppress(requests.ConnectionError):
        return requests.get(url).ok
    return False


@pytest.fixture
def old(docker, tmp_path):
    source = extract_source(BASELINE)
    for image, root in ((OLD_IMAGE, source), (IMAGE, ROOT)):
        run(*docker, "build", "-t", image, "-f", str(root / "docker/Dockerfile"), str(root))
    production = Production(tmp_path / "override.yaml", free_port(), Fernet.generate_key().decode(), source, OLD_IMAGE)
    amqp, management = free_port(), free_port()
    services = {
        "proxy": {"profiles": ["unused"]},
        "web": {"ports": [f"127.0.0.1:{production.port}:8000"], "environment": {"WARREN_HTTPS": "0"}},
        "rabbitmq": {
            "image": "docker.io/library/rabbitmq:4-management",
            "hostname": "rabbitmq",
            "environment": {"RABBITMQ_DEFAULT_USER": "shop", "RABBITMQ_DEFAULT_PASS": "shop"},
            "ports": [f"127.0.0.1:{amqp}:5672", f"127.0.0.1:{management}:15672"],
        },
    }
    production.override.write_text(json.dumps({"services": services}))
    broker = TestBroker("4", f"amqp://shop:shop@127.0.0.1:{amqp}/%2F", f"http://127.0.0.1:{management}", "", **USER)
    try:
        production.compose("up", "--detach")
        production.wait_until_ready()
        wait_until(lambda: responds(f"{broker.management_url}/api/vhosts"), START_S, "RabbitMQ")
        token = production.compose("exec", "-T", "web", "warren", "token", "create", "--user", "admin").split()[-1]
        with create_vhost(broker) as vhost:
            program = Program(production, broker, token, vhost)
            program.require("POST", "/brokers", {"name": "shop", "management_url": "http://rabbitmq:15672", **USER})
            yield program
    finally:
        production.compose("down", "--volumes")


def test_compose_resumes_a_replay_of_a_collected_queue(old: Program) -> None:
    today = replace(old.server, root=ROOT, image=IMAGE)
    job_id = start_slow_replay(old)
    began = time.monotonic()
    today.compose("up", "--detach")
    today.wait_until_ready()
    print(f"Downtime with Compose: {time.monotonic() - began:.0f} s")  # noqa: T201 - for the stage's log
    assert "Migrating the database" in today.compose("logs", "prepare")
    assert 0 < count_ready(old, "orders") < COUNT
    assert_replay_finishes(old, job_id)
