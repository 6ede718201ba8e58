"""Warren removes its unused policies, and keeps a policy copy current until it is replaced."""

import time
from itertools import islice

import pytest
from django.utils.module_loading import import_string

from brokers.core import clock
from brokers.messages.models import UnlimitedQueue
from brokers.messages.reading.queue_lock import lock_queue
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.rabbitmq.policies import policy as policy_table
from dashboard.accounts.models import AuditEntry
from dashboard.schedule import TASKS
from tests.messages.reading.conftest import COUNT
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
NAME = "no-delivery-limit-dead"
REPLACEABLE = "Warren’s policy copy can be replaced"


def sync(incident):
    # Leave the copies of other tests on the shared broker alone.
    incident.broker.objects_seen.filter(kind="vhost").exclude(name=incident.vhost).update(detail=b"{}")
    for task in TASKS:
        if task.label == "Delivery limit policy check":
            import_string(task.run)(incident.broker.pk)


def save_copy(incident):
    """Remove the limit with a regular policy that copies the queue's policy."""
    settings = incident.fetch_policies()["defaults"]["definition"]
    settings.pop("delivery-limit", None)
    limit = -1 if incident.server.release >= (4, 3) else 10**9
    body = {
        "pattern": "^dead$",
        "priority": 90,
        "apply-to": "queues",
        "definition": settings | {"delivery-limit": limit},
    }
    incident.server.api("PUT", f"policies/{incident.vhost}/{NAME}", body)
    state = {"source": "defaults", "settings": settings, "current_ms": clock.now_ms(), "removable_ms": 0}
    UnlimitedQueue.objects.update_or_create(state, broker=incident.broker, vhost=incident.vhost, queue="dead")


def list_titles(incident):
    return [one.title for one in incident.list_problems()]


def fetch_settings(incident):
    definition = incident.fetch_policies()[NAME]["definition"]
    assert definition.pop("delivery-limit") in {-1, 10**9}
    return definition


@pytest.mark.parametrize("is_followed", [True, False])
def test_raised_ttl_reaches_the_queue(incident, is_followed):
    incident.set_policy("defaults", {"message-ttl": 1000, "delivery-limit": 20})
    save_copy(incident)
    incident.assert_intact("dead")
    if not is_followed:
        incident.rule.delete()
    incident.set_policy("defaults", {"message-ttl": 14 * clock.DAY_MS, "delivery-limit": 3})
    sync(incident)
    incident.published["dead"] = 0
    incident.publish("dead", 50)
    time.sleep(3)
    assert incident.count("dead") == (50, 0)
    assert fetch_settings(incident) == {"message-ttl": 14 * clock.DAY_MS}
    sync(incident)
    assert AuditEntry.objects.filter(action="policy_copy.update").get().outcome == "done"


def test_copy_follows_the_policy_below_it(incident):
    save_copy(incident)
    incident.set_policy("newer", {"max-length": 500, "delivery-limit": 30}, 5)
    sync(incident)
    assert (fetch_settings(incident), list_titles(incident)) == ({"max-length": 500}, [])
    incident.set_policy("top", {"max-length": 600, "delivery-limit": 30}, 95)
    sync(incident)
    assert (fetch_settings(incident), list_titles(incident)) == ({"max-length": 500}, ["Delivery limit is back"])
    for name in ("top", "newer", "defaults"):
        incident.server.api("DELETE", f"policies/{incident.vhost}/{name}")
    sync(incident)
    assert (fetch_settings(incident), list_titles(incident)) == ({}, [REPLACEABLE])
    incident.assert_intact("dead")


@pytest.mark.parametrize("way", ["page", "command", "alternative"])
def test_copy_is_handed_over_without_a_gap(incident, way):
    if way != "alternative":
        incident.require_operator_policy()
    save_copy(incident)
    incident.crash_consumers("dead", 25)
    sync(incident)
    assert NAME not in incident.fetch_policies("operator-policies")
    if way == "page":
        [problem] = incident.list_problems()
        assert problem.title == REPLACEABLE
        Page.open(incident.client, dict(problem.links)["Review policy"]).press("Save policy")
    else:
        incident.run_command(incident.fetch_plan()[way])
        sync(incident)
    assert NAME not in incident.fetch_policies()
    sync(incident)
    assert list_titles(incident) == []
    incident.crash_consumers("dead", 2)
    incident.assert_intact("dead")


def test_outdated_copy_stays_beside_the_operator_policy(incident):
    incident.require_operator_policy()
    incident.remove_limit()
    save_copy(incident)
    UnlimitedQueue.objects.update(current_ms=0)
    incident.set_policy("defaults", {"max-length": 5})
    sync(incident)
    assert list_titles(incident) == ["Warren’s policy is outdated"]
    assert incident.post(f"{incident.api_url}/limit-policy").status_code == 409
    incident.assert_intact("dead")


def test_operator_policy_that_no_longer_applies_is_a_problem(incident):
    incident.require_operator_policy()
    incident.remove_limit()
    incident.set_policy("other", {"max-length": 600}, 95)
    sync(incident)
    assert list_titles(incident) == []
    incident.set_policy("other", {"delivery-limit": 5}, 95)
    sync(incident)
    assert list_titles(incident) == ["Delivery limit is back"]


def test_preview_of_an_edit_counts_what_the_copy_will_drop(incident):
    save_copy(incident)
    edit = {"vhost": incident.vhost, "name": "defaults", "pattern": ".*", "definition": {"max-length": 5}}
    response = incident.post(f"/api/v1/brokers/{incident.broker.pk}/operations/policy.set", **edit, dry_run=True)
    assert response.json()["preview"]["messages"] == COUNT - 5


