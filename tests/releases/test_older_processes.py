"""Detecting the processes of older releases. `test_archive_upgrade.py` does this with a real one."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db.migrations.recorder import MigrationRecorder
from django.utils import timezone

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


@pytest.mark.parametrize(("installed_h", "upgraded_h", "may_run"), [(900, 1, True), (900, 25, False), (1, 1, False)])
def test_1_0_may_run_for_a_day_after_the_upgrade(installed_h: int, upgraded_h: int, may_run: bool) -> None:
    for app, hours in (("auth", installed_h), ("keys", upgraded_h)):
        MigrationRecorder.Migration.objects.filter(app=app).update(applied=timezone.now() - timedelta(hours=hours))
    assert ("Warren 1.0" in describe_older_process()) is may_run
