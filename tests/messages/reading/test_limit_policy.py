"""The permanent policy that removes one queue's delivery limit, on a real broker."""

import shlex

import pytest

from brokers.core import clock
from brokers.messages.reading.queue_lock import release_abandoned_locks
from brokers.messages.reading.read_decision import decide_read
from brokers.rabbitmq.management.structs import Policy
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.common.metrics.facts import list_broker_states
from dashboard.operations.queries.policies.preview import preview_policy_effects
from dashboard.operations.queries.policies.reading import fetch_policies
from tests.messages.reading.conftest import COUNT
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
NAME = "no-delivery-limit-dead"


def open_notice(incident):
    return Page.open(incident.client, incident.build_url("dead-letters/limit-policy/notice"))


def test_button_makes_every_read_free(incident):
    dialog = open_notice(incident).follow("Remove delivery limit…")
    incident.run_due_scans()
    assert incident.count_scanned("dead") is None
    # The queue's following status now has the offer.
    assert open_notice(incident).text == ""
    assert "Remove limit…" in Page.open(incident.client, incident.build_url("dead-letters/queue")).text
    assert "stays reject-publish" in dialog.text
    dialog.press("Save policy")
    assert decide_read(incident.broker, incident.vhost, "dead", COUNT).is_free
    assert AuditEntry.objects.filter(action="policy.set", outcome="done").count() == 1

    incident.run_due_scans(clock.DAY_MS)
    assert incident.count_scanned("dead") == COUNT
    incident.crash_consumers("dead", 25)
    incident.wait_until_ready("dead")
    assert len(incident.client.get(f"{incident.api_url}/messages").json()["messages"]) == 10
    release_abandoned_locks()
    policy = incident.fetch_policies()[NAME]
    assert policy["pattern"] == "^dead$"
    assert policy["definition"] | {"delivery-limit": 20} == incident.defaults | {"delivery-limit": 20}
    assert open_notice(incident).text == ""
    incident.assert_intact("dead")


def test_later_policy_changes_are_reported_and_copied(incident):
    url = f"{incident.api_url}/limit-policy"
    assert incident.post(url, dry_run=True).json()["preview"]["messages"] == 0
    assert NAME not in incident.fetch_policies()
    assert incident.post(url).json()["entry"]
    assert incident.post(url).json()["entry"] is None

    rights = get_command_line_actor().rights
    policies = fetch_policies(rights, incident.broker, *list_broker_states(rights, clock.now_ms()), incident.vhost)
    edited = Policy(vhost=incident.vhost, name="defaults", pattern=".*", apply_to="all", definition={"max-length": 5})
    unaffected = preview_policy_effects(policies, edited, operator=False)[-1]
    assert (unaffected.names, "through Warren’s copy" in unaffected.title) == ("dead", True)

    incident.set_policy("defaults", {"max-length": 5})
    assert "overrides defaults, and differs in max-length, overflow" in open_notice(incident).text
    assert incident.post(url).status_code == 409
    assert "Up to 35 messages" in open_notice(incident).follow("Update policy…").press("Save policy").text

    incident.set_policy("newer", {"delivery-limit": 30, "max-length": 700}, priority=95)
    assert incident.client.get(url).json()["state"] == "overridden"
    open_notice(incident).follow("Update policy…").press("Save policy")
    assert incident.client.get(url).json()["state"] == "applied"
    assert incident.fetch_policies()[NAME]["definition"]["max-length"] == 700
    incident.crash_consumers("dead", 32)
    incident.assert_intact("dead")


def test_deleting_undoing_or_overriding_the_policy_warns(incident):
    entry = incident.post(f"{incident.api_url}/limit-policy").json()["entry"]
    root = f"/api/v1/brokers/{incident.broker.pk}/operations"
    place = {"vhost": incident.vhost, "name": NAME}
    override = place | {"name": "top", "pattern": ".*", "priority": 99, "definition": {"delivery-limit": 5}}
    for path, body in (("policy.delete", place), ("policy.set", override), ("undo", {"entry": entry})):
        preview = incident.post(f"{root}/{path}", **body, dry_run=True).json()["preview"]
        assert f"The next requeue can destroy up to {COUNT} messages" in preview["summary"]
    undone = incident.post(f"{root}/undo", entry=entry).json()
    assert (undone["deleted_messages"], "next requeue can destroy" in undone["sentence"]) == (0, True)
    assert NAME not in incident.fetch_policies()
    incident.assert_intact("dead")


def test_policy_requires_the_role_the_tag_and_no_consumers(incident):
    url = f"{incident.api_url}/limit-policy"
    operator = signed_in(make_user("operator", Role.OPERATOR))
    assert operator.post(url, {}, "application/json").status_code == 403
    assert operator.post(incident.build_url("dead-letters/limit-policy")).status_code == 403
    with incident.connection.channel() as channel:
        channel.basic_consume("work", lambda *_: None)
        assert "has consumers" in incident.post(url.replace("/dead/", "/work/")).json()["detail"]

    server = incident.server
    user = f"reader-{incident.vhost}"
    server.api("PUT", f"users/{user}", {"password": server.password, "tags": "monitoring"})
    try:
        server.api("PUT", f"permissions/{incident.vhost}/{user}", dict.fromkeys(("configure", "write", "read"), ".*"))
        Broker.objects.update(username=user, revision=incident.broker.revision + 1)
        plan = incident.client.get(url).json()
        assert (plan["can_apply"], shlex.split(plan["command"])[-3:-1]) == (False, [NAME, "^dead$"])
        dialog = open_notice(incident).follow("Remove delivery limit…")
        assert (plan["command"] in dialog.text, "Save policy" in dialog.text) == (True, False)
        assert plan["command"] in incident.post(url).json()["detail"]
    finally:
        server.api("DELETE", f"users/{user}")
    assert NAME not in incident.fetch_policies()
