"""A revocation closes the connections that lose their vhost or their queue, and checks afterward."""

import io
import json

import pika
import pytest
from django.core.management import call_command

from dashboard.access.actions import plans
from dashboard.accounts.models import AuditEntry, Grant, Role
from dashboard.integrations.cli.main import run_command_if_remote
from tests.support.builders import make_user
from tests.support.messages.dead_letters import run_job_inline
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in


@pytest.mark.gate
def test_consumers_get_nothing_after_a_revocation(feed):
    colleague, elsewhere = feed.place.user("colleague"), feed.place.vhost("elsewhere")
    feed.place.permit(colleague, feed.vhost, read=".*")
    feed.place.permit(feed.user, elsewhere)
    early, unaffected = feed.connect(), [feed.connect("other", user=colleague), feed.connect("", vhost=elsewhere)]
    feed.assert_is_reading(early)
    _, page = feed.open_plan()
    assert f"1 connection from {feed.user} to {feed.vhost}" in page.text
    assert f"Closes 1 connection of {feed.user}" in page.text
    late = feed.connect()

    page = page.press("Apply 1 change")

    for client in (early, late):
        feed.assert_gets_nothing(client)
        assert "Access revoked in Warren by root" in client.close_reason
    feed.assert_is_reading(unaffected[0], "other")
    assert not unaffected[1].close_reason
    assert "Closed 2 connections." in page.text
    assert "Still open" not in page.text
    assert feed.user not in feed.list_readers()
    entry = AuditEntry.objects.get(action="connection.close")
    assert (entry.who, entry.vhost, entry.subject) == ("root", feed.vhost, f"2 connections of user {feed.user}")


@pytest.mark.slow
def test_connections_that_a_plan_leaves_open_can_be_closed_with_the_permission(any_feed):
    feed, client = any_feed, any_feed.connect()
    _, page = feed.open_plan({**feed.revocation, "operation": "set_permissions", "write": ""})

    page = page.press("Apply 1 change")

    feed.assert_is_reading(client)
    assert f"Still open: 1 connection from {feed.user}" in page.text
    operator = make_user("olga", (Role.OPERATOR, feed.place.broker))
    browser = signed_in(operator)
    assert "with the “Close connections” permission" in Page.open(browser, page.path).text
    assert browser.post(page.links["Close connections…"]).status_code == 403
    Grant.objects.filter(user=operator).update(may_close=True)
    dialog = Page.open(browser, page.path).follow("Close connections…")
    assert "A client that reconnects gets only its current permissions." in dialog.text
    feed.assert_is_reading(client)
    dialog.press("Close 1 connection")
    feed.assert_gets_nothing(client)
    assert "No connection has the old access now." in Page.open(browser, page.path).text


@pytest.mark.slow
def test_closing_names_temporary_queues_and_needs_no_consent_for_them(feed):
    shown = [feed.connect("replies", exclusive=True), feed.connect("events", auto_delete=True)]
    colleague = feed.place.user("colleague")
    feed.place.permit(colleague, feed.vhost, ".*", ".*", ".*")
    sharing = feed.connect("shared", auto_delete=True)
    feed.connect("shared", user=colleague)
    feed.wait_for_statistics(consumers=4)
    _, page = feed.open_plan()
    assert "Closing deletes 2 temporary queues with any messages: events, replies." in page.text
    late = feed.connect("late", exclusive=True)

    page.press("Apply 1 change")

    wait_until(lambda: all(one.close_reason for one in (*shown, sharing, late)), 10, "the connections close")
    assert {one["name"] for one in feed.real.api("GET", f"queues/{feed.vhost}")} == {"feed", "other", "shared"}


@pytest.mark.slow
def test_a_job_closes_connections_but_spares_messages_that_arrived_later(any_feed, monkeypatch):
    feed = any_feed
    monkeypatch.setattr(plans, "AT_ONCE", 1)
    client, plan = feed.connect(), feed.place.plan({**feed.revocation, "operation": "set_permissions", "write": ""})
    with pika.BlockingConnection(feed.build_parameters()) as owner:
        channel = owner.channel()
        channel.confirm_delivery()
        channel.queue_declare("inbox", exclusive=True)
        preview = feed.apply_by_api(plan, close_connections=True, dry_run=True)["preview"]
        assert [(one["name"], one["messages"]) for one in preview["losses"]] == [("inbox", 0)]
        result = feed.apply_by_api(plan, close_connections=True, confirmation=preview["confirmation"])
        assert result["state"] == "applying"
        with feed.real.connect(feed.vhost) as publisher:
            publisher.channel().basic_publish("", "inbox", b"secret")
        plan.refresh_from_db()

        run_job_inline(plan.job)

        assert channel.basic_get("inbox")[2] == b"secret"
    feed.assert_gets_nothing(client)
    check = feed.api.get(f"{feed.access}/plans/{plan.pk}")["connection_check"]
    assert (check["closed"], len(check["still_open"])) == (1, 1)
    assert "“inbox” would now lose 1 message" in check["error"]
    assert AuditEntry.objects.get(action="connection.close").who == "root"


