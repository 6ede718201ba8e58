"""Tests that the gateway enforces vhost permissions, against a real broker."""

import json
import re
from base64 import b64encode

import pytest
from django.test import Client

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts import tokens
from dashboard.accounts.audit import ActionSource, Actor
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import AuditEntry, Grant, Permission, Role
from dashboard.accounts.rights import load_rights
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.integrations.gateway.routes import _ROUTES, RouteRequirement
from dashboard.operations.actions import operations
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True), pytest.mark.timeout(200)]


class GatewayClient:
    """A management API client that authenticates with a user's token."""

    def __init__(self, user, row):
        token, _ = tokens.create_token(user, "tool")
        self.sign_in = "Basic " + b64encode(f"{user.username}:{token}".encode()).decode()
        self.root = f"/rabbitmq/{row.name}/api"

    def call(self, method, address, body=None):
        return Client().generic(
            method, f"{self.root}/{address}", body or "", "application/json", headers={"Authorization": self.sign_in}
        )


@pytest.fixture
def place(any_broker, vhost):
    """A queue `kept` with one message, and a second vhost."""
    with any_broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.queue_declare("kept", durable=True)
        channel.basic_publish("", "kept", b"x")
        theirs = any_broker.make_vhost()
        yield register_test_broker(any_broker), theirs, channel
    any_broker.delete_vhost(theirs)


def iter_routes(vhost):
    """Yield each route's method, path and required permission, using the names of existing objects."""
    names = {"vhost": vhost, "name": "kept", "source": "amq.topic", "destination": "kept", "user": "guest"}
    names |= {"component": "shovel", "limit": "max-queues", "properties_key": "kept"}
    for route in _ROUTES:
        method, _, address = route.call.partition(" ")
        yield method, re.sub(r"\{(\w+)[^}]*\}", lambda found: names.get(found[1], "rabbit"), address), route.needs


@pytest.mark.parametrize("header", ["Basic é", "Basic !", "Basic /w==", "Basic w6k6d3JuX8Op", "Bearer wrn_é"])
def test_malformed_credentials_are_unauthorized(client, header):
    for path in ("/rabbitmq/shop/api/overview", "/api/v1/brokers", "/metrics"):
        assert client.get(path, headers={"Authorization": header}).status_code == 401, path


def test_user_cannot_read_or_change_another_vhost(any_broker, place, vhost):
    row, theirs, channel = place
    node = any_broker.api("GET", "nodes")[0]["name"]
    user = make_user("ada", (Role.ADMINISTRATOR, row, theirs))
    tool = GatewayClient(user, row)
    for method, address, needs in iter_routes(vhost):
        answer = tool.call(method, address, json.dumps({"vhost": vhost}))
        if method == "GET":
            assert vhost not in read_html(answer) or answer.status_code >= 400, address
            # Everyone sees the cluster's name, which may be that of a node.
            shown = re.sub(r'"cluster_name":"[^"]*"', "", read_html(answer))
            assert node not in shown or address == "cluster-name", address
            assert needs not in {RouteRequirement.SEE, RouteRequirement.ADMINISTER} or answer.status_code >= 400, (
                address
            )
        else:
            assert answer.status_code in {403, 404}, f"{method} {address}: {answer.content}"
    assert channel.queue_declare("kept", passive=True).method.message_count == 1
    assert [one["name"] for one in tool.call("GET", "vhosts").json()] == [theirs]
    assert tool.call("GET", "queues?page=1&page_size=10").json()["total_count"] == 0


def test_viewer_has_read_only_access(place, vhost):
    row, _, channel = place
    tool = GatewayClient(make_user("vera", Role.VIEWER), row)
    assert vhost in read_html(tool.call("GET", "queues"))
    for method, address, needs in iter_routes(vhost):
        if method != "GET" or needs is RouteRequirement.ADMINISTER:
            assert tool.call(method, address, "{}").status_code in {403, 404}, f"{method} {address}"
    assert channel.queue_declare("kept", passive=True).method.message_count == 1


def test_audit_log_omits_the_password(place, vhost):
    row, _, _ = place
    tool = GatewayClient(make_user("root", Role.ADMINISTRATOR), row)
    assert tool.call("PUT", f"users/{vhost}-ada", '{"password": "s3cret-word", "tags": ""}').status_code == 201
    entry = AuditEntry.objects.get(action="user.set")
    assert (entry.who, entry.outcome, entry.subject) == ("root", "done", f"{vhost}-ada")
    assert "s3cret-word" not in str(entry.intent)
    assert tool.call("DELETE", f"users/{vhost}-ada").status_code == 204


def test_reading_and_removing_messages_need_separate_permissions(place, vhost):
    row, _, _ = place
    user = make_user("otto")
    grant = Grant.objects.create(user=user, role=Role.OPERATOR, broker=row, vhost_pattern=vhost)
    tool = GatewayClient(user, row)
    peek = '{"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}'
    assert tool.call("POST", f"queues/{vhost}/kept/get", peek).status_code == 403
    grant.extra_permissions = [Permission.PEEK]
    grant.save()
    assert len(tool.call("POST", f"queues/{vhost}/kept/get", peek).json()) == 1
    assert tool.call("POST", f"queues/{vhost}/kept/get", peek.replace("true", "false")).status_code == 403


def test_declaring_a_shovel_requires_broker_wide_administrator(place, vhost):
    row, _, _ = place
    actor = Actor(load_rights(make_user("ada", (Role.ADMINISTRATOR, row, vhost))), ActionSource.API, "ada")
    given = {"vhost": vhost, "name": "s", "source_queue": "kept", "target_uri": "amqp:///%2F", "target_queue": "x"}
    with pytest.raises(RefusedError, match="administrator"):
        operations.run(actor, row, OPERATIONS["shovel.declare"], given, NO_CONSENT)


def test_purge_permission_alone_cannot_read_messages(place, vhost):
    row, _, channel = place
    user = make_user("otto")
    Grant.objects.create(user=user, role=Role.OPERATOR, broker=row, may_purge=True)
    take = '{"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}'
    assert GatewayClient(user, row).call("POST", f"queues/{vhost}/kept/get", take).status_code == 403
    assert channel.queue_declare("kept", passive=True).method.message_count == 1


def test_detailed_queues_endpoint_does_not_leak_other_vhosts(place, vhost):
    row, _, _ = place
    answer = GatewayClient(make_user("dev", (Role.VIEWER, row, "d*")), row).call("GET", "queues/detailed")
    assert vhost not in read_html(answer)
