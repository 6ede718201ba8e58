"""`warren doctor`: checks an installation and suggests a fix for each problem."""

import sys
from typing import Any

from dashboard.install.checks.registry import Stage, run_checks
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    def handle(self, *_args: Any, **_options: Any) -> None:
        """Print each result as soon as its check finishes."""
        wrong = 0
        warnings = 0
        for _check, finding in run_checks(Stage.DOCTOR):
            mark = self.style.SUCCESS("ok   ")
            if finding.remedy and finding.is_warning:
                warnings += 1
                mark = self.style.WARNING("warn ")
            elif finding.remedy:
                wrong += 1
                mark = self.style.ERROR("wrong")
            elif finding.is_notice:
                mark = "note "
            self.stdout.write(f"{mark}  {finding.subject}: {finding.detail}")
            if finding.remedy:
                self.stdout.write(f"       → {finding.remedy}")
            self.stdout.flush()
        if wrong:
            self.stdout.write(f"\n{wrong} {'check' if wrong == 1 else 'checks'} failed.")
            sys.exit(1)
        self.stdout.write("\nAll checks passed.")
        if warnings:
            self.stdout.write(f"See the {'warning' if warnings == 1 else 'warnings'} above.")
