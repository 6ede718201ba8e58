"""`warren doctor`: checks an installation and suggests a fix for each problem."""

from __future__ import annotations

import sys
from typing import Any

from dashboard.install.checks.registry import Stage, run_checks
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    help = (
        "Check the settings, data folder, keys, database, Redis, clock, proxy, processes, system problems and brokers, "
        "and suggest a fix for each problem. The exit status is 0 only if all checks pass."
    )

    def handle(self, *_args: Any, **_options: Any) -> None:
        """Print each result as soon as its check finishes."""
        wrong = 0
        for _check, finding in run_checks(Stage.DOCTOR):
            wrong += bool(finding.remedy)
            mark = self.style.ERROR("wrong") if finding.remedy else self.style.SUCCESS("ok   ")
            self.stdout.write(f"{mark}  {finding.subject}: {finding.detail}")
            if finding.remedy:
                self.stdout.write(f"       → {finding.remedy}")
            self.stdout.flush()
        if wrong:
            self.stdout.write(f"\n{wrong} {'check' if wrong == 1 else 'checks'} failed.")
            sys.exit(1)
        self.stdout.write("\nAll checks passed.")
