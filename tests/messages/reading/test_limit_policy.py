"""The operator policy that removes one queue's delivery limit, on a real broker."""

import html
import re
import time

import pytest

from brokers.core import clock
from brokers.messages.follow import read
from brokers.messages.reading.lock_cleanup import release_abandoned_locks
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.read_decision import decide_read
from brokers.messages.store.storage import get_stored_messages
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.messages.auto_scans.site import build_body
from tests.messages.reading.conftest import COUNT
from tests.support.builders import make_user
from tests.support.messages.archive import read_body
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
NAME = "no-delivery-limit-dead"


def open_notice(incident):
    return Page.open(incident.client, incident.build_url("dead-letters/limit-policy/notice"))


def test_button_makes_every_read_free(incident):
    incident.require_operator_policy()
    dialog = open_notice(incident).follow("Remove delivery limit…")
    incident.run_due_scans()
    assert incident.count_scanned("dead") is None
    # The queue's following status now has the offer.
    assert open_notice(incident).text == ""
    assert "Follow this queue…" in Page.open(incident.client, incident.build_url("dead-letters/queue")).text
    dialog.press("Save policy")
    assert decide_read(incident.broker, incident.vhost, "dead", COUNT).is_free
    assert AuditEntry.objects.filter(action="operator_policy.set", outcome="done").count() == 1

    incident.run_due_scans(clock.DAY_MS)
    assert incident.count_scanned("dead") == COUNT
    incident.crash_consumers("dead", 25)
    incident.wait_until_ready("dead")
    assert len(incident.client.get(f"{incident.api_url}/messages").json()["messages"]) == 10
    release_abandoned_locks()
    policy = incident.fetch_policies("operator-policies")[NAME]
    assert (policy["pattern"], list(policy["definition"])) == ("^dead$", ["delivery-limit"])
    assert NAME not in incident.fetch_policies()
    assert open_notice(incident).text == ""
    incident.assert_intact("dead")


def test_raised_length_limit_of_a_followed_queue_applies_at_once(incident):
    incident.require_operator_policy()
    incident.set_policy("defaults", {"max-length": 100})
    incident.post(f"{incident.api_url}/limit-policy")
    incident.run_due_scans(clock.DAY_MS)
    incident.set_policy("defaults", {"max-length": 5000})
    time.sleep(0.5)
    incident.publish("dead", 1500)
    incident.assert_intact("dead")


def test_raised_length_limit_applies_during_a_peek_under_the_temporary_policy(incident):
    def raise_limit(message):
        if message.position == 1:
            incident.set_policy("defaults", {"max-length": 5000})
            time.sleep(0.5)
            incident.publish("dead", 1500)
            wait_until(lambda: incident.count("dead")[0] >= 1500, 20, "the messages have arrived")

    incident.set_policy("defaults", {"max-length": 100})
    peek_queue(incident.broker, incident.vhost, "dead", COUNT, each=raise_limit)
    incident.wait_until_ready("dead")


def test_length_limit_applies_again_after_a_peek(incident):
    incident.set_policy("defaults", {"max-length": 100})
    peek_queue(incident.broker, incident.vhost, "dead", COUNT, each=lambda _: incident.publish("dead", 5))
    incident.published["dead"] = 100
    incident.wait_until_ready("dead")


@pytest.mark.parametrize("definition", [{"max-length": 1_000_000}, {"delivery-limit": 5}])
def test_policy_that_is_set_during_a_scan_destroys_nothing(incident, monkeypatch, definition):
    incident.require_operator_policy()
    incident.post(f"{incident.api_url}/limit-policy")
    incident.crash_consumers("dead", 21)
    incident.wait_until_ready("dead")
    receive = read._Read._receive

    def receive_then_override(*arguments):
        receive(*arguments)
        incident.set_policy("top", definition, priority=100)
        time.sleep(0.3)

    monkeypatch.setattr(read._Read, "_receive", receive_then_override)
    incident.run_due_scans(clock.DAY_MS)
    assert "top" in incident.fetch_policies()
    if incident.server.release >= (4, 3) or "delivery-limit" not in definition:
        incident.assert_intact("dead")
    else:
        assert [read_body(row) for row in get_stored_messages().order_by("pk")] == list(map(build_body, range(COUNT)))
        assert incident.client.get(f"{incident.api_url}/scan").json()["scan"]["archived"] == COUNT


