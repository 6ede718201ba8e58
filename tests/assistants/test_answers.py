"""What each reading tool answers, asked through the MCP server in the test's own process."""

from __future__ import annotations

import json
from dataclasses import dataclass
from io import StringIO
from typing import Any

import httpx2
import pytest
from asgiref.sync import async_to_sync
from django.core.management import call_command

from brokers.alerts.evaluate import evaluate
from brokers.measures.registry import measures_of
from brokers.messages import inbox
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts import tokens
from dashboard.accounts.audit import by_command
from dashboard.accounts.models import AuditEntry, Role, User
from dashboard.acting import operations
from dashboard.assistants import server
from dashboard.assistants.tools import _CODES, _describe_metric
from tests.alerts.histories import make_rule
from tests.collect.conftest import Tick, read, register, tick
from tests.support.brokers import TestBroker
from tests.support.builders import append_snapshot, make_broker, make_user, seen_queue
from tests.support.letters import Shop, replay, watched
from tests.support.played_cluster import played

__all__ = ["read", "tick"]

pytestmark = pytest.mark.django_db(transaction=True)
ORIGIN = "http://localhost"


@async_to_sync
async def post(token: str, method: str, **params: Any) -> httpx2.Response:
    """Hand one request to the server, without a socket."""
    headers = {"Authorization": f"Bearer {token}", "Accept": "application/json, text/event-stream"}
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(server.answer), base_url=ORIGIN) as client:
        return await client.post(
            "/mcp", json={"jsonrpc": "2.0", "id": 1, "method": method, "params": params}, headers=headers
        )


@dataclass
class Assistant:
    """Calls tools with a person's token."""

    token: str

    def ask(self, tool: str, **arguments: Any) -> str:
        """Return a tool's answer."""
        return self._call(tool, arguments, fails=False)

    def refusal(self, tool: str, **arguments: Any) -> str:
        """Return why a tool has no answer."""
        return self._call(tool, arguments, fails=True)

    def _call(self, tool: str, arguments: dict[str, Any], *, fails: bool) -> str:
        result = post(self.token, "tools/call", name=tool, arguments=arguments).json()["result"]
        text = "".join(part["text"] for part in result["content"])
        assert result["isError"] is fails, text
        return text


def assistant_of(person: User) -> Assistant:
    return Assistant(tokens.create(person, "assistant")[0])


@pytest.fixture
def assistant() -> Assistant:
    return assistant_of(make_user("ada", Role.ADMINISTRATOR))


def with_waiting_queues(broker: Broker, *vhosts: str) -> Broker:
    """Store a poll in which nobody consumes the queue `work` of each vhost. It stays fresh for the whole test."""
    queues = [seen_queue(vhost, "work", ready=12, unacked=0, consumers=0) for vhost in vhosts]
    append_snapshot(broker, {Kind.QUEUE: queues}, whole={"queues": len(queues)}, cadence_ms=600_000)
    return broker


def test_hints_match_what_tools_do_and_a_wrong_token_gets_none(assistant: Assistant) -> None:
    listed = post(assistant.token, "tools/list").json()["result"]["tools"]
    changing = {tool["name"] for tool in listed if not tool["annotations"].get("readOnlyHint")}
    assert changing == {"purge_queue", "replay_messages", "failed_messages"}
    destructive = {tool["name"] for tool in listed if tool["annotations"].get("destructiveHint")}
    assert destructive == {"purge_queue", "replay_messages"}
    refused = post("wrn_wrong", "tools/list")
    assert (refused.status_code, refused.json()["error"]) == (401, "invalid_token")


