"""A short run of `benchmarks.kills`."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.kills.__main__ import run_version
from benchmarks.kills.report import Result, line
from dashboard.demo.local_rabbitmq import find_server, installed_version


@pytest.mark.slow
@pytest.mark.faults
@pytest.mark.timeout(1200)
def test_replays_lose_and_double_nothing_when_something_is_killed(tmp_path: Path) -> None:
    server = find_server()
    assert server is not None, "This test kills a RabbitMQ of its own: install Debian's rabbitmq-server."
    version = ".".join(installed_version(server).split(".")[:2])
    results: list[Result] = []
    # Seed 2 kills the broker, seed 9 the job worker. tests/letters/test_broker_killed.py covers more broker kills.
    run_version(version, iter([2, 9]), tmp_path / "run", tmp_path / "kept", results)
    assert all(result.right for result in results), "\n".join(map(line, results))
