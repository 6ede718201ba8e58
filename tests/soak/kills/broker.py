"""Brokers that can be killed and restarted: Debian's package, or any broker started by a command."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
from pathlib import Path
from typing import Protocol

from tests.support.brokers import TestBroker
from tests.support.own_broker import OwnBroker

COMMANDS = "WARREN_KILLS_BROKERS"
# Generous, because startup is slow on an overloaded machine.
STARTS_WITHIN_S = 600


class Node(Protocol):
    """A broker that keeps its data and its ports when it is killed and started again."""

    def start(self) -> TestBroker:
        """Start the broker, and return it once it responds."""

    def kill(self) -> None:
        """Send SIGKILL to the broker's VM."""

    def stop(self) -> None:
        """Shut down gracefully."""


class CommandBroker:
    """A broker run by start and stop commands. `start` prints a WARREN_TEST_BROKERS entry last."""

    def __init__(self, start: str, stop: str) -> None:
        self._start, self._stop, self._pid = start, stop, 0

    def start(self) -> TestBroker:
        """Run the start command, and parse the URLs that it prints."""
        told = json.loads(_run_command(self._start).splitlines()[-1])
        self._pid = told["nodes"][0]["pid"]
        names = ("version", "amqp", "management", "prometheus", "username", "password")
        return TestBroker(**{name: told[name] for name in names})

    def kill(self) -> None:
        os.kill(self._pid, signal.SIGKILL)

    def stop(self) -> None:
        _run_command(self._stop)


def create_node(version: str, folder: Path) -> Node:
    """Return an unstarted broker that uses the version's commands, or the installed rabbitmq-server."""
    commands = json.loads(os.environ.get(COMMANDS) or "{}").get(version)
    return CommandBroker(**commands) if commands else OwnBroker(folder / "rabbitmq", STARTS_WITHIN_S)


def _run_command(command: str) -> str:
    done = subprocess.run(shlex.split(command), capture_output=True, text=True, timeout=STARTS_WITHIN_S, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout
