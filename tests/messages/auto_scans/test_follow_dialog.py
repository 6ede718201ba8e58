"""The dialog and the API that choose how a queue is followed, on a real broker."""

from dataclasses import replace
from urllib.parse import urlencode

import pytest

from brokers.core.clock import DAY_MS
from brokers.jobs.models import Job
from brokers.messages.follow.status import get_auto_scan_status
from brokers.messages.followed.collected import is_collected, load_collected_counts
from brokers.messages.ledger.replay_job import build_queue_lock_key
from dashboard.accounts.models import AuditEntry, Role
from dashboard.messages.queries.auto_scans import build_follow_url
from tests.messages.pages.test_queue_page import client_of
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.collecting import collect_now
from tests.support.messages.dead_letters import register_test_broker, run_job_inline
from tests.support.warren.pages import Page

QUEUE = "orders[1].dlq"
RULES = "/automatic-scans/rules"


@pytest.fixture
def admin(site):
    site.rule.delete()
    site.channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
    site.publish(QUEUE, 3)
    site.wait_until_ready(QUEUE)
    return make_user("maya", Role.ADMINISTRATOR)


def open_dialog(site, user, queue=QUEUE, **options):
    return Page.open(client_of(user), build_follow_url(site.broker.pk, site.vhost, queue, **options))


def list_policies(site):
    return site.server.api("GET", f"operator-policies/{site.vhost}")


@pytest.mark.gate
def test_one_click_collects_and_stopping_puts_the_messages_back(site, admin):
    dialog = open_dialog(site, admin, mode="collect")
    for text in (
        "3 in RabbitMQ",
        "only copy",
        "encryption key",
        "will read a depth of 0",
        "until you replay or delete it",
    ):
        assert text in dialog.text
    assert "If you lose its disk, you lose what was moved since the last backup." in dialog.text
    assert not list_policies(site)
    assert f"Following {QUEUE}. Messages move" in dialog.press("Start moving messages").text
    assert Job.objects.get().kind == "collect"
    collect_now(site.broker)
    assert site.count(QUEUE) == (0, 0)
    assert load_collected_counts(site.broker) == {(site.vhost, QUEUE): 3}

    dialog = open_dialog(site, admin, mode="scan")
    assert "Put back 3 archived messages" in dialog.text
    dialog.press("Stop moving messages", put_back="on")
    assert not is_collected(site.broker.pk, site.vhost, QUEUE)
    run_job_inline(Job.objects.get(kind="replay"))
    site.assert_intact(QUEUE)
    assert len(list_policies(site)) == (site.server.release >= (4, 0))
    assert {"collecting.start", "collecting.stop"} <= set(AuditEntry.objects.values_list("action", flat=True))


@pytest.mark.slow
def test_scans_are_called_enabled_only_if_they_run(broker, site, admin):
    site.declare("capped.dlq", 1, "quorum", **{"x-delivery-limit": 3})
    dialog = open_dialog(site, admin, "capped.dlq")
    assert ("Before RabbitMQ 4.3" in dialog.text) == (broker.release < (4, 3))
    page = dialog.press("Save")
    assert "can’t follow capped.dlq" in page.text
    assert "Enabled" not in page.text
    options = {"raise_delivery_counts": "on"} if broker.release < (4, 3) else {}
    assert "stay in RabbitMQ" in open_dialog(site, admin).press("Follow", **options).text
    site.poll()
    site.run_due_scans()
    assert (site.count_scanned(QUEUE), site.count_scanned("capped.dlq")) == (3, None)


def test_a_default_quorum_queue_is_followed_at_the_first_try(site, admin):
    site.poll()
    place = urlencode({"vhost": site.vhost, "name": QUEUE})
    url = f"/brokers/{site.broker.pk}/dead-letters"
    assert Page.open(client_of(admin), f"{url}/limit-policy/notice?{place}").text == ""
    dialog = Page.open(client_of(admin), f"{url}/queue?{place}").follow("Follow this queue…")
    page = dialog.press("Follow")
    if site.server.release < (4, 3):
        assert "To follow it, select “Allow raising delivery counts”" in dialog.text
        assert "To continue, select “Allow raising delivery counts”" in page.text
        page = page.press("Follow", raise_delivery_counts="on")
    assert f"Following {QUEUE}. Messages stay in RabbitMQ." in page.text
    site.run_due_scans()
    assert site.count_scanned(QUEUE) == 3


def test_declining_the_policy_names_the_option_and_a_replay_doesnt_hide_the_reason(site, admin):
    if site.server.release < (4, 3):
        pytest.skip("Peeks need another confirmation first.")
    site.poll()
    page = open_dialog(site, admin).press("Follow", scan_policy="")
    assert "To continue, select “Remove the delivery limit”" in page.text
    assert "yet. To continue" in page.press("Follow").text
    assert not list_policies(site)

    source = build_queue_lock_key(site.broker.pk, site.vhost, QUEUE)
    Job.objects.create(kind="replay", broker=site.broker, source=source, state="paused", created_ms=1)
    site.run_due_scans(DAY_MS)
    assert site.broker.auto_scan_queues.get(queue=QUEUE).attempted_ms
    assert get_auto_scan_status(site.broker, site.vhost, QUEUE).needs_policy


@pytest.mark.slow
def test_a_pattern_collects_only_the_queues_that_were_shown(site, admin):
    site.poll()
    form = Page.open(client_of(admin), f"/settings/automatic-scans/add?broker={site.broker.pk}")
    dialog = form.press("Continue", vhost=site.vhost)
    site.declare("later.dlq", 2)
    site.declare("expiring.dlq", 1, **{"x-expires": 600_000})
    site.poll()
    dialog.press("Start moving messages", mode="collect")
    collect_now(site.broker)
    site.run_due_scans()
    assert (site.count(QUEUE)[0], site.count("later.dlq")[0]) == (0, 2)
    page = Page.open(client_of(admin), "/settings/messages")
    assert "1 queue waiting for confirmation" in page.text
    open_dialog(site, admin, "later.dlq").press("Start moving messages")
    collect_now(site.broker)
    assert site.count("later.dlq")[0] == 0


@pytest.mark.slow
def test_an_excluded_queue_is_never_collected(site, admin):
    for name in ("a,b.dlq", "audit.dlq", "other.dlq"):
        site.declare(name, 2)
    site.poll()
    api, settings = make_api_client(admin), "/settings/messages"
    form = Page.open(client_of(admin), f"/settings/automatic-scans/add?broker={site.broker.pk}")
    dialog = form.press("Continue", vhost=site.vhost, include="a[,]b.dlq, a*, orders*", exclude="audit.*")
    dialog.press("Start moving messages", mode="collect")
    [rule] = api.get(RULES)["items"]
    assert (rule["queue"], rule["include"], rule["exclude"]) == ("", ["a*", "a,b.dlq", "orders*"], ["audit.*"])
    same = {"broker_id": site.broker.pk, "vhost": site.vhost, "include": rule["include"][::-1], "exclude": "audit.*"}
    assert api.call("POST", RULES, same | {"mode": "collect"}).json()["id"] == rule["id"]
    confirmed = {"mode": "collect", "queues": [{"vhost": site.vhost, "queue": "audit.dlq"}]}
    assert "doesn’t match the rule" in api.call("POST", RULES, same | confirmed).json()["detail"]
    collect_now(site.broker)
    site.run_due_scans()
    assert [site.count(name)[0] for name in ("a,b.dlq", QUEUE, "audit.dlq", "other.dlq")] == [0, 0, 2, 2]
    assert site.count_scanned("audit.dlq") is None
    assert "Except audit.*" in Page.open(client_of(admin), settings).text
    second = form.press("Continue", vhost=site.vhost, exclude="orders*")
    assert f"Another pattern still moves the messages of {QUEUE}" in second.text


@pytest.mark.slow
def test_the_api_previews_confirms_and_stops(site, admin, monkeypatch):
    api = make_api_client(admin)
    site.declare("orders", 0, "quorum", **{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": QUEUE})
    site.poll()
    preview = f"/automatic-scans/preview?broker_id={site.broker.pk}&vhost={site.vhost}"
    assert make_api_client(make_user("leo", Role.OPERATOR)).call("GET", preview).status_code == 403
    [found] = api.get(preview)["queues"]
    assert (found["queue"], found["ready"], found["collect"]["reason"]) == (QUEUE, 3, None)
    scope = {"broker_id": site.broker.pk, "vhost": site.vhost}

    def confirm(queue, **options):
        queues = [{"vhost": site.vhost, "queue": queue}]
        return api.call("POST", RULES, {**scope, "mode": "collect", "queues": queues, **options})

    assert [confirm(queue, allow_policy=True).status_code for queue in ("orders", "missing")] == [409, 409]
    if site.server.release >= (4, 3):
        assert "allow_policy" in confirm(QUEUE).text
    assert (api.get(RULES)["items"], list_policies(site)) == ([], [])
    with monkeypatch.context() as patch:
        patch.setattr("dashboard.messages.actions.auto_scans.SET_UP_WITHIN_S", -1)
        assert "set up 0 of 1 queue. Confirm again" in confirm(QUEUE, allow_policy=True).text
    rule = confirm(QUEUE, allow_policy=True).json()
    assert api.call("POST", RULES, scope).json() == rule
    collect_now(site.broker)
    [listed] = api.get("/automatic-scans/queues")["items"]
    assert (listed["mode"], listed["collected"]) == ("collect", 3)
    assert api.call("DELETE", f"{RULES}/{rule['id']}?put_back=true").status_code == 204
    run_job_inline(Job.objects.get(kind="replay"))
    site.assert_intact(QUEUE)


@pytest.mark.slow
def test_without_the_policymaker_tag_the_dialog_links_to_the_command(broker, site, admin):
    site.declare("orders", 0, "quorum", **{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": QUEUE})
    user, password = broker.make_monitoring_user(site.vhost)
    try:
        broker.api("PUT", f"permissions/{site.vhost}/{user}", {"configure": ".*", "write": ".*", "read": ".*"})
        site.broker = register_test_broker(replace(broker, username=user, password=password), "hosted")
        site.poll()
        dialog = open_dialog(site, admin, mode="collect")
        if broker.release >= (4, 3):
            assert "rabbitmqctl set_operator_policy" in dialog.follow("Remove the limit yourself…").text
            assert "Start moving messages" not in dialog.text
        else:
            dialog.press("Start moving messages")
            collect_now(site.broker)
            assert load_collected_counts(site.broker) == {(site.vhost, QUEUE): 3}
    finally:
        broker.delete_user(user)
