"""The container engine, and the Compose demo. WARREN_TEST_DOCKER and WARREN_TEST_COMPOSE replace Docker's commands."""

import os
import re
import shlex
import shutil
import subprocess
import time
from dataclasses import dataclass

import pytest

from dashboard.core.config.data_folder import BASE_DIR
from tests.support.installs.downloads import UNAVAILABLE
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import free_port

IMAGE = "localhost/warren-tour"
COMPOSE = shlex.split(os.environ.get("WARREN_TEST_COMPOSE", "docker compose"))


def run(*command: str, **variables: str) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")} | variables
    result = subprocess.run(command, cwd=BASE_DIR, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return re.sub(r"\x1b\[[\d;]*m", "", result.stdout)


@dataclass
class ComposeDemo:
    port: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def compose(self, *arguments: str) -> str:
        options = ("-p", f"warren-tour-{self.port}", "-f", "docker/compose.yaml")
        return run(*COMPOSE, *options, *arguments, WARREN_IMAGE=IMAGE, WARREN_PORT=str(self.port))

    def read_log(self) -> str:
        return self.compose("logs", "warren")

    def wait_for_log(self, pattern: str) -> re.Match[str]:
        deadline = time.monotonic() + scale_timeout(480)
        while not (found := re.search(pattern, log := self.read_log())):
            assert time.monotonic() < deadline, log
            time.sleep(5)
        return found


@pytest.fixture(scope="session")
def docker() -> list[str]:
    program, *arguments = shlex.split(os.environ.get("WARREN_TEST_DOCKER", "docker"))
    if not (path := shutil.which(program)):
        pytest.skip(f"{UNAVAILABLE}Docker. To use Podman, set WARREN_TEST_DOCKER and WARREN_TEST_COMPOSE.")
    return [path, *arguments]


@pytest.fixture(scope="module")
def demo(docker):
    run(*docker, "build", "-t", IMAGE, "-f", "docker/Dockerfile", ".")
    started = ComposeDemo(free_port())
    try:
        started.compose("up", "--detach")
        yield started
    finally:
        started.compose("down", "--volumes")
