"""`warren mcp`: the MCP server for an assistant on the same machine, over standard input and output."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError, CommandParser
from django.utils import timezone

from dashboard.accounts import tokens
from dashboard.accounts.rights import rights_of
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import on_prepared_tables, person

_TOKEN_LIFETIME = timedelta(days=1)


class Command(WarrenCommand):
    """Answers as one person: it sees what they see."""

    help = "Run an MCP server for an AI assistant on standard input and output."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--user", required=True, help="the user whose permissions the assistant gets")
        parser.add_argument(
            "--may-act",
            action="store_true",
            help="also allow replaying and purging messages, each after a dry run",
        )

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        """Serve until the assistant hangs up."""
        from dashboard.assistants.caller import CALLER, Caller  # noqa: PLC0415 - takes a second to import
        from dashboard.assistants.server import server  # noqa: PLC0415 - as above

        user = person(options["user"])
        if not user.is_active:
            raise CommandError(f"{user.username} is deactivated. Activate this user, or choose another one.")
        expires = timezone.now() + _TOKEN_LIFETIME
        token, row = tokens.create(user, "warren mcp", expires, assistants_act=options["may_act"])
        place = f"{settings.WARREN_HOST}:{settings.WARREN_PORT}"
        origin = settings.PUBLIC_URL or f"http://{place}"
        CALLER.set(
            Caller(rights_of(user), token, origin, place, may_act=options["may_act"], token_lifetime=_TOKEN_LIFETIME)
        )
        try:
            server().run("stdio")
        finally:
            row.delete()