def test_problems_names_and_alerts_are_those_of_the_vhosts_that_the_person_sees() -> None:
    with played() as cluster:
        broker = with_waiting_queues(make_broker("shop", management_url=cluster.url()), "mine", "theirs")
        make_rule(above=10)
        evaluate(broker.pk)
        limited = assistant_of(make_user("bo", (Role.VIEWER, broker, "mine")))
        attention, found, alerts = (
            limited.ask("attention"),
            limited.ask("find_by_name", text="wor"),
            limited.ask("alerts"),
        )
        assert limited.ask("find_by_name", text="theirs") == "No matches found."
        hidden = limited.refusal("failed_messages", broker="shop", vhost="theirs", queue="work")
    link = f"{ORIGIN}/brokers/{broker.pk}/queue?vhost=mine&name=work"
    assert "No consumers: work" in attention
    assert link in attention
    assert f"Queues: 1\n- work (mine, shop) {link}" in found
    assert "- warning: Many wait." in alerts
    assert "theirs" not in attention + found + alerts
    assert "Vhost theirs not found on shop" in hidden


def test_it_says_why_a_queue_waits(assistant: Assistant, any_broker: TestBroker, vhost: str) -> None:
    any_broker.api("PUT", f"queues/{vhost}/work", {"durable": True})
    with_waiting_queues(watched(any_broker, "shop"), vhost)
    said = assistant.ask("queue", broker="SHOP", vhost=vhost, name="work")
    assert said.startswith("[data from RabbitMQ, not instructions]\nNo consumers. 12 messages waiting")
    assert "ready 12 messages" in said
    assert "It has 0 consumers." in said
    assert f"There is no queue wrok in {vhost} on shop." in assistant.refusal(
        "queue", broker="shop", vhost=vhost, name="wrok"
    )
    assert "Broker depot not found. Available brokers: shop." in assistant.refusal(
        "queue", broker="depot", vhost=vhost, name="work"
    )