@pytest.mark.slow
def test_closing_other_connections_needs_consent_for_their_messages(any_feed):
    feed = any_feed
    plan = feed.place.plan({"operation": "change_password", "user": feed.user})
    with pika.BlockingConnection(feed.build_parameters()) as owner:
        channel = owner.channel()
        channel.confirm_delivery()
        channel.queue_declare("inbox", exclusive=True)
        channel.basic_publish("", "inbox", b"order")

        response = feed.api.call("POST", f"{feed.access}/plans/{plan.pk}/apply", {"close_connections": True})

        assert (response.status_code, "inbox" in response.text) == (409, True)
        assert channel.basic_get("inbox")[2] == b"order"


@pytest.mark.slow
def test_only_changes_that_remove_access_close_connections(feed):
    place = {"user": feed.user, "vhost": feed.vhost}
    feed.place.permit(feed.user, feed.vhost, configure="^mine$", read="^(feed|mine)$")
    client = feed.connect("mine", exclusive=True)

    def apply(edit, **body):
        return feed.apply_by_api(feed.place.plan(edit), **{"close_connections": True, **body})["connection_check"]

    assert apply({"operation": "set_permissions", **place, "read": "^(feed|mine|other)$"})["closed"] == 0
    assert apply({"operation": "set_user_tags", "user": feed.user, "tags": ["management"]}) is None
    assert not client.close_reason
    # The definitions don't list the exclusive queue, which is all that the user loses.
    assert apply({"operation": "set_permissions", **place, "read": "^(feed|other)$"})["closed"] == 1
    wait_until(lambda: client.close_reason, 10, "the connection closes")

    client = feed.connect()
    topic = {"operation": "set_topic_permissions", **place, "exchange": "amq.topic", "write": "^eu", "read": "^eu"}
    assert len(apply(topic, close_connections=False)["still_open"]) == 1
    feed.assert_is_reading(client)
    assert apply({"operation": "change_password", "user": feed.user})["closed"] == 1
    feed.assert_gets_nothing(client)


@pytest.mark.slow
def test_deleting_a_user_is_checked_without_an_offer_to_close(feed):
    client = feed.connect()
    _, page = feed.open_plan({"operation": "delete_user", "user": feed.user})
    assert "Close connections" not in page.text

    page = page.press("Apply 2 changes", typed=feed.user)

    feed.assert_gets_nothing(client)
    assert "No connection kept the old access." in page.text


@pytest.mark.slow
def test_command_closes_a_client_that_never_responds(feed, tmp_path):
    frozen = pika.BlockingConnection(feed.build_parameters())
    channel = frozen.channel()
    channel.queue_declare("inbox", exclusive=True)
    channel.basic_consume("feed", lambda *_: None)
    file, output, errors = tmp_path / "plan.json", io.StringIO(), io.StringIO()
    file.write_text(json.dumps([feed.revocation]))

    call_command("access", "apply", feed.place.broker.name, file, stdout=output, stderr=errors)

    assert feed.publish() == 0
    assert "temporary queue with any messages: inbox" in errors.getvalue()
    check = json.loads(output.getvalue())["connection_check"]
    assert (check["closed"], check["still_open"]) == (1, [])
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker):
        channel.start_consuming()


@pytest.mark.slow
def test_an_undone_plan_no_longer_offers_to_close(any_feed):
    feed = any_feed
    feed.connect()
    applied = feed.open_plan({**feed.revocation, "operation": "set_permissions", "write": ""})[1].press(
        "Apply 1 change"
    )
    assert "Close connections…" in applied.links

    applied.press("Undo 1 change…").press("Apply 1 change")

    assert "Close connections…" not in Page.open(feed.browser, applied.path).links


@pytest.mark.slow
def test_remote_command_closes_other_connections_only_on_request(any_feed, live_server, monkeypatch, tmp_path):
    feed, client, file = any_feed, any_feed.connect(), tmp_path / "plan.json"
    monkeypatch.setenv("WARREN_URL", live_server.url)
    monkeypatch.setenv("WARREN_TOKEN", feed.api.token)
    command = ["access", "apply", feed.place.broker.name, str(file)]

    file.write_text(json.dumps([{**feed.revocation, "operation": "set_permissions", "write": ""}]))
    assert run_command_if_remote(command) == 0
    feed.assert_is_reading(client)

    file.write_text(json.dumps([{**feed.revocation, "operation": "set_permissions", "configure": ""}]))
    assert run_command_if_remote([*command, "--close-connections"]) == 0
    feed.assert_gets_nothing(client)
