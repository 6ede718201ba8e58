"""Detecting the processes of older releases. `test_archive_upgrade.py` does this with a real one."""

from __future__ import annotations

import pytest

from brokers.core import clock
from brokers.core.older_releases import PROCESS_SUFFIX, SILENCE_MS, describe_older_process
from dashboard.core.config.keys.models import ProcessKeys

pytestmark = pytest.mark.django_db


def test_older_process_counts_until_it_stops_reporting() -> None:
    ProcessKeys.objects.create(process=f"process 1 on web{PROCESS_SUFFIX}", fingerprints=[], seen_ms=clock.now_ms())
    assert describe_older_process() == ""
    ProcessKeys.objects.create(process="process 1 on web", fingerprints=[], seen_ms=clock.now_ms())
    assert describe_older_process() == "Warren 1.1 is still running (process 1 on web)."
    ProcessKeys.objects.update(seen_ms=clock.now_ms() - SILENCE_MS)
    assert describe_older_process() == ""
