"""Parsing shovels and federation links, and listing them on a real broker."""

import pytest
from django.test import Client

from brokers.rabbitmq.management.links import (
    FederationLinkInfo,
    LinkState,
    ShovelInfo,
    ShovelParameter,
    build_federation_links,
    build_shovel_links,
)
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import Poll, register
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, read_html

VALUE = {
    "src-queue": "orders",
    "src-uri": "amqp:///%2F",
    "dest-queue": "archive",
    "dest-uri": ["amqps://u:secret@far/x?a=b"],
}


def has_shovels(broker: TestBroker) -> bool:
    return broker.api("GET", "shovels", expect=(404, 406)) is not None


def test_failed_shovel_shows_its_uris_without_passwords() -> None:
    told = ShovelInfo(name="move", vhost="/", state="terminated", reason='"failed to connect"')
    [one] = build_shovel_links([told], [ShovelParameter(name="move", vhost="/", value=VALUE)])
    assert (one.state, one.reason) == (LinkState.FAILED, "failed to connect")
    assert (one.source, one.target, one.target_uri) == ("orders", "archive", "amqps://far/x")
    assert one.local_queue_or_exchange == ("queue", "orders")


@all_cases(
    "state, blocked_status, expected",
    [
        ("blocked", "blocked", LinkState.BLOCKED),
        ("running", "blocked", LinkState.BLOCKED),
        ("flow", "flow", LinkState.FLOW),
        ("running", None, LinkState.RUNNING),
        ("terminated", "blocked", LinkState.FAILED),
        ("a-future-state", None, LinkState.UNKNOWN),
    ],
)
def test_only_a_terminated_shovel_is_shown_as_failed(
    state: str, blocked_status: str | None, expected: LinkState
) -> None:
    [one] = build_shovel_links([ShovelInfo(name="move", vhost="/", state=state, blocked_status=blocked_status)], [])
    assert one.state is expected


@all_cases(
    "uri",
    [
        "amqp://u:s3cret@far/x",
        "amqp://u:s3cret?s3cret@far",
        "amqp://u:a@s3cret/s3cret?s3cret@far",
        "amqps://far?keyfile=k.pem&password=s3cret",
        "amqps://u:s3cret@far?password=a@s3cret",
    ],
)
def test_shovels_and_federation_links_never_expose_passwords(uri: str) -> None:
    reason = f'{{failed_to_connect,<<"{uri}">>}}'
    failed = ShovelInfo(name="move", vhost="/", state="terminated", reason=reason)
    links = build_shovel_links([failed], [ShovelParameter(name="move", vhost="/", value={**VALUE, "dest-uri": uri})])
    links += build_federation_links([FederationLinkInfo(id="a", vhost="/", status="error", error=reason, uri=uri)])
    assert len(links) == 2
    assert "s3cret" not in repr(links)


def test_shovel_without_a_status_is_shown_as_starting() -> None:
    [one] = build_shovel_links([], [ShovelParameter(name="move", vhost="/", value=VALUE)])
    assert (one.state, one.source) == (LinkState.STARTING, "orders")


def test_uri_without_a_vhost_does_not_mean_the_shovels_vhost() -> None:
    [one] = build_shovel_links([], [ShovelParameter(name="move", vhost="shop", value={**VALUE, "src-uri": "amqp://"})])
    assert one.local_queue_or_exchange is None
    values = OPERATIONS["shovel.declare"].validate_input_with_defaults(
        {"vhost": "a/b", "name": "move", "source_queue": "x", "target_queue": "y"}
    )
    assert values["source_uri"] == "amqp:///a%2Fb"


def test_failed_federation_link_includes_its_reason() -> None:
    told = FederationLinkInfo(id="a", vhost="/", upstream="far", status="error", error='{auth_failure,"NO"}', queue="q")
    [one] = build_federation_links([told])
    assert (one.state, one.reason, one.local_queue_or_exchange) == (LinkState.FAILED, "auth_failure,NO", ("queue", "q"))


@pytest.mark.django_db(transaction=True)
def test_running_shovel_is_listed_and_can_be_restarted(
    any_broker: TestBroker, vhost: str, read: Poll, tick: Poll
) -> None:
    if not has_shovels(any_broker):
        pytest.skip("This broker has no shovels.")
    shop = register(any_broker)
    read(shop)
    tick(shop)
    admin = make_user("root", Role.ADMINISTRATOR)
    api, client = make_api_client(admin), Client()
    client.force_login(admin)
    for name in ("orders", "archive"):
        any_broker.api("PUT", f"queues/{vhost}/{name}", {})
    value = {
        "src-uri": f"amqp:///{vhost}",
        "src-queue": "orders",
        "dest-uri": f"amqp:///{vhost}",
        "dest-queue": "archive",
    }
    any_broker.api("PUT", f"parameters/shovel/{vhost}/move", {"value": value})
    page = f"/brokers/{shop.pk}/shovels?vhost={vhost}"
    wait_until(lambda: [one["state"] for one in api.get(page)["items"]] == ["running"], 60, "the shovel runs")
    told = read_html(client.get(page))
    assert "Restart shovels…" in told
    assert "Edit shovel" in Page(client.get(page)).follow("move").text
    question = Page(client.post(page.replace("?", "/chosen?"), {"operation": "shovel.restart", "all": "1"}))
    assert "Restarted " in question.press("Restart 1 shovel or federation link").text


@pytest.mark.gate
@pytest.mark.django_db(transaction=True)
def test_page_names_the_missing_plugin(broker: TestBroker, read: Poll, tick: Poll) -> None:
    if has_shovels(broker):
        pytest.skip("This broker has shovels.")
    shop = register(broker)
    read(shop)
    tick(shop)
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    address = f"/brokers/{shop.pk}/shovels"
    remedy = "rabbitmq-plugins enable rabbitmq_shovel_management"
    wait_until(lambda: remedy in read_html(client.get(address)), 30, "the page names the plugin")
    assert client.get(address).context["list"].cells["page.all"].text == "—"