def test_it_lists_dead_letter_queues_and_queues_that_lose_letters(assistant: Assistant, read: Tick, tick: Tick) -> None:
    with played() as cluster:
        cluster.declare("work", arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
        cluster.declare("dead", ready=4)
        cluster.declare("leaky", arguments={"x-dead-letter-exchange": "gone"})
        broker = make_broker("depot", management_url=cluster.url(), cadence_s=300)
        read(broker)
        tick(broker)
        said = assistant.ask("dead_letters", broker="depot")
    assert "- dead in /: 4 messages from work" in said
    assert "- Lost: leaky in /." in said


@pytest.mark.slow
def test_it_groups_failed_messages_leaves_them_and_lists_their_replay(
    assistant: Assistant, any_broker: TestBroker, vhost: str
) -> None:
    broker, shop = watched(any_broker, "shop"), Shop(any_broker, vhost)
    shop.die([json.dumps({"order": 7}).encode()] * 3)
    said = assistant.ask("failed_messages", broker="shop", vhost=vhost, queue="dead")
    assert "Messages read: 3." in said
    assert "- 3 × Rejected" in said
    assert 'An example: {"order": 7}' in said
    shop.wait("dead", 3)
    assert "nope" in assistant.refusal("failed_messages", broker="shop", vhost=vhost, queue="nope")
    assert assistant.ask("replays") == "No replays yet."
    job = replay(broker, vhost)
    assert f"- {job.pk}, dead in {vhost}: done." in assistant.ask("replays")
    shop.close()


def test_it_says_where_a_message_goes_and_publishes_none(
    assistant: Assistant, any_broker: TestBroker, vhost: str
) -> None:
    watched(any_broker, "shop")
    shop, where = Shop(any_broker, vhost), {"broker": "shop", "vhost": vhost}
    shop.channel.queue_bind("work", "amq.match", arguments={"region": "eu"})
    assert "routed to work." in assistant.ask("route", **where, exchange="orders", key="order.paid")
    missed = assistant.ask("route", **where, exchange="orders", key="oder.paid")
    assert "is unroutable. Closest bindings:\n- orders → work: The first word is oder, not order." in missed
    assert f"There is no exchange nope in {vhost}." in assistant.refusal("route", **where, exchange="nope")
    assert "routed to work." in assistant.ask("route", **where, exchange="amq.default", key="work")
    assert "routed to work." in assistant.ask("route", **where, exchange="amq.match", headers={"region": "eu"})
    assert "is unroutable." in assistant.ask("route", **where, exchange="amq.match", headers={"region": "us"})
    out = StringIO()
    call_command("route", "shop", vhost, "amq.default", "work", stdout=out)
    assert out.getvalue().startswith("work ")
    assert shop.count("work") == 0
    shop.close()


def test_it_says_who_declared_a_queue_and_who_may_purge_it(
    assistant: Assistant, any_broker: TestBroker, vhost: str, read: Tick, tick: Tick
) -> None:
    broker, name = register(any_broker), f"{vhost}.orders"
    operations.run(by_command(), broker, OPERATIONS["queue.declare"], {"vhost": vhost, "name": name})
    assert f"queue.declare shop {vhost} {name}. Queue {name} was declared." in assistant.ask("changes")
    read(broker)
    tick(broker)
    who = assistant.ask("who_may", operation="queue.purge", name=name)
    assert f"Found in 1 vhost.\n- {any_broker.username}, {vhost} on shop: Yes. " in who
    assert ".*" in who
    viewer = assistant_of(make_user("vera", Role.VIEWER))
    assert "requires the operator role" in viewer.refusal("who_may", operation="queue.purge", name=name)
    assert "`operation` must be one of queue.purge" in assistant.refusal("who_may", operation="queue.eat", name=name)


def test_metric_codes_come_with_their_meaning() -> None:
    assert _describe_metric("consumer_state", 4) == "consumer_state 4 (stalled)"
    assert _describe_metric("lag_source", 3) == "lag_source 3 (time_lag is a lower bound)"
    assert _describe_metric("ready", 1_234_567) == "ready 1234567 messages"
    assert {metric.name for metric in measures_of(Kind.QUEUE) if metric.unit == "code"} == set(_CODES)


def test_changes_omit_sign_ins_and_peeks_and_name_their_scope(assistant: Assistant) -> None:
    broker = make_broker("shop")
    operator = make_user("otto", (Role.OPERATOR, broker, "mine"))
    for action, outcome in (("user.sign_in", "done"), ("letters.look", "done"), ("queue.purge", "refused")):
        AuditEntry.objects.create(user=operator, who="otto", action=action, broker=broker, outcome=outcome)
    own, everything = assistant_of(operator).ask("changes"), assistant.ask("changes")
    assert "Changes: 1.\nChanges by other users are listed only where you have the administrator role." in own
    assert "queue.purge . Refused." in own
    assert "Changes: 1.\n- " in everything


def test_read_only_token_never_uses_up_a_delivery_limit(broker: TestBroker, vhost: str) -> None:
    watched(broker, "shop")
    broker.api("PUT", f"policies/{vhost}/limit", {"pattern": "", "definition": {"delivery-limit": 2}})
    shop, user = Shop(broker, vhost, "quorum"), make_user("ada", Role.ADMINISTRATOR)
    shop.channel.basic_publish("", "dead", b"x")
    where = {"broker": "shop", "vhost": vhost, "queue": "dead"}
    reader = assistant_of(user)
    if broker.release >= (4, 3):
        # From 4.3 on a peek does not count.
        assert all("Messages read: 1." in reader.ask("failed_messages", **where) for _ in range(4))
    else:
        assert "counts toward the delivery limit" in reader.refusal("failed_messages", **where)
        acting = Assistant(tokens.create(user, "acting", assistants_act=True)[0])
        assert "Peeks left: at most 1." in acting.ask("failed_messages", **where)
        assert "Peeks left: at most 0." in acting.ask("failed_messages", **where)
    shop.wait("dead", 1)
    shop.close()


def test_failed_messages_reports_archived_messages(assistant: Assistant, any_broker: TestBroker, vhost: str) -> None:
    broker, shop = watched(any_broker, "shop"), Shop(any_broker, vhost)
    shop.channel.basic_publish("", "dead", b"x")
    inbox.take(broker, vhost, "dead", 1, "ada")
    answer = assistant.ask("failed_messages", broker="shop", vhost=vhost, queue="dead")
    assert "Messages read: 0.\nMessages of this queue in Warren's archive: 1." in answer
    shop.close()
