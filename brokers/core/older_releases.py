"""Detects processes of Warren 1.1 or earlier, which can't read the encrypted archive.

Since 1.1, every web, worker and jobs process renews a `ProcessKeys` row. Earlier releases leave no trace while they are
idle, so they are assumed to be running for a day after the upgrade. Commands are not detected.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from django.apps import apps
from django.db.migrations.recorder import MigrationRecorder

from brokers.core import clock

# Part of the row's key instead of a column, which an older process with the same ID would inherit after a rollback.
PROCESS_SUFFIX: Final = " (data format 2)"
# Twelve missed reports, because a busy database can delay several.
SILENCE_MS: Final = 2 * clock.MINUTE_MS
_LONGEST_INSTALLATION: Final = timedelta(minutes=10)


def describe_older_process() -> str:
    """Return why an older release may still be using this database, or an empty string if none is."""
    # The model belongs to a higher layer.
    processes = apps.get_model("keys.ProcessKeys").objects.filter(seen_ms__gt=clock.now_ms() - SILENCE_MS)
    if older := processes.exclude(process__endswith=PROCESS_SUFFIX).order_by("-seen_ms").first():
        return f"Warren 1.1 is still running ({older.process})."
    if _was_just_upgraded_from_1_0():
        return "Warren 1.0 or earlier may still be running, because the upgrade was less than a day ago."
    return ""


def _was_just_upgraded_from_1_0() -> bool:
    initial = MigrationRecorder.Migration.objects.filter(app__in=["auth", "keys"], name="0001_initial")
    applied = dict(initial.values_list("app", "applied"))
    if "keys" not in applied or applied["keys"] - applied["auth"] < _LONGEST_INSTALLATION:
        return False
    return bool(abs(clock.now_ms() - applied["keys"].timestamp() * 1000) < clock.DAY_MS)
