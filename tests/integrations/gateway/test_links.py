"""Tests for gateway permissions on shovels, federation links and operator policies."""

import json
from urllib.parse import quote, urlsplit

import pytest

from dashboard.accounts.models import AuditEntry, Role
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)
PLUGINS = ("rabbitmq_shovel_management", "rabbitmq_federation_management")


def local_shovel(vhost):
    uri = f"amqp:///{vhost}"
    return {"value": {"src-uri": uri, "src-queue": "a", "dest-uri": uri, "dest-queue": "b"}}


def test_vhost_administrator_cannot_change_links_or_operator_policies(broker, vhost):
    broker.skip_without(*PLUGINS)
    policy = {"pattern": "^none$", "definition": {"max-length": 3}, "apply-to": "queues"}
    objects = {
        f"operator-policies/{vhost}/x": policy,
        f"parameters/shovel/{vhost}/x": local_shovel(vhost),
        f"parameters/federation-upstream/{vhost}/x": {"value": {"uri": f"amqp:///{vhost}"}},
    }
    for path, body in objects.items():
        broker.api("PUT", path, body)
    before = [broker.api("GET", path) for path in objects]
    row = register_test_broker(broker)
    user = make_user("ada", (Role.ADMINISTRATOR, row, vhost))
    tool, api = GatewayClient(user, row), make_api_client(user)
    for path in (*objects, f"parameters/operator_policy/{vhost}/x"):
        assert tool.call("PUT", path, json.dumps(policy)).status_code == 403, path
        assert tool.call("DELETE", path).status_code == 403, path
    assert tool.call("DELETE", f"shovels/vhost/{vhost}/x").status_code == 403
    for operation, fields in (
        ("operator_policy.set", {"pattern": ".*", "definition": {"max-length": 999}}),
        ("operator_policy.delete", {}),
        ("shovel.delete", {}),
        ("federation_upstream.delete", {}),
    ):
        body = {"vhost": vhost, "name": "x", **fields}
        assert api.status(f"/brokers/{row.pk}/operations/{operation}", "POST", body) == 403, operation
    assert [broker.api("GET", path) for path in objects] == before
    root = GatewayClient(make_user("root", Role.ADMINISTRATOR), row)
    assert [root.call("DELETE", path).status_code for path in objects] == [204, 204, 204]


@pytest.mark.slow
def test_vhost_user_cannot_see_remote_uris_or_nodes(broker, vhost, with_two_users):
    broker.skip_without(*PLUGINS)
    row = with_two_users("administrator")
    broker.api("DELETE", f"permissions/{vhost}/{row.username}")
    broker.api("PUT", f"permissions/{vhost}/{row.acting_username}", {"configure": "", "write": "", "read": ""})
    host = urlsplit(broker.amqp).netloc.rpartition("@")[2]
    remote = f"amqp://nobody:WORD@{host}/remote-vhost?password=KEY"
    broker.api("PUT", f"parameters/shovel/{vhost}/s", local_shovel(vhost))
    broker.api("PUT", f"parameters/federation-upstream/{vhost}/u", {"value": {"uri": remote}})
    policy = {"pattern": "^amq.topic$", "definition": {"federation-upstream-set": "all"}, "apply-to": "exchanges"}
    broker.api("PUT", f"policies/{vhost}/p", policy)
    viewer = GatewayClient(make_user("vera", Role.VIEWER), row)
    tenant = GatewayClient(make_user("ada", (Role.ADMINISTRATOR, row, vhost)), row)
    down = f"federation-links/{vhost}/state/down"
    [link] = wait_until(lambda: viewer.call("GET", down).json(), 30, "the failed link")
    assert host in link["uri"]
    assert "WORD" not in str(link)
    assert "KEY" not in str(link)
    [link] = wait_until(lambda: tenant.call("GET", down).json(), 30, "the failed link")
    assert (link["upstream"], link["uri"], link["node"], link.get("error", "")) == ("u", "", "", "")
    [shovel] = wait_until(lambda: tenant.call("GET", f"shovels/{vhost}").json(), 30, "the shovel")
    assert (shovel["name"], shovel.get("src_uri", ""), shovel.get("dest_uri", "")) == ("s", "", "")

    node = broker.api("GET", "nodes")[0]["name"]
    # RabbitMQ lists a new consumer before it has the details of its channel.
    [consumer] = wait_until(
        lambda: [
            one
            for one in tenant.call("GET", f"consumers/{vhost}").json()
            if "connection_name" in one["channel_details"]
        ],
        30,
        "the shovel's consumer",
    )
    connection, channel = (quote(consumer["channel_details"][key], safe="") for key in ("connection_name", "name"))
    for path in ("consumers", "connections", "channels", f"connections/{connection}", f"channels/{channel}"):
        answer = wait_until(
            lambda path=path: (found := tenant.call("GET", path)).status_code == 200 and found, 30, path
        )
        assert node not in read_html(answer), path
    assert tenant.call("DELETE", f"connections/{connection}").status_code == 204
    assert node not in AuditEntry.objects.get(action="connection.close").subject
