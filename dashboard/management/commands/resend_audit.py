"""`warren resend_audit`: queue audit log entries for forwarding again."""

from datetime import UTC, datetime, time
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from brokers.core.units.times import parse_date, parse_time
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import AuditEntry
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import use_database


class Command(WarrenCommand):
    """Marks audit log entries as not yet forwarded, so that the worker process sends them again."""

    @use_database()
    def handle(self, *_args: Any, since: str | None, **_options: Any) -> None:
        if settings.WARREN_AUDIT_FORWARD is None:
            raise CommandError("Forwarding is disabled. Set WARREN_AUDIT_FORWARD first.")
        entries = AuditEntry.objects.all()
        if since:
            try:
                entries = entries.filter(at__gte=_parse_start(since))
            except ValueError as error:
                raise CommandError(f"--since must be a date or time. {error}") from None
        with act(get_command_line_actor(), "audit.resend", needs=None, intent={"since": since}) as done:
            count = entries.exclude(pk=done.entry_id).update(forwarded_version=None)
            done.detail = f"Queued {count:,} {'entry' if count == 1 else 'entries'} for forwarding."
        self.stdout.write(done.detail)


def _parse_start(text: str) -> datetime:
    try:
        # Try a date first, so that 20261124 isn't read as Unix seconds.
        return datetime.combine(parse_date(text), time.min, UTC)
    except ValueError:
        return parse_time(text, UTC)
