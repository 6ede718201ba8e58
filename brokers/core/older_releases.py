"""Detects processes of Warren 1.1, which can't read the encrypted archive.

Every web, worker and jobs process renews a `ProcessKeys` row. Commands are not detected.
"""

from __future__ import annotations

from typing import Final

from django.apps import apps

from brokers.core import clock

# Part of the row's key instead of a column, which an older process with the same ID would inherit after a rollback.
PROCESS_SUFFIX: Final = " (data format 2)"
# Twelve missed reports, because a busy database can delay several.
SILENCE_MS: Final = 2 * clock.MINUTE_MS


def describe_older_process() -> str:
    """Return why an older release may still be using this database, or an empty string if none is."""
    # The model belongs to a higher layer.
    processes = apps.get_model("keys.ProcessKeys").objects.filter(seen_ms__gt=clock.now_ms() - SILENCE_MS)
    if older := processes.exclude(process__endswith=PROCESS_SUFFIX).order_by("-seen_ms").first():
        return f"Warren 1.1 is still running ({older.process})."
    return ""
