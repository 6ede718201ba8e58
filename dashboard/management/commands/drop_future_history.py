"""`manage.py drop_future_history`: let polling go on after a clock that was ahead has been corrected."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandError, CommandParser

from brokers.collect import clock
from brokers.leases import now_ms
from brokers.registry.models import Broker
from dashboard.accounts.audit import act, by_command
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import on_prepared_tables


class Command(WarrenCommand):
    """Deletes only when asked twice: if the clock is wrong now, all history lies in its future."""

    help = "Delete history that was stored while the clock was ahead, so that polling can resume."

    def add_arguments(self, parser: CommandParser) -> None:
        """Add `--yes`."""
        parser.add_argument(
            "--yes", action="store_true", help="delete the history; without this flag, only list the affected brokers"
        )

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        """Name the brokers whose history ends in the future, and with `--yes` cut it."""
        at_ms = now_ms()
        brokers = list(Broker.objects.filter(poll_state__last_ok_ms__gt=at_ms).order_by("name"))
        what = f"history after {clock.utc(at_ms)}"
        if not brokers:
            self.stdout.write(f"No broker has {what}.")
        elif not options["yes"]:
            self.stdout.write(f"These brokers have {what}: {', '.join(broker.name for broker in brokers)}.")
            self.stdout.write(
                "Check that this is the current time. Then run the command again with --yes to delete that history."
            )
        else:
            for broker in brokers:
                with act(by_command(), "broker.drop_future_history", needs=None, broker=broker) as running:
                    if not clock.drop_future(broker.pk, at_ms):
                        raise CommandError(f"The history of {broker.name} is being compacted. Try again in a minute.")
                    running.sentence = f"Deleted the {what} of {broker.name}."
                self.stdout.write(running.sentence)
