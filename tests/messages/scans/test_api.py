"""The REST endpoints for scans and failure groups."""

from urllib.parse import quote

import pytest

from brokers.messages.content.models import MaskingRule
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop
from tests.support.messages.scans import fill_with_failures, run_scan_jobs, scan_queue, update_indexes

pytestmark = pytest.mark.gate


def test_api_serves_scans_groups_messages_and_notes(here: Broker, vhost: str, shop: Shop) -> None:
    shop.take("dead")
    fill_with_failures(shop, 200)
    api, queue = (
        make_api_client(make_user("a", Role.ADMINISTRATOR)),
        f"/brokers/{here.pk}/queues/{quote(vhost, safe='')}/dead",
    )
    assert api.get(f"{queue}/scan")["state"] == "none"
    assert api.call("POST", f"{queue}x/scan", {}).status_code == 404
    assert api.call("POST", f"{queue}/scan", {"count": 0}).status_code == 422
    assert api.call("POST", f"{queue}/scan", {}).json()["state"] == "running"
    run_scan_jobs()
    scan = api.get(f"{queue}/scan")["scan"]
    assert (scan["messages"], scan["complete"]) == (200, True)

    groups = api.get(f"/failure-groups?broker={here.pk}&queue=dead")["items"]
    assert [group["count"] for group in groups] == [90, 40, 25, 20, 14, 7, 3, 1]
    path = f"{queue}/failure-groups/{groups[0]['key']}"
    assert api.call("POST", f"{path}/notes", {"text": "Rolled back."}).status_code == 201
    assert api.call("PATCH", path, {"silenced": True}).status_code == 200
    group = api.get(path)
    assert (group["exception"], group["silenced"]) == ("java.net.SocketTimeoutException", True)
    assert "\n\tat com.shop.payments" in group["stack_trace"]
    assert sum(bucket["failed"] for bucket in group["histogram"]) == 90
    assert group["fields"][0] == {
        "name": "header.x-app-version",
        "values": [{"value": "2.15.0", "count": 90, "share": 1, "share_elsewhere": 0}],
    }
    assert [entry["kind"] for entry in group["history"]] == ["silenced", "note", "first_seen"]
    [message] = api.get(f"{queue}/scan/messages?group={group['key']}&field=body.acquirer&value=cardline")["items"]
    assert (message["position"], message["group"]) == (50, group["key"])
    assert api.get(f"{queue}/scan/messages?page=9")["items"] == []

    outsider = make_api_client(make_user("o", (Role.ADMINISTRATOR, here, "elsewhere")))
    assert (outsider.get("/failure-groups")["total"], outsider.status(path)) == (0, 404)
    assert api.call("DELETE", f"{queue}/scan").status_code == 204
    assert api.status(path) == 404


def test_new_masking_rule_applies_to_a_stored_scan(here: Broker, vhost: str, shop: Shop) -> None:
    shop.take("dead")
    fill_with_failures(shop, 200)
    scan_queue(here, vhost)
    shop.take("dead")
    api, queue = (
        make_api_client(make_user("a", Role.ADMINISTRATOR)),
        f"/brokers/{here.pk}/queues/{quote(vhost, safe='')}/dead",
    )
    [group] = api.get("/failure-groups?text=ORD-200+was+already")["items"]
    path, search = f"{queue}/failure-groups/{group['key']}", f"{queue}/scan/messages?text=ord-200"
    assert api.get(search)["total"] == 1

    MaskingRule.objects.create(kind="field", pattern="order_id")
    MaskingRule.objects.create(kind="field", pattern="currency")
    assert (api.status(path), api.status(search)) == (503, 503)
    assert api.get("/failure-groups")["updating_scans"] == 1
    update_indexes()
    assert api.get(search)["total"] == 0
    assert api.get(f"{queue}/scan/messages?field=body.currency&value=XAU")["total"] == 0
    assert "ORD-200" not in str([api.get(url) for url in (path, "/failure-groups", f"{queue}/scan/messages?page=2")])
    assert api.get(path)["count"] == 1
    assert AuditEntry.objects.filter(action="letters.view_scan").count() == 1
