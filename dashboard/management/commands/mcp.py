"""`warren mcp`: runs an MCP server over stdin and stdout, for an AI assistant on the same machine."""

from datetime import timedelta
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from brokers.core import clock
from dashboard.accounts import tokens
from dashboard.accounts.rights import load_rights
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import get_user_by_name, use_database

_TOKEN_LIFETIME = timedelta(days=1)


class Command(WarrenCommand):
    """Serves MCP requests with the permissions of one user."""

    @use_database()
    def handle(self, *_args: Any, **options: Any) -> None:
        """Serve until the assistant disconnects."""
        from dashboard.integrations.mcp.caller import CALLER, Caller  # noqa: PLC0415 - takes a second to import
        from dashboard.integrations.mcp.server import get_mcp_server  # noqa: PLC0415 - as above

        user = get_user_by_name(options["user"])
        if not user.is_active:
            raise CommandError(f"{user.username} is deactivated. Activate this user, or choose another one.")
        expires = clock.now() + _TOKEN_LIFETIME
        token, row = tokens.create_token(user, tokens.MCP_TOKEN_NAME, expires, assistants_act=options["may_act"])
        place = f"{settings.WARREN_HOST}:{settings.WARREN_PORT}"
        origin = settings.PUBLIC_URL or f"http://{place}"
        CALLER.set(
            Caller(load_rights(user), token, origin, place, may_act=options["may_act"], token_lifetime=_TOKEN_LIFETIME)
        )
        try:
            get_mcp_server().run("stdio")
        finally:
            row.delete()
