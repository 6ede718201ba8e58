"""Tests for filtering gateway responses by vhost, and for the permission that each route requires."""

import pytest

from dashboard.integrations.gateway import vhost_filter
from dashboard.integrations.gateway.routes import RouteRequirement, find_route

QUEUES = [{"name": f"q{number}", "vhost": "mine" if number % 3 else "theirs"} for number in range(9)]


def test_pagination_counts_only_visible_items():
    left = vhost_filter.filter_visible_items(QUEUES, "queues", lambda vhost: vhost == "mine")
    page = vhost_filter.paginate_items(left, {"page": "2", "page_size": "4"})
    assert [one["name"] for one in page["items"]] == ["q7", "q8"]
    assert (page["total_count"], page["filtered_count"], page["page_count"], page["item_count"]) == (6, 6, 2, 2)


@pytest.mark.parametrize("asked", [{"page": "3"}, {"page": "0"}, {"page": "x"}, {"page_size": "501"}])
def test_invalid_page_is_rejected(asked):
    with pytest.raises(ValueError, match="page"):
        vhost_filter.paginate_items(QUEUES, asked)


def test_overview_totals_include_only_visible_vhosts():
    whole = {"rabbitmq_version": "4.0.5", "queue_totals": {"messages": 70}, "node": "rabbit@secret"}
    busy = {"name": "a", "messages": 3, "message_stats": {"publish": 5, "publish_details": {"rate": 0.5}}}
    assert vhost_filter.build_overview(whole, [busy, busy, {"name": "new"}], {"queues": 2}) == {
        "rabbitmq_version": "4.0.5",
        "queue_totals": {"messages": 6},
        "message_stats": {"publish": 10, "publish_details": {"rate": 1.0}},
        "object_totals": {"queues": 2},
    }


@pytest.mark.parametrize(
    ("method", "address", "needs"),
    [
        ("GET", "queues", RouteRequirement.SEE_ITEMS),
        ("GET", "queues/mine/orders", RouteRequirement.SEE),
        ("GET", "definitions", RouteRequirement.ADMINISTER),
        ("DELETE", "queues/mine/orders/contents", RouteRequirement.PURGE),
        ("PUT", "queues/mine/orders", RouteRequirement.MANAGE),
        ("PUT", "parameters/shovel/mine/s", RouteRequirement.ADMINISTER),
        ("PUT", "permissions/mine/ada", RouteRequirement.ADMINISTER),
        ("DELETE", "connections/127.0.0.1:5 -> 127.0.0.1:6", RouteRequirement.CLOSE),
    ],
)
def test_route_requires_the_expected_permission(method, address, needs):
    route, _ = find_route(method, address.split("/"))
    assert route.needs is needs


@pytest.mark.parametrize("address", ["reset", "trace-files", "config/effective", ""])
def test_unknown_paths_have_no_route(address):
    assert find_route("POST", address.split("/")) is None
    assert find_route("GET", address.split("/")) is None
