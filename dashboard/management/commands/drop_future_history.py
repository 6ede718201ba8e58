"""`warren drop_future_history`: deletes history that was recorded while the clock was ahead.

This lets polling resume after the clock has been corrected.
"""

from typing import Any

from django.core.management.base import CommandError

from brokers.core import clock
from brokers.polling import clock_reset
from brokers.registry.models import Broker
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import use_database


class Command(WarrenCommand):
    """Deletes history with timestamps in the future.

    The user must confirm with `--yes`, because valid history also appears to be in the future if this machine's clock
    is behind.
    """

    @use_database()
    def handle(self, *_args: Any, **options: Any) -> None:
        """List the brokers that have history in the future, and delete that history if `--yes` is given."""
        at_ms = clock.now_ms()
        brokers = list(Broker.objects.filter(poll_state__last_ok_ms__gt=at_ms).order_by("name"))
        what = f"history after {clock_reset.format_utc_datetime(at_ms)}"
        if not brokers:
            self.stdout.write(f"No broker has {what}.")
        elif not options["yes"]:
            self.stdout.write(f"These brokers have {what}: {', '.join(broker.name for broker in brokers)}.")
            self.stdout.write(
                "Check that this is the current time. Then run the command again with --yes to delete that history."
            )
        else:
            for broker in brokers:
                with act(get_command_line_actor(), "broker.drop_future_history", needs=None, broker=broker) as running:
                    if not clock_reset.delete_future_dated_history(broker.pk, at_ms):
                        raise CommandError(f"The history of {broker.name} is being compacted. Try again in a minute.")
                    running.detail = f"Deleted the {what} of {broker.name}."
                self.stdout.write(running.detail)