def test_copy_that_is_already_outdated_opens_a_problem_with_a_preview(incident):
    body = {"pattern": "^dead$", "priority": 90, "definition": {"max-length": 900, "delivery-limit": 10**9}}
    incident.server.api("PUT", f"policies/{incident.vhost}/{NAME}", body)
    incident.set_policy("defaults", {"max-length": 5})
    incident.poll()
    for _ in range(2):
        sync(incident)
    [problem] = incident.list_problems()
    assert f"Up to {COUNT - 5} messages" in Page.open(incident.client, dict(problem.links)["Review policy"]).text
    incident.assert_intact("dead")
    Page.open(incident.client, dict(problem.links)["Review policy"]).press("Save policy")
    incident.set_policy("defaults", {"max-length": 7})
    sync(incident)
    assert (fetch_settings(incident), list_titles(incident)) == ({"max-length": 7}, [REPLACEABLE])


def test_ignored_update_is_reverted_and_stops_scans(incident, monkeypatch):
    save_copy(incident)
    before = fetch_settings(incident)
    monkeypatch.setitem(policy_table._UNSUPPORTED, "quorum", frozenset())
    incident.set_policy("streams", {"initial-cluster-size": 1}, priority=5)
    for _ in range(2):
        sync(incident)
    assert AuditEntry.objects.filter(action="policy_copy.update").get().outcome == "failed"
    assert "reverted" in incident.post(f"{incident.api_url}/limit-policy", expected_messages=COUNT).json()["detail"]
    assert fetch_settings(incident) == before
    assert "stopped reading" in incident.list_problems()[0].detail
    incident.run_due_scans(clock.DAY_MS)
    assert incident.count_scanned("dead") is None

    incident.server.api("DELETE", f"policies/{incident.vhost}/streams")
    sync(incident)
    incident.run_due_scans(clock.DAY_MS)
    assert incident.count_scanned("dead") == COUNT
    incident.assert_intact("dead")


@pytest.mark.parametrize("kind", ["operator-policies", "policies"])
def test_policy_is_removed_only_if_unused(incident, clock, kind):
    def save():
        if kind == "policies":
            save_copy(incident)
        else:
            incident.require_operator_policy()
            incident.remove_limit()

    def is_removed(wait_s=15):
        for _ in range(2):
            sync(incident)
            clock.advance(wait_s)
        return NAME not in incident.fetch_policies(kind)

    save()
    incident.rule.delete()
    assert not is_removed(3600)
    with incident.connection.channel() as channel:
        tags = [method.delivery_tag for method, _, _ in islice(channel.consume("dead"), COUNT)]
        incident.published["dead"] = 0
        incident.poll()
        assert not is_removed()
        channel.basic_ack(tags[-1], multiple=True)
    incident.rule.save()
    wait_until(lambda: incident.server.api("GET", f"queues/{incident.vhost}/dead")["messages"] == 0, 60, "it is empty")
    assert not is_removed()
    # Following keeps the operator policy, but not a copy.
    assert is_removed(3600) == (kind == "policies")
    incident.rule.delete()
    assert is_removed()

    incident.rule.save()
    save()
    incident.channel.queue_delete("dead")
    del incident.published["dead"]
    incident.poll()
    assert not is_removed()
    clock.advance(3600)
    assert is_removed()


def test_temporary_policy_follows_changes_during_a_long_read(incident, clock):
    info = fetch_queue_info(incident.broker, incident.vhost, "dead", 1)
    with lock_queue(incident.broker, incident.vhost, "dead") as hold:
        assert hold.create_temporary_policy(CrashProtection.RAISED_LIMIT, info)
        incident.set_policy("top", {"message-ttl": 9_000_000}, priority=200)
        clock.advance(3)
        hold.renew_if_due()
        applied = max(incident.fetch_policies().values(), key=lambda policy: policy["priority"])
        assert applied["definition"] == {"message-ttl": 9_000_000, "delivery-limit": 1_000_000}
    assert set(incident.fetch_policies()) == {"defaults", "top"}


def test_change_during_downtime_is_not_applied_unseen(incident, clock):
    save_copy(incident)
    incident.set_policy("defaults", {"max-length": 5})
    clock.advance(3600)
    sync(incident)
    assert [one.title for one in incident.list_problems()] == ["Warren’s policy is outdated"]
    incident.assert_intact("dead")


def test_interrupted_read_leaves_no_copy(incident):
    has_operator_policy = incident.fetch_plan()["can_apply"]
    info = fetch_queue_info(incident.broker, incident.vhost, "dead", 1)
    with lock_queue(incident.broker, incident.vhost, "dead") as hold:
        assert hold.create_temporary_policy(CrashProtection.RAISED_LIMIT, info)
        with hold.begin_read(info):
            pass
    assert set(incident.fetch_policies()) == {"defaults"}
    assert (NAME in incident.fetch_policies("operator-policies")) == has_operator_policy
    incident.assert_intact("dead")


def test_copied_database_leaves_the_policy_to_the_original(incident, clock, monkeypatch):
    save_copy(incident)
    sync(incident)
    incident.assert_intact("dead")
    incident.published["dead"] = 0
    incident.poll()
    wait_until(lambda: incident.server.api("GET", f"queues/{incident.vhost}/dead")["messages"] == 0, 60, "it is empty")
    monkeypatch.setattr("dashboard.messages.actions.policy_sync.read_database_id", lambda: "staging")
    incident.rule.delete()
    for _ in range(3):
        sync(incident)
        clock.advance(3600)
    assert NAME in incident.fetch_policies()
