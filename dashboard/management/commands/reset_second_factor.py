"""`warren reset_second_factor USERNAME`: removes the second factor of a locked-out user."""

from typing import Any

from django.core.management.base import CommandError

from dashboard.accounts.actions.sign_in_security import reset_second_factor
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.accounts.models import User
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import use_database


class Command(WarrenCommand):
    @use_database()
    def handle(self, *_args: Any, username: str, **_options: Any) -> None:
        user = User.objects.filter(username=username).first()
        if user is None:
            raise CommandError(f"There is no user named {username!r}.")
        try:
            self.stdout.write(reset_second_factor(get_command_line_actor(), user))
        except ActionRefusedError as error:
            raise CommandError(str(error)) from error
