"""Runs compaction and rollups on a full disk, freeing space gradually: `python -m … FOLDER`.

FOLDER is a small file system. Committed data is verified between attempts and at the end. Prints one line of JSON with
the number of attempts that ran out of space, any errors, and the final row counts.
"""

import json
import os
import sys
from pathlib import Path

import django

_POLLS = 560
_STEP = 100 * 1024


def main() -> None:
    place = Path(sys.argv[1])
    os.environ |= {
        "DJANGO_SETTINGS_MODULE": "dashboard.settings",
        "WARREN_DATA_DIR": str(place / "var"),
        "WARREN_LOG_LEVEL": "CRITICAL",
    }
    (place / "var").mkdir()
    django.setup()
    print(json.dumps(_run_on_full_disk(place)))


def _run_on_full_disk(place: Path) -> dict[str, object]:
    from django.core.management import call_command
    from django.db import OperationalError, connection

    from brokers.core.disk_full import is_disk_full
    from brokers.jobs.periodic.runner import run_task
    from brokers.metrics.series import upkeep
    from brokers.metrics.series.models import Snapshot, Span
    from brokers.metrics.series.store import save_snapshot
    from brokers.registry.models import Broker
    from dashboard.schedule import HISTORY
    from tests.soak.durability import figures
    from tests.soak.durability.judge import verify_storage
    from tests.soak.durability.ledger import Ledger

    call_command("migrate", verbosity=0, interactive=False)
    broker_id = Broker.objects.create(name="simulated", management_url="http://127.0.0.1:9", paused=True).id
    for poll in range(_POLLS):
        save_snapshot(broker_id, figures.build_snapshot(poll), figures.POLL_MS)
    ledger = Ledger(intended=set(range(_POLLS + 1000)), committed=set(range(_POLLS)))
    # Truncate the WAL, so that every write needs new disk space.
    with connection.cursor() as cursor:
        cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    fill_disk(place)
    refused: dict[str, int] = {"append": 0, "keep": 0}
    wrong: list[str] = []
    poll, tries = _POLLS, 0
    while Snapshot.objects.count() > _POLLS // 4 and tries < 60:
        tries += 1
        try:
            # Real polling stops much earlier (brokers.polling.disk), so it must not use the space that compaction
            # needs.
            if not refused["append"]:
                save_snapshot(broker_id, figures.build_snapshot(poll), figures.POLL_MS)
                ledger.committed.add(poll)
                poll += 1
        except OperationalError as error:
            refused["append"] += is_disk_full(error)
        try:
            # Skip the claim of `upkeep.keep`, which can last for minutes if there is no space to release it.
            for step in upkeep.iter_maintenance_steps(broker_id):
                step()
        except OperationalError as error:
            refused["keep"] += is_disk_full(error)
        run_task(HISTORY, broker_id)  # as the worker calls it; must not raise
        if tries % 5 == 1:
            wrong += verify_storage(ledger, broker_id, None)[0]
        free_disk_space(place, _STEP)
    (place / "filler").unlink()
    for step in upkeep.iter_maintenance_steps(broker_id):
        step()
    faults, counted = verify_storage(ledger, broker_id, None)
    return {
        "refused": refused,
        "tries": tries,
        "wrong": wrong + faults,
        "spans": Span.objects.count(),
        "snapshots": Snapshot.objects.count(),
        **counted,
    }


def fill_disk(place: Path) -> None:
    """Fill the file system to the last byte."""
    with (place / "filler").open("ab", buffering=0) as file:
        for size in (2**20, 4096):
            try:
                while file.write(bytes(size)) == size:
                    pass
            except OSError:
                continue


def free_disk_space(place: Path, size: int) -> None:
    """Shrink the filler file by `size` bytes."""
    with (place / "filler").open("rb+") as file:
        file.truncate(max(0, (place / "filler").stat().st_size - size))


if __name__ == "__main__":
    main()
