"""Warren leaves tracing to the operator, suggests it only without AMQP 1.0 clients, and reports the combination."""

from contextlib import closing
from dataclasses import replace

import pytest

from brokers.access.usage.models import Observation
from brokers.detection.registry import get_detectors
from brokers.rabbitmq.amqp10.connection import Amqp10Connection
from brokers.rabbitmq.definitions.export import export_definitions
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.connections import get_amqp_address, get_management_user_client
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Role
from tests.messages.auto_scans.site import poll_now
from tests.messages.tap.support import (
    declare_orders,
    drain,
    list_leftovers,
    publish,
    set_policy,
    set_tracing,
    watch,
)
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.waiting import wait_until
from tests.support.warren.detectors import run_detector
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def client():
    return signed_in(make_user("root", Role.ADMINISTRATOR))


def is_traced(broker, vhost):
    return broker.api("GET", f"vhosts/{vhost}")["tracing"]


def connect_amqp10(here, vhost):
    session = Amqp10Connection(get_amqp_address(here, vhost), 30)
    session.open("billing")
    return session


def fetch_plan(client, here, vhost):
    return client.get(f"/api/v1/brokers/{here.pk}/tap/plan", {"vhost": vhost, "name": "work"}).json()


def test_tap_without_tracing_changes_nothing_and_offers_a_peek(broker, here, vhost, amqp, client):
    declare_orders(amqp.channel())
    with watch(here, vhost) as session:
        assert "You can peek" in session.end_reason
    assert AuditEntry.objects.get(action="letters.tap").outcome == "refused"
    body = {"vhost": vhost, "name": "work"}
    assert client.post(f"/api/v1/brokers/{here.pk}/tap", body, content_type="application/json").status_code == 422
    assert "Peek at waiting messages" in client.get(f"/brokers/{here.pk}/queue/live", body).text
    assert not is_traced(broker, vhost)
    assert not list_leftovers(broker, vhost)


def test_unknown_protocols_are_not_taken_for_none(broker, vhost, amqp, client):
    declare_orders(amqp.channel())
    name, password = broker.make_monitoring_user(vhost)
    broker.api("PUT", f"users/{name}", {"password": password, "tags": "management"})
    try:
        here = register_test_broker(replace(broker, username=name, password=password))
        plan = fetch_plan(client, here, vhost)
    finally:
        broker.delete_user(name)
    assert "can’t tell whether tracing is safe" in plan["summary"]
    assert "trace_on" not in str(plan)


def test_editing_a_vhost_and_undoing_that_send_no_tracing_flag(broker, here, vhost):
    calls = OperationCalls(get_management_user_client(here))
    for before in (True, False):
        set_tracing(broker, vhost, on=before)
        change = calls.prepare_change(Step("vhost.set", {"vhost": vhost, "description": f"Was {before}"}))
        (undo,) = calls.plan_undo(change).steps
        # To Warren, this is the same as a load balancer that picks another node.
        set_tracing(broker, vhost, on=not before)
        calls.send(change)
        assert is_traced(broker, vhost) is not before
        calls.send(calls.prepare_change(undo))
        assert is_traced(broker, vhost) is not before


@pytest.mark.parametrize("before", [True, False])
def test_definitions_neither_carry_nor_change_tracing(broker, here, vhost, client, before):
    set_tracing(broker, vhost, on=before)
    assert "tracing" not in repr(export_definitions(get_management_user_client(here), None))
    record = {"name": vhost, "description": "Imported", "tracing": not before}
    answer = client.post(f"/api/v1/brokers/{here.pk}/definitions/import", {"vhosts": [record]}, "application/json")
    assert answer.status_code < 300, answer.text
    assert broker.api("GET", f"vhosts/{vhost}")["description"] == "Imported"
    assert is_traced(broker, vhost) is before


@pytest.mark.slow
@pytest.mark.parametrize("version", [VERSIONS[0], VERSIONS[-1]])
def test_command_comes_with_its_cost_and_undo_and_a_policys_effect(version, tmp_path, client):
    with run_own_broker(version, tmp_path / "node") as broker:
        vhost = broker.make_vhost()
        channel = declare_orders(broker.connect(vhost).channel())
        here = register_test_broker(broker)
        plan = fetch_plan(client, here, vhost)
        assert not plan["can_start"]
        assert plan["enable_command"] == f"rabbitmqctl trace_on -p {vhost}"
        assert plan["disable_command"] == f"rabbitmqctl trace_off -p {vhost}"
        assert "CPU time" in plan["risks"][0]
        page = client.get(f"/brokers/{here.pk}/queue/live", {"vhost": vhost, "name": "work"}).text
        assert all(text in page for text in (plan["enable_command"], plan["disable_command"], "each node"))

        channel.queue_declare("unrouted", durable=True)
        channel.queue_bind("unrouted", "amq.fanout")
        set_policy(broker, vhost, {"alternate-exchange": "amq.fanout"})
        assert fetch_plan(client, here, vhost)["risks"][0].startswith("First exclude amq.rabbitmq.trace")
        set_tracing(broker, vhost)
        publish(channel, "orders", "order.new", b"routed")
        wait_until(lambda: drain(channel, "unrouted") == [b"routed"], 10, "the alternate exchange gets the copy")


@pytest.mark.slow
def test_amqp10_clients_hide_the_command_and_make_tracing_a_problem(tmp_path, client, clock):
    def find_problems():
        clock.advance(120)
        poll_now(here.pk)
        return {one.vhost: one for one in run_detector(get_detectors()["tracing"], here).findings}

    with run_own_broker(VERSIONS[-1], tmp_path / "node") as broker:
        used, other = broker.make_vhost(), broker.make_vhost()
        for vhost in (used, other):
            declare_orders(broker.connect(vhost).channel())
        here = register_test_broker(broker)
        set_tracing(broker, used)
        assert not find_problems()
        assert fetch_plan(client, here, other)["enable_command"]

        # No poll sees this connection.
        connect_amqp10(here, used).close()
        wait_until(lambda: "1-0" not in str(broker.api("GET", "connections")), 30, "the connection is gone")
        plan = fetch_plan(client, here, other)
        assert "has had AMQP 1.0 clients" in plan["summary"]
        assert "trace_on" not in str(plan)
        assert find_problems()[used].command == f"rabbitmqctl trace_off -p {used}"

        set_tracing(broker, other)
        with closing(connect_amqp10(here, used)):
            wait_until(lambda: find_problems().keys() == {used}, 60, "the client's vhost is known")
        assert Observation.objects.filter(name="AMQP 1.0").exists()
        set_tracing(broker, used, on=False)
        assert not find_problems()
        # A restart also resets these counters.
        broker.api("DELETE", f"auth/attempts/{broker.api('GET', 'nodes')[0]['name']}")
        assert not fetch_plan(client, here, used)["enable_command"]
