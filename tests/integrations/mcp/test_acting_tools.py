"""MCP tools that make changes: token permission, the preview call, and its confirmation code."""

import re

import pytest

from dashboard.accounts.audit import ActionSource
from dashboard.accounts.models import AuditEntry, Permission, Role
from dashboard.accounts.rights import Rights, Scope
from dashboard.integrations.mcp.caller import CALLER, Caller, ToolCallError
from dashboard.integrations.mcp.write_tools import purge_queue, replay_messages
from tests.support.messages.dead_letters import Shop, register_test_broker

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.timeout(200)]


def set_caller(role, *permissions, may_act=True):
    rights = Rights(username="ada", scopes=frozenset({Scope(role, extra_permissions=frozenset(permissions))}))
    CALLER.set(Caller(rights, "", "http://warren", "warren", may_act=may_act))


def extract_confirmation_code(said):
    return re.search(r"confirm=([\w-]+)", said)[1]


def test_purge_tool_requires_a_current_confirmation_code(any_broker, vhost):
    row = register_test_broker(any_broker, "shop-of-purges")
    with any_broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("old", durable=True)
        publish = lambda: channel.basic_publish("", "old", b"x")  # noqa: E731
        ready = lambda: channel.queue_declare("old", passive=True).method.message_count  # noqa: E731
        publish()
        where = (row.name, vhost, "old")
        for asked, detail in (
            ((Role.ADMINISTRATOR,), "is read-only"),
            ((Role.OPERATOR, Permission.PEEK), "Purge messages|Purging messages"),
        ):
            set_caller(*asked, may_act=detail != "is read-only")
            with pytest.raises(ToolCallError, match=detail):
                purge_queue(*where)
        set_caller(Role.OPERATOR, Permission.PURGE)
        said = purge_queue(*where)
        assert "Up to 1 message will be deleted on shop-of-purges." in said
        with pytest.raises(ToolCallError, match="expired or was already used"):
            purge_queue(*where, confirm="1-000000000000")
        publish()
        with pytest.raises(ToolCallError, match="would now lose 2 messages, but only 1 was confirmed"):
            purge_queue(*where, confirm=extract_confirmation_code(said))
        assert ready() == 2
        used = extract_confirmation_code(purge_queue(*where))
        purge_queue(*where, confirm=used)
        assert ready() == 0
        publish()
        with pytest.raises(ToolCallError, match="already used"):
            purge_queue(*where, confirm=used)
        assert ready() == 1
    entry = AuditEntry.objects.get(action="queue.purge", outcome="done")
    assert (entry.who, entry.via, entry.subject) == ("ada", ActionSource.API, "old")


def test_replay_starts_with_a_dry_run(any_broker, vhost):
    row = register_test_broker(any_broker, "shop-of-replays")
    shop = Shop(any_broker, vhost)
    shop.dead_letter([b"a", b"b", b"c"])
    set_caller(Role.ADMINISTRATOR)
    where = (row.name, vhost, "dead")
    said = replay_messages(*where)
    assert "3 would go to work" in said
    assert "Replay" in replay_messages(*where, confirm=extract_confirmation_code(said))
    assert AuditEntry.objects.filter(action="letters.replay").count() == 1


def test_dry_run_has_the_warnings(any_broker, vhost):
    row = register_test_broker(any_broker, "shop-of-warnings")
    shop = Shop(any_broker, vhost)
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")
    shop.dead_letter([b"a"])
    set_caller(Role.ADMINISTRATOR)
    assert "can’t check whether the consumer of work" in replay_messages(row.name, vhost, "dead")
    assert "can’t check" not in replay_messages(row.name, vhost, "dead", doesnt_retry=["work"])
