"""The list of shovels and federation links, on a fake broker with both plugins."""

from collections.abc import Iterator
from typing import Any

import pytest

from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from tests.brokers.polling.conftest import Poll
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import SimulatedCluster, simulated_cluster
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

FAR = "amqps://mover:hush@far.invalid/archive"
SHOVELS = [
    {
        "name": "archive",
        "vhost": "shop",
        "state": "running",
        "src_uri": "amqp:///shop",
        "src_queue": "orders",
        "dest_uri": FAR,
        "dest_queue": "old-orders",
        "forwarded": 1234,
        "remaining": "unlimited",
    },
    {"name": "rescue", "vhost": "shop", "state": "terminated", "reason": '"far.invalid refused the login"'},
]
DECLARED = [
    {
        "name": "rescue",
        "vhost": "shop",
        "value": {"src-uri": FAR, "src-queue": "lost", "dest-uri": FAR, "dest-queue": "found"},
    }
]
LINKS = [
    {
        "id": "a1",
        "vhost": "billing",
        "upstream": "paris",
        "node": "rabbit@localhost",
        "status": "running",
        "uri": FAR,
        "exchange": "invoices",
        "upstream_exchange": "invoices-fr",
    }
]


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with simulated_cluster() as one:
        one.declare("orders", vhost="shop")
        one.declare("bills", vhost="billing")
        one.refuses = {
            "/api/shovels": (200, SHOVELS),
            "/api/parameters/shovel": (200, DECLARED),
            "/api/federation-links": (200, LINKS),
        }
        yield one


@pytest.fixture
def depot(cluster: SimulatedCluster, read: Poll, tick: Poll) -> Broker:
    broker = make_broker("depot", management_url=cluster.url())
    read(broker)
    tick(broker)
    return broker


def listed(person: User, broker: Broker, **query: str) -> Page:
    """Return the page once the broker has responded."""
    client = signed_in(person)

    def answered() -> Page | None:
        page = Page.open(client, f"/brokers/{broker.pk}/shovels", **query)
        return None if "has not responded yet" in page.text else page

    page = wait_until(answered, 60, "the broker answers")
    assert page is not None
    return page


def items(person: User, broker: Broker) -> dict[str, Any]:
    api = make_api_client(person)
    found = wait_until(lambda: api.get(f"/brokers/{broker.pk}/shovels")["items"], 60, "the broker answers")
    return {one["name"]: one for one in found}


def test_failed_links_are_listed_first(depot: Broker) -> None:
    page = listed(make_user("viewer", Role.VIEWER), depot)
    assert [name for name in page.links if name in {"archive", "paris", "rescue"}] == ["rescue", "archive", "paris"]
    assert "shovel: far.invalid refused the login" in page.text
    assert "orders this broker old-orders amqps://far.invalid/archive 1,234" in page.text
    assert "hush" not in page.text
    assert page.links["archive"].endswith("name=orders")
    assert page.links["paris"] == f"/brokers/{depot.pk}/exchange?vhost=billing&name=invoices"


def test_list_filters_by_state_and_endpoint_name(depot: Broker) -> None:
    person, every = make_user("viewer", Role.VIEWER), {"archive", "paris", "rescue"}
    assert listed(person, depot, failed="true").links.keys() & every == {"rescue"}
    assert listed(person, depot, name="INVOICES-FR").links.keys() & every == {"paris"}


def test_api_returns_null_for_unreported_counts(depot: Broker) -> None:
    found = items(make_user("viewer", Role.VIEWER), depot)
    assert {name: (one["state"], one["moved"], one["remaining"]) for name, one in found.items()} == {
        "rescue": ("failed", None, None),
        "archive": ("running", 1234, None),
        "paris": ("running", None, None),
    }


def test_vhost_viewer_sees_no_hosts_or_failure_reasons(depot: Broker) -> None:
    page = listed(make_user("limited", (Role.VIEWER, depot, "shop")), depot)
    assert "old-orders another broker" in page.text
    assert "Viewing the reason requires access to the whole broker." in page.text
    assert "far.invalid" not in page.text
    assert "paris" not in page.text


def test_shovels_are_listed_without_access_to_their_definitions(cluster: SimulatedCluster, depot: Broker) -> None:
    cluster.refuses["/api/parameters/shovel"] = (401, {"error": "not_authorised", "reason": "Not policymaker user"})
    found = items(make_user("viewer", Role.VIEWER), depot)
    assert (found["archive"]["source"], found["rescue"]["source"]) == ("orders", "")


def test_broker_error_is_not_reported_as_missing_plugin(cluster: SimulatedCluster, depot: Broker) -> None:
    cluster.refuses["/api/shovels"] = (500, {"error": "Internal Server Error"})
    page = listed(make_user("limited", (Role.VIEWER, depot, "shop")), depot)
    assert "depot: The request failed." in page.text
    assert "rabbitmq-plugins" not in page.text


def test_blocked_and_throttled_shovels_are_not_listed_as_stopped(cluster: SimulatedCluster, depot: Broker) -> None:
    busy = [{"name": f"to-{state}", "vhost": "shop", "state": state} for state in ("blocked", "flow")]
    cluster.refuses["/api/shovels"] = (200, [*SHOVELS, *busy])
    user = make_user("v", Role.VIEWER)
    api, url = make_api_client(user), f"/brokers/{depot.pk}/shovels"
    wait_until(lambda: api.get(url)["total"] == 5, 30, "the broker has answered")
    states = {item["name"]: item["state"] for item in api.get(url)["items"]}
    assert (states["to-blocked"], states["to-flow"]) == ("blocked", "flow")
    assert [item["name"] for item in api.get(f"{url}?failed=true")["items"]] == ["rescue"]
    text = Page.open(signed_in(user), url).text
    assert "Blocked" in text
    assert "the destination’s memory or disk alarm" in text
