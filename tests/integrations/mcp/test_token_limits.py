"""A token's limits, and its user's current permissions, hold for every call."""

import asyncio
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.test import Client
from django.utils import timezone
from mcp.server import MCPServer
from mcp.server.mcpserver.exceptions import ToolError

from dashboard.accounts import members, tokens
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import ApiToken, AuditEntry, Role
from dashboard.audit_log.queries import search as audit_queries
from tests.integrations.mcp.test_read_tools import Assistant
from tests.shell.api.conftest import Api
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db(transaction=True)


def test_limited_token_hides_activity_on_other_brokers() -> None:
    staging, production = make_broker("staging"), make_broker("production")
    admin = make_user("admin", Role.ADMINISTRATOR)
    for broker, action in ((staging, "queue.declare"), (production, "queue.delete"), (None, "user.add")):
        AuditEntry.objects.create(user=admin, who="admin", action=action, broker=broker, outcome="done")
    unlimited = tokens.create_token(admin, "everything")[0]
    tokens.create_token(admin, "deploy production", broker=production)
    for role in Role:
        limited = tokens.create_token(admin, "staging", role=role, broker=staging)[0]
        changes = Assistant(limited).ask("changes")
        assert "Changes: 1." in changes
        assert "queue.declare" in changes
        listed = Api(admin, limited, Client()).get("/tokens")["items"]
        assert {token["name"] for token in listed} == {"staging", "everything"}
    assert "Changes: 3." in Assistant(unlimited).ask("changes")
    assert Api(admin, unlimited, Client()).get("/tokens")["total"] == 5


def run_mcp(monkeypatch: pytest.MonkeyPatch, session: Callable[[Callable[..., str]], None]) -> None:
    """Run `warren mcp --user temp --may-act`, with `session` in place of the client on standard input."""

    def run(server: MCPServer[Any], _transport: str) -> None:
        session(lambda tool, **arguments: str(asyncio.run(server.call_tool(tool, arguments))))

    monkeypatch.setattr(MCPServer, "run", run)
    call_command("mcp", "--user", "temp", "--may-act")


def test_mcp_command_reads_permissions_for_every_call(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker("shop")
    user = make_user("temp", (Role.ADMINISTRATOR, broker, ""))
    queue = {"broker": "shop", "vhost": "/", "queue": "dead"}

    def session(call: Callable[..., str]) -> None:
        # An idle session outlives its token's expiry.
        ApiToken.objects.update(expires_at=timezone.now() - timedelta(hours=1))
        assert "Firing alerts: 0." in call("alerts")
        user.grants.update(role=Role.VIEWER)
        for tool in ("failed_messages", "purge_queue", "replay_messages"):
            with pytest.raises(ToolError, match="operator"):
                call(tool, **queue)
        user.grants.update(role=Role.ADMINISTRATOR)
        members.deactivate_user(user)
        for tool, arguments in (("failed_messages", queue), ("purge_queue", queue), ("attention", {}), ("changes", {})):
            with pytest.raises(ToolError, match="Access has ended"):
                call(tool, **arguments)
        members.activate_user(user)
        with pytest.raises(ToolError, match="Access has ended"):
            call("attention")

    run_mcp(monkeypatch, session)
    members.deactivate_user(user)
    with pytest.raises(CommandError, match="temp is deactivated"):
        run_mcp(monkeypatch, session)


def test_passwords_in_old_audit_log_entries_are_hidden() -> None:
    uri = "amqps://host/other?password=KEY"
    entry = AuditEntry(intent={"body": {"dest-uri": [uri]}}, detail=f"Connected to {uri}", outcome="done")
    details = str(audit_queries.get_visible_details(get_command_line_actor().rights, entry))
    assert details.count("amqps://host/other") == 2
    assert "KEY" not in details
