"""`warren resend_audit`: queue audit log entries for forwarding again."""

from __future__ import annotations

from argparse import ArgumentParser
from datetime import UTC, datetime, time
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from brokers.units.times import parse_date
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import AuditEntry
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors


class Command(WarrenCommand):
    """Marks audit log entries as not yet forwarded, so that the worker process sends them again."""

    help = "Forward audit log entries again, after the receiver lost data or you changed WARREN_AUDIT_FORWARD."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--since", metavar="YYYY-MM-DD", help="the first day, in UTC (default: all entries)")

    @convert_db_errors_to_command_errors()
    def handle(self, *_args: Any, since: str | None, **_options: Any) -> None:
        if settings.WARREN_AUDIT_FORWARD is None:
            raise CommandError("Forwarding is disabled. Set WARREN_AUDIT_FORWARD first.")
        entries = AuditEntry.objects.all()
        if since:
            try:
                entries = entries.filter(at__gte=datetime.combine(parse_date(since), time.min, UTC))
            except ValueError:
                raise CommandError("--since must be a date, such as 2026-11-24.") from None
        with act(get_command_line_actor(), "audit.resend", needs=None, intent={"since": since}) as done:
            count = entries.exclude(pk=done.entry_id).update(forwarded_version=None)
            done.sentence = f"Queued {count:,} {'entry' if count == 1 else 'entries'} for forwarding."
        self.stdout.write(done.sentence)