def test_deleting_undoing_or_overriding_the_policy_warns(incident):
    incident.require_operator_policy()
    url = f"{incident.api_url}/limit-policy"
    assert incident.post(url, dry_run=True).json()["preview"]["messages"] == 0
    entry = incident.post(url).json()["entry"]
    assert incident.post(url).json()["entry"] is None
    root = f"/api/v1/brokers/{incident.broker.pk}/operations"
    place = {"vhost": incident.vhost, "name": NAME}
    override = place | {"name": "top", "pattern": ".*", "priority": 99, "definition": {"delivery-limit": 5}}
    for path, body in (("operator_policy.delete", place), ("policy.set", override), ("undo", {"entry": entry})):
        preview = incident.post(f"{root}/{path}", **body, dry_run=True).json()["preview"]
        assert f"The next requeue can destroy up to {COUNT} messages" in preview["summary"]
        assert incident.post(f"{root}/{path}", **body).status_code == 409
    undone = incident.post(f"{root}/undo", entry=entry, expected_messages=COUNT).json()
    assert (undone["deleted_messages"], "next requeue can destroy" in undone["sentence"]) == (0, True)
    assert NAME not in incident.fetch_policies("operator-policies")
    incident.assert_intact("dead")


@pytest.mark.parametrize(
    ("kind", "definition"), [("policies", {"delivery-limit": 30}), ("operator-policies", {"max-length": 900})]
)
def test_own_policy_is_suggested_if_an_operator_policy_cant_help(incident, kind, definition):
    incident.require_operator_policy()
    incident.set_policy("theirs", definition, priority=3, kind=kind)
    plan = incident.fetch_plan()
    assert (plan["state"], plan["policy"], "theirs" in plan["detail"]) == ("unavailable", None, True)
    assert plan["alternative"] in incident.post(f"{incident.api_url}/limit-policy").json()["detail"]
    assert plan["alternative"] in open_notice(incident).follow("Remove delivery limit…").text

    follow = Page.open(
        incident.client, "/settings/automatic-scans/add", broker=incident.broker.pk, vhost=incident.vhost, name="dead"
    )
    follow.follow("Remove the limit yourself…").follow("Open it in the policy form…").press("Save")
    queues = incident.server.api("GET", f"queues/{incident.vhost}?disable_stats=true")
    assert [queue["name"] for queue in queues if queue["policy"] == "unlimited-dead"] == ["dead"]
    incident.run_due_scans(clock.DAY_MS)
    assert incident.count_scanned("dead") == COUNT
    incident.assert_intact("dead")


def test_later_operator_policy_is_never_hidden(incident):
    incident.require_operator_policy()
    incident.remove_limit()
    incident.set_policy("theirs", {"max-length": 900}, kind="operator-policies")
    path = f"queues/{incident.vhost}/dead"
    wait_until(lambda: incident.server.api("GET", path).get("operator_policy") == "theirs", 30, "their policy applies")
    assert incident.fetch_plan()["state"] == "overridden"


def test_policy_requires_the_role_the_tag_and_no_consumers(incident):
    incident.require_operator_policy()
    url = f"{incident.api_url}/limit-policy"
    operator = signed_in(make_user("operator", Role.OPERATOR))
    assert operator.post(url, {}, "application/json").status_code == 403
    assert operator.post(incident.build_url("dead-letters/limit-policy")).status_code == 403
    with incident.connection.channel() as channel:
        channel.basic_consume("work", lambda *_: None)
        assert "has consumers" in incident.post(url.replace("/dead/", "/work/")).json()["detail"]
    commands_url = f"/brokers/{incident.broker.pk}/dead-letters/limit-policy/commands"
    assert "Follow queues…" in incident.client.get(commands_url).text

    server = incident.server
    user = f"reader-{incident.vhost}"
    server.api("PUT", f"users/{user}", {"password": server.password, "tags": "monitoring,policymaker"})
    try:
        server.api("PUT", f"permissions/{incident.vhost}/{user}", dict.fromkeys(("configure", "write", "read"), ".*"))
        Broker.objects.update(username=user, revision=incident.broker.revision + 1)
        plan = incident.fetch_plan()
        dialog = open_notice(incident).follow("Remove delivery limit…")
        assert (plan["can_apply"], plan["command"] in dialog.text, "Save policy" in dialog.text) == (False, True, False)
        assert plan["command"] in incident.post(url).json()["detail"]
        assert len(incident.client.get(f"{incident.api_url}/messages").json()["messages"]) == 10
        assert NAME not in incident.fetch_policies() | incident.fetch_policies("operator-policies")

        [command] = re.findall("<pre[^>]*>(.*)</pre>", incident.client.get(commands_url).text)
        incident.run_command(html.unescape(command))
        incident.run_due_scans(clock.DAY_MS)
        assert incident.count_scanned("dead") == COUNT

        incident.channel.queue_declare("other.dlq", durable=True, arguments={"x-queue-type": "quorum"})
        incident.published["other.dlq"] = 0
        incident.poll()
        [command] = re.findall("<pre[^>]*>(.*)</pre>", incident.client.get(commands_url).text)
        assert r"^dead$|^other\.dlq$" in html.unescape(command)
    finally:
        server.api("DELETE", f"users/{user}")
    incident.assert_intact("dead")
