"""Tests that killing a worker or PostgreSQL neither loses nor duplicates committed samples."""

import json
import os
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path

import pytest

from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = [*SOAK_MARKS, pytest.mark.faults]

_ROOT = Path(__file__).resolve().parents[2]
TIMES = choose_size(14, full=200)


@pytest.mark.parametrize("database", ["sqlite", "postgresql"])
def test_committed_samples_survive_a_killed_process(
    request: pytest.FixtureRequest, any_broker: TestBroker, tmp_path: Path, database: str
) -> None:
    if database == "postgresql":
        request.getfixturevalue("postgres")  # skips where there is none
    seed = int.from_bytes(os.urandom(2))
    print(f"Seed {seed}")
    arguments = {
        "folder": str(tmp_path),
        "database": database,
        "broker": asdict(any_broker),
        "times": TIMES,
        "seed": seed,
    }
    command = [sys.executable, "-m", "tests.soak.durability"]
    output = subprocess.check_output(command, cwd=_ROOT, input=json.dumps(arguments), text=True)
    print(output)
    report = json.loads(output.splitlines()[-1])
    assert (report["times"], report["wrong"]) == (TIMES, [])
    assert report["counted"]["simulated"] > 0
    assert report["counted"]["polled"] > 0
