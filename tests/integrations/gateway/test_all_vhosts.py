"""Lists include every vhost that one of Warren's users on the broker can read."""

import json

import pytest
from django.core.files.uploadedfile import SimpleUploadedFile
from django.test import Client

from brokers.access.history import record_access_changes
from brokers.access.models import AccessChange
from brokers.access.state import fetch_records
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.operations.actions.monitoring_access import grant_monitoring_access
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.support.builders import make_user
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
FULL = {"configure": ".*", "write": ".*", "read": ".*"}


def get(tool, path):
    """Return a list. RabbitMQ returns 500 while another test deletes a vhost."""
    return wait_until(lambda: (answer := tool.call("GET", path)).status_code < 500 and answer, 30, path).json()


def permissions(broker, vhost, user):
    row = broker.api("GET", f"permissions/{vhost}/{user}")
    return row["configure"], row["write"], row["read"]


@pytest.mark.parametrize("tag", ["administrator", "management"])
def test_lists_include_vhosts_the_monitoring_user_cannot_access(broker, vhost, new_vhost, with_two_users, tag):
    row = with_two_users(tag)
    broker.api("PUT", f"vhosts/{new_vhost}")
    broker.api("PUT", f"permissions/{new_vhost}/{row.acting_username}", FULL)
    for place, name in ((vhost, "b"), (new_vhost, "a"), (new_vhost, "c")):
        broker.api("PUT", f"queues/{place}/{vhost}.{name}", {"durable": True})
        for kind in ("policies", "operator-policies"):
            policy = {"pattern": "^none$", "definition": {"max-length": 3}, "apply-to": "queues"}
            broker.api("PUT", f"{kind}/{place}/p", policy)
    root = GatewayClient(make_user("root", Role.VIEWER), row)
    tenant = GatewayClient(make_user("ada", (Role.VIEWER, row, new_vhost)), row)
    for kind in ("queues", "exchanges", "bindings", "policies", "operator-policies"):
        assert {vhost, new_vhost} <= {item["vhost"] for item in get(root, f"{kind}?columns=vhost")}, kind
        assert {item["vhost"] for item in get(tenant, kind)} == {new_vhost}, kind
    page = get(root, f"queues?columns=name&name={vhost}&sort=name&sort_reverse=true&page=1&page_size=2")
    assert (page["filtered_count"], page["items"]) == (3, [{"name": f"{vhost}.c"}, {"name": f"{vhost}.b"}])
    assert root.call("GET", f"queues?name={vhost}&page=9").status_code == 400


def test_creating_a_vhost_grants_access_to_the_monitoring_user(broker, new_vhost, with_two_users):
    row = with_two_users("administrator")
    tool = GatewayClient(make_user("root", Role.ADMINISTRATOR), row)
    record_access_changes(row, fetch_records(row))
    assert tool.call("PUT", f"vhosts/{new_vhost}").status_code == 201
    assert AccessChange.objects.get(user=row.username, vhost=new_vhost).by_whom == "root"
    assert permissions(broker, new_vhost, row.username) == ("", "", "")
    entry = AuditEntry.objects.get(action="vhost.monitor")
    assert (entry.who, entry.outcome, entry.subject) == ("root", "done", new_vhost)
    # Access that was removed on purpose stays removed.
    broker.api("DELETE", f"permissions/{new_vhost}/{row.username}")
    assert tool.call("PUT", f"vhosts/{new_vhost}").status_code == 204
    assert broker.api("GET", f"permissions/{new_vhost}/{row.username}", expect=(404,)) is None


def test_granting_monitoring_access_keeps_existing_permissions(broker, vhost, new_vhost, with_two_users):
    row = with_two_users("administrator")
    broker.api("PUT", f"permissions/{vhost}/{row.username}", FULL)
    assert grant_monitoring_access(get_command_line_actor(), row, [vhost]) == ""
    assert permissions(broker, vhost, row.username) == (".*", ".*", ".*")
    assert "Add this user to each new vhost" in grant_monitoring_access(get_command_line_actor(), row, [new_vhost])
    assert AuditEntry.objects.filter(action="vhost.monitor", outcome="failed").count() == 1


def test_definitions_can_be_imported_as_a_multipart_upload(broker, new_vhost, with_two_users):
    row = with_two_users("administrator")
    tool = GatewayClient(make_user("root", Role.ADMINISTRATOR), row)

    def upload(content, field="file"):
        files = {field: SimpleUploadedFile("definitions.json", content)}
        return Client().post(f"{tool.root}/definitions", files, headers={"Authorization": tool.sign_in})

    queue = {"vhost": new_vhost, "name": "größe", "durable": True, "auto_delete": False, "arguments": {}}
    definitions = json.dumps({"vhosts": [{"name": new_vhost}], "queues": [queue]}, ensure_ascii=False)
    assert "-F file=@" in upload(definitions.encode(), "other").json()["reason"]
    assert "line 1" in upload(b'{"queues": [],}').json()["reason"]
    assert upload(definitions.encode("utf-16")).status_code == 204
    assert [queue["name"] for queue in broker.api("GET", f"queues/{new_vhost}")] == ["größe"]
    assert permissions(broker, new_vhost, row.username) == ("", "", "")
    assert AuditEntry.objects.get(action="definitions.import").intent["body"] == {"vhosts": 1, "queues": 1}
