"""Compacts history on a full disk, while space is freed a little at a time."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.install.durability.test_full_disk import small_disk  # noqa: F401 - a fixture
from tests.soak.size import SOAK_MARKS
from tests.support.waiting import scale_timeout

pytestmark = [*SOAK_MARKS, pytest.mark.faults]


def test_compaction_and_rollups_survive_a_full_disk(small_disk: Path) -> None:  # noqa: F811
    # A transaction that runs out of space must be rolled back completely.
    done = subprocess.run(
        [sys.executable, "-m", "tests.soak.durability.on_full_disk", str(small_disk)],
        cwd=Path(__file__).resolve().parents[2],
        env={name: value for name, value in os.environ.items() if not name.startswith("WARREN_")},
        capture_output=True,
        text=True,
        timeout=scale_timeout(280),
        check=False,
    )
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout.splitlines()[-1])
    assert found["wrong"] == []
    assert found["refused"]["keep"] > 0, found
    assert found["refused"]["append"] > 0, found
    assert found["spans"] > 0, found
    assert found["rolled up"] > 0, found
