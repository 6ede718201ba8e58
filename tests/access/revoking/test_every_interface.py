"""Whichever way access is revoked, it ends, and the user's other connections stay open."""

import json

import pika
import pytest
from django.core.management import call_command

from dashboard.access.actions import plans
from dashboard.accounts.models import AuditEntry
from tests.support.messages.dead_letters import run_job_inline

pytestmark = pytest.mark.slow
NARROW = {"configure": ".*", "write": ".*", "read": "^other$"}


def post(feed, path, body):
    response = feed.api.call("POST", f"/brokers/{feed.place.broker.pk}/{path}", body)
    assert response.status_code == 200, response.content
    return response.json()


def by_plan(feed, permissions):
    edit = {**feed.revocation, "operation": "set_permissions", **permissions} if permissions else feed.revocation
    plan = feed.place.plan(edit)
    feed.apply_by_api(plan, expected_messages=0)
    plan.refresh_from_db()
    if plan.job:
        run_job_inline(plan.job)


def by_job(feed, permissions):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(plans, "AT_ONCE", 0)
        by_plan(feed, permissions)


def by_operation(feed, permissions):
    name = "permission.set" if permissions else "permission.delete"
    post(feed, f"operations/{name}", {"vhost": feed.vhost, "user": feed.user, **(permissions or {})})


def by_import(feed, permissions):
    post(feed, "definitions/import", {"permissions": [{"vhost": feed.vhost, "user": feed.user, **permissions}]})


def call_gateway(feed, method, path, body):
    url = f"/rabbitmq/{feed.place.broker.pk}/api/{path}"
    headers = {"Authorization": f"Bearer {feed.api.token}"}
    response = feed.browser.generic(method, url, json.dumps(body) if body else "", "application/json", headers=headers)
    assert response.status_code < 300, response.content


def by_gateway(feed, permissions):
    call_gateway(feed, "PUT" if permissions else "DELETE", f"permissions/{feed.vhost}/{feed.user}", permissions)


def by_gateway_import(feed, permissions):
    call_gateway(
        feed, "POST", "definitions", {"permissions": [{"vhost": feed.vhost, "user": feed.user, **permissions}]}
    )


@pytest.mark.parametrize("revoke", [by_plan, by_job, by_operation, by_gateway])
def test_losing_the_vhost_closes_connections_despite_their_messages(any_feed, revoke):
    feed = any_feed
    client = feed.connect()
    owner = pika.BlockingConnection(feed.build_parameters())
    channel = owner.channel()
    channel.confirm_delivery()
    channel.queue_declare("inbox", exclusive=True)
    channel.basic_publish("", "inbox", b"order")

    revoke(feed, None)

    feed.assert_gets_nothing(client)
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker):
        owner.sleep(10)
    assert AuditEntry.objects.get(action="connection.close").who == "root"


@pytest.mark.parametrize("revoke", [by_plan, by_operation, by_import, by_gateway, by_gateway_import])
def test_losing_a_queue_closes_only_its_consumers(feed, revoke):
    early, other, idle = feed.connect(), feed.connect("other"), feed.connect("")
    feed.wait_for_statistics(consumers=2)
    # RabbitMQ doesn't list this consumer yet.
    late = feed.connect()

    revoke(feed, NARROW)

    for client in (early, late):
        feed.assert_gets_nothing(client)
    feed.assert_is_reading(other, "other")
    assert not idle.close_reason


def test_undoing_a_grant_revokes_it(any_feed):
    feed = any_feed
    user = feed.place.user("guest")
    entry = post(feed, "operations/permission.set", {"vhost": feed.vhost, "user": user, **NARROW})["entry"]
    client = feed.connect("other", user=user)
    preview = post(feed, "operations/undo", {"entry": entry, "dry_run": True})["preview"]
    assert f"Closes 1 connection of {user}" in " ".join(preview["notes"])

    assert "Closed 1 connection." in post(feed, "operations/undo", {"entry": entry})["sentence"]

    feed.assert_gets_nothing(client, "other")


def test_import_has_the_warnings_of_a_plan(any_feed, tmp_path, capsys):
    feed = any_feed
    client = feed.connect()
    feed.wait_for_statistics(consumers=1)
    own = feed.place.broker.acting_username or feed.place.broker.username
    feed.place.permit(own, feed.vhost, ".*", ".*", ".*")
    definitions = {
        "users": [{"name": feed.user, "tags": ["administrator"]}],
        "permissions": [{"vhost": feed.vhost, "user": user, **NARROW} for user in (feed.user, own)],
    }
    notes = str(post(feed, "definitions/import?dry_run=true", definitions)["preview"])
    for text in (f"Warren signs in as {own}", "becomes an administrator", f"Closes 1 connection of {feed.user}"):
        assert text in notes
    feed.assert_is_reading(client)

    file = tmp_path / "definitions.json"
    file.write_text(json.dumps(definitions))
    call_command("definitions", "import", feed.place.broker.name, file)

    assert f"Warren signs in as {own}" in capsys.readouterr().out
    feed.assert_gets_nothing(client)
