"""`warren prepare`: brings an installation up to date. `warren up` also does this at startup."""

import sys
from typing import Any

from django.conf import settings
from django.db import connection

from dashboard.install.checks.registry import Stage
from dashboard.install.checks.startup import BEFORE_MIGRATING, enforce_checks, relax_check
from dashboard.install.preparation import collect_static_files_if_changed, prepare_installation
from dashboard.install.schema import list_unapplied_migrations
from dashboard.install.upgrade import require_keys_for_upgrade
from dashboard.management.service_command import ServiceCommand


class Command(ServiceCommand):
    def handle(self, *_args: Any, wait: float, files_only: bool, skip_migration: bool, **_options: Any) -> None:
        """Prepare the installation and report what was done. Exit with 1 on failure."""
        with self.exit_on_start_error():
            if files_only:
                collect_static_files_if_changed()
                return
            # Migrating needs no Redis, so a script may start Redis later.
            checks = BEFORE_MIGRATING if wait else relax_check(BEFORE_MIGRATING, "redis")
            enforce_checks(Stage.PREPARE, checks, wait_s=wait)
            if skip_migration and connection.introspection.table_names() and list_unapplied_migrations():
                require_keys_for_upgrade()
                self.stdout.write("The settings and keys are valid. The database still needs migrating.")
                return
            done = prepare_installation(settings.WARREN_BROKERS, self.report_progress, strict=True, wait_s=wait)
        self.stdout.write("\n".join(done.database) or "The database is up to date.")
        for line in [*done.brokers, *done.sign_in]:
            self.stdout.write(line)
        if done.invalid_config:
            # Fails a Helm upgrade before any pod is replaced.
            sys.exit(1)
