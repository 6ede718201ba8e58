"""Every answer about access includes the clients that a real broker still serves after a revocation."""

import io
import json
from dataclasses import replace

import pytest
from django.core.management import call_command

from brokers.access.definitions import fetch_users_and_permissions
from brokers.access.live_reading import fetch_live_access
from brokers.detection.detectors.permissions import find_permission_problems
from dashboard.access.queries import permission_cache
from dashboard.accounts.models import Role
from tests.support.builders import make_user
from tests.support.traffic.stream_reader import StalledStream
from tests.support.waiting import wait_until
from tests.support.warren.detectors import build_context
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.slow
CONSUMING = ("revoked_access", "critical", ["feed"])


def test_audit_lists_a_consumer_that_was_revoked_outside_warren(feed):
    client = feed.connect()
    feed.wait_for_statistics(consumers=1)
    assert not feed.list_readers()[feed.user]["live"]
    review = feed.api.call("POST", f"{feed.access}/reviews", {"name": "Q4", "vhost": feed.vhost}).json()

    feed.real.api("DELETE", f"permissions/{feed.vhost}/{feed.user}")
    permission_cache.forget(feed.place.broker.pk)

    feed.assert_is_reading(client)
    assert feed.list_findings() == [CONSUMING]
    reader = feed.list_readers()[feed.user]
    assert (reader["live"], reader["certain"]) == (True, True)
    queue, check = f"vhost={feed.vhost}&queue=feed", "operation=basic.consume"
    for url in (
        f"{feed.access}/object?{queue}",
        f"{feed.access}/object?{queue}&format=csv",
        f"{feed.access}?{check}&{queue}",
        f"{feed.access}?{check}&{queue}&user={feed.user}",
        f"{feed.access}/findings?vhost={feed.vhost}",
        f"{feed.access}/findings?format=csv",
        f"{feed.access}/user?name={feed.user}",
        f"{feed.access}/reviews/{review['id']}/report",
        f"/access?{check}&name=feed&vhost={feed.vhost}",
        f"/access?{check}&name=feed&format=csv",
        f"/access?user={feed.user}",
    ):
        text = feed.browser.get(url).getvalue().decode()
        assert f"{feed.user} is still consuming from" in text, url
        assert f"{feed.user} has no permissions in any vhost" not in text, url
    for user in ("", feed.user):
        exported = feed.browser.get(f"{feed.access}?{check}&{queue}&user={user}&format=csv").getvalue().decode()
        assert f"{feed.user},yes," in exported
    # The user isn't consuming from this queue, so its access is unknown and doesn't count.
    other = Page.open(feed.browser, f"{feed.access}/object", vhost=feed.vhost, queue="other").text
    assert "access to this queue. The result for some users is unknown." in other
    output, broker = io.StringIO(), feed.place.broker
    with pytest.raises(SystemExit, match="1"):
        call_command(
            "access",
            "may",
            feed.user,
            feed.vhost,
            "basic.consume",
            "queue=feed",
            f"--broker={broker.name}",
            stdout=output,
        )
    assert "still consuming" in json.loads(output.getvalue())["why"]
    call_command("access", "findings", f"--broker={broker.name}", stdout=output)
    assert f"Critical: {feed.user} is still consuming from feed" in output.getvalue()
    problems = [one for one in find_permission_problems(build_context(broker)).findings if one.name == feed.user]
    assert [(one.links[0][0], one.needs_action) for one in problems] == [("Close connections…", False)]
    second = find_permission_problems(replace(build_context(broker), previous=problems))
    assert [one.name for one in second.findings if one.needs_action] == [feed.user]


def test_audit_lists_a_consumer_after_a_revocation_outside_warren(feed):
    client, allowed = feed.connect(), feed.connect("other")
    feed.wait_for_statistics(consumers=2)
    assert CONSUMING not in feed.list_findings()

    feed.place.permit(feed.user, feed.vhost, read="^other$")

    feed.assert_is_reading(client)
    feed.browser.post("/access/read")
    assert CONSUMING in feed.list_findings()
    assert feed.list_readers()[feed.user]["live"]
    findings = f"{feed.access}/findings"
    local = Page.open(signed_in(make_user("milo", (Role.OPERATOR, feed.place.broker, feed.vhost))), findings)
    assert "Closing requires the “Close connections” permission." in local.text
    stranger = signed_in(make_user("nina", (Role.OPERATOR, feed.place.broker, feed.place.vhost("mail"))))
    assert feed.user not in Page.open(stranger, findings).text
    assert stranger.get(f"{feed.access}/user?name={feed.user}").status_code == 404
    assert stranger.get(f"{feed.access}/close?user={feed.user}&vhost={feed.vhost}").status_code == 404

    Page.open(feed.browser, findings, user=feed.user).follow("Close connections…").press("Close 1 connection")

    feed.assert_gets_nothing(client)
    feed.assert_is_reading(allowed, "other")
    assert CONSUMING not in feed.list_findings()
    assert feed.user not in feed.list_readers()


def test_a_permission_that_is_newer_than_the_cache_is_no_finding(any_feed):
    feed = any_feed
    feed.place.permit(feed.user, feed.vhost)
    outdated = fetch_users_and_permissions(feed.place.broker)
    feed.place.permit(feed.user, feed.vhost, read="^feed$")
    feed.connect()
    feed.wait_for_statistics(consumers=1)

    assert not fetch_live_access(feed.place.broker, outdated).list_clients(feed.user)


def test_stream_consumers_are_listed(feed):
    feed.real.skip_without("rabbitmq_stream_management")
    stream = StalledStream(replace(feed.real, username=feed.user, password="first"), feed.vhost, "log", "group")
    stream.start()
    try:
        feed.place.permit(feed.user, feed.vhost, ".*", ".*", "^feed$")
        permission_cache.forget(feed.place.broker.pk)
        wait_until(lambda: ("revoked_access", "critical", ["log"]) in feed.list_findings(), 40, "the finding appears")
        feed.place.permit(feed.user, feed.vhost, ".*", ".*", ".*")
        plan = feed.place.plan({**feed.revocation, "operation": "set_permissions", "read": "^feed$"})
        assert feed.apply_by_api(plan)["connection_check"]["closed"] == 1
    finally:
        stream.stop()
