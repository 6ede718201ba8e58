"""`warren doctor`: look at everything that an installation needs, and say what is wrong and what to do."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

from django.db import DatabaseError

from dashboard.install import local_checks, service_checks
from dashboard.install.broker_check import brokers
from dashboard.install.finding import Finding
from dashboard.install.process_health import alive
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    """Ends with 0 only if all is well."""

    help = (
        "Check the settings, data folder, keys, database, Redis, clock, processes and brokers, and suggest a fix for "
        "each problem. The exit status is 0 only if all checks pass."
    )

    def handle(self, *_args: Any, **_options: Any) -> None:
        """Write a line as soon as something was looked at."""
        wrong = 0
        for finding in _look():
            wrong += bool(finding.remedy)
            mark = self.style.ERROR("wrong") if finding.remedy else self.style.SUCCESS("ok   ")
            self.stdout.write(f"{mark}  {finding.subject}: {finding.sentence}")
            if finding.remedy:
                self.stdout.write(f"       → {finding.remedy}")
            self.stdout.flush()
        if wrong:
            self.stdout.write(f"\n{wrong} {'check' if wrong == 1 else 'checks'} failed.")
            sys.exit(1)
        self.stdout.write("\nAll checks passed.")


def _look() -> Iterator[Finding]:
    yield from local_checks.settings_findings()
    yield local_checks.data_folder()
    database, redis = service_checks.database(), service_checks.redis()
    yield database
    yield redis
    if database.remedy:
        # All the rest stands in its tables.
        return
    try:
        yield local_checks.keys()
        yield service_checks.clock()
        if not redis.remedy:
            yield from alive()
        yield from brokers()
    except DatabaseError as error:
        yield Finding("Database", f"Stopped responding: {error}", "Check the database server's log.")
