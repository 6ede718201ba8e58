"""A short run of `tests.soak.kills`."""

from __future__ import annotations

from pathlib import Path

import pytest

from dashboard.demo.local_rabbitmq import detect_server_version, find_rabbitmq_server_executable
from tests.soak.kills.__main__ import run_version
from tests.soak.kills.report import Result, format_round


@pytest.mark.slow
@pytest.mark.faults
@pytest.mark.timeout(1200)
def test_killed_replays_lose_no_messages(tmp_path: Path) -> None:
    server = find_rabbitmq_server_executable()
    assert server is not None, "This test kills a RabbitMQ of its own: install Debian's rabbitmq-server."
    version = ".".join(detect_server_version(server).split(".")[:2])
    results: list[Result] = []
    # Seed 2 kills the broker, seed 9 the job worker. tests/messages/test_broker_killed.py covers more broker kills.
    run_version(version, iter([2, 9]), tmp_path / "run", tmp_path / "kept", results)
    assert all(result.right for result in results), "\n".join(map(format_round, results))
