"""What somebody gets of a list who sees only some vhosts: nothing of the others, in no total and on no page."""

import pytest

from dashboard.gateway import vhost_filter
from dashboard.gateway.routes import Needs, route_of

QUEUES = [{"name": f"q{number}", "vhost": "mine" if number % 3 else "theirs"} for number in range(9)]


def test_pages_and_totals_count_what_is_left():
    left = vhost_filter.items(QUEUES, "queues", lambda vhost: vhost == "mine")
    page = vhost_filter.page(left, {"page": "2", "page_size": "4"})
    assert [one["name"] for one in page["items"]] == ["q7", "q8"]
    assert (page["total_count"], page["filtered_count"], page["page_count"], page["item_count"]) == (6, 6, 2, 2)


@pytest.mark.parametrize("asked", [{"page": "3"}, {"page": "0"}, {"page": "x"}, {"page_size": "501"}])
def test_a_page_that_is_not_there_is_refused(asked):
    with pytest.raises(ValueError, match="page"):
        vhost_filter.page(QUEUES, asked)


def test_an_overview_has_the_totals_of_the_vhosts_that_are_seen():
    whole = {"rabbitmq_version": "4.0.5", "queue_totals": {"messages": 70}, "node": "rabbit@secret"}
    busy = {"name": "a", "messages": 3, "message_stats": {"publish": 5, "publish_details": {"rate": 0.5}}}
    assert vhost_filter.overview(whole, [busy, busy, {"name": "new"}], {"queues": 2}) == {
        "rabbitmq_version": "4.0.5",
        "queue_totals": {"messages": 6},
        "message_stats": {"publish": 10, "publish_details": {"rate": 1.0}},
        "object_totals": {"queues": 2},
    }


@pytest.mark.parametrize(
    ("method", "address", "needs"),
    [
        ("GET", "queues", Needs.SEE_ITEMS),
        ("GET", "queues/mine/orders", Needs.SEE),
        ("GET", "definitions", Needs.ADMINISTER),
        ("DELETE", "queues/mine/orders/contents", Needs.PURGE),
        ("PUT", "queues/mine/orders", Needs.MANAGE),
        ("PUT", "parameters/shovel/mine/s", Needs.ADMINISTER),
        ("PUT", "permissions/mine/ada", Needs.ADMINISTER),
        ("DELETE", "connections/127.0.0.1:5 -> 127.0.0.1:6", Needs.CLOSE),
    ],
)
def test_each_call_takes_its_right(method, address, needs):
    route, _ = route_of(method, address.split("/"))
    assert route.needs is needs


@pytest.mark.parametrize("address", ["reset", "trace-files", "config/effective", ""])
def test_what_is_not_known_is_not_passed_on(address):
    assert route_of("POST", address.split("/")) is None
    assert route_of("GET", address.split("/")) is None
