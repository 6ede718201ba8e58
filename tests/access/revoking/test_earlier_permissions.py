"""A connection can keep any permission that its user has had since it opened."""

import pytest

from brokers.access.history import record_access_changes
from brokers.access.state import fetch_records
from brokers.core import by_broker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page

pytestmark = pytest.mark.gate


def test_answer_is_complete_only_if_the_history_rules_out_a_connected_user(any_feed):
    feed, broker = any_feed, any_feed.place.broker

    def connect():
        client = feed.connect("")
        wait_until(lambda: feed.real.api("GET", f"vhosts/{feed.vhost}/connections"), 30, "the connection is listed")
        return client

    def ask(exchange):
        by_broker.clear_broker_caches()
        answer = feed.api.get(f"{feed.access}/who?vhost={feed.vhost}&operation=basic.publish&exchange={exchange}")
        certain = next((one["certain"] for one in answer["allowed"] if one["name"] == feed.user), "unlisted")
        return certain, answer["complete"], feed.user in answer["note"]

    feed.place.permit(feed.user, feed.vhost, write="^amq.direct$")
    first = connect()
    record_access_changes(broker, fetch_records(broker))
    assert ask("amq.fanout") == (False, False, False)
    who = f"{feed.access}/who?vhost={feed.vhost}&queue=feed&operation="
    assert feed.user in feed.api.get(f"{who}basic.consume")["note"]
    assert (feed.user, False) in {(one["name"], one["certain"]) for one in feed.api.get(f"{who}basic.get")["allowed"]}
    tab = Page.open(feed.browser, f"{feed.access}/object", vhost=feed.vhost, queue="feed").text
    assert f"{feed.user} Unknown Unknown Unknown" in tab
    assert "Incomplete." in tab

    first.stop()
    wait_until(lambda: not feed.real.api("GET", f"vhosts/{feed.vhost}/connections"), 30, "the connection is gone")
    connect()
    assert ask("amq.fanout") == ("unlisted", True, False)

    feed.place.permit(feed.user, feed.vhost, write="^amq.topic$")
    for _ in ("before the history has the change", "after"):
        assert ask("amq.direct") == (False, False, False)
        assert ask("amq.fanout") == ("unlisted", True, False)
        assert ask("amq.topic") == (True, True, False)
        record_access_changes(broker, fetch_records(broker))
