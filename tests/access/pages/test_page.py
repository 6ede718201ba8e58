"""The permission check form and the matrix of users and vhosts."""

import re
from typing import Any

import pytest
from django.test import Client

from brokers.access.models import AccessChange
from brokers.core.clock import now_ms
from brokers.registry.models import Broker
from dashboard.access.queries import permission_cache
from dashboard.accounts.rights import Role
from tests.support.builders import make_broker, make_user
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.cluster import SimulatedCluster
from tests.support.warren.pages import read_html


def page(client: Client, broker: Broker, path: str = "", status: int = 200, **asked: Any) -> str:
    answer = client.get(f"/brokers/{broker.pk}/access{path}", asked)
    assert answer.status_code == status
    return read_html(answer)


def words(html: str) -> str:
    return re.sub(r"\s+", " ", re.sub(r"<[^>]+>", "", html))


def test_permission_check_shows_its_reasons(operator: Client, shop: Broker) -> None:
    asked = {"user": "billing", "operation": "basic.publish", "exchange": "orders", "vhost": "shop"}
    said = words(page(operator, shop, **asked, routing_key="eu.created"))
    assert "Yes. billing can publish to exchange orders with routing key eu.created in vhost shop." in said
    assert "write ^orders matches exchange orders." in said
    assert r"topic write ^eu\. on orders matches routing key eu.created." in said
    said = words(page(operator, shop, **asked, routing_key="us.created"))
    assert "No. billing cannot publish" in said
    assert r"topic write ^eu\. on orders does not match routing key us.created" in said


def test_allowed_routing_keys_are_shown_if_none_is_given(operator: Client, shop: Broker) -> None:
    asked = {"operation": "basic.publish", "exchange": "orders", "vhost": "shop"}
    said = words(page(operator, shop, **asked, user="billing"))
    assert "Only with some routing keys. billing can publish to exchange orders in vhost shop." in said
    assert r"Only with routing keys that match ^eu\.." in said
    said = words(page(operator, shop, **asked))
    assert "2 RabbitMQ users can publish to exchange orders" in said
    assert r"Only with routing keys that match ^eu\.." in said


def test_check_without_a_routing_key_mentions_topic_restrictions(
    operator: Client, shop: Broker, cluster: SimulatedCluster
) -> None:
    _, told = cluster.refuses["/api/definitions"]
    told["topic_permissions"][0]["write"] = r"^(?!secret\.)"
    asked = {"operation": "basic.publish", "exchange": "orders", "vhost": "shop", "user": "billing"}
    assert "Only with some routing keys. billing can publish" in words(page(operator, shop, **asked))


@all_cases(
    ("asked", "says"),
    [
        ({"operation": "queue.purge", "queue": ""}, "Select a vhost in the top bar."),
        ({"operation": "queue.purge", "vhost": "nowhere"}, "There is no vhost"),
        ({"operation": "basic.publish", "exchange": "amq.topic"}, "The name exists in: /, mail, shop"),
        ({"operation": "queue.purge", "user": "billing"}, "Select a vhost in the top bar."),
        ({"operation": "queue.burn", "user": "billing", "vhost": "shop"}, "There is no operation"),
        ({"operation": "connect", "user": "nobody", "vhost": "shop"}, "The broker has no user nobody."),
    ],
)
def test_incomplete_check_explains_the_problem(
    operator: Client, shop: Broker, asked: dict[str, str], says: str
) -> None:
    assert says in words(page(operator, shop, **asked))


def test_all_users_are_checked_if_none_is_given(operator: Client, shop: Broker) -> None:
    # Only one vhost has the queue, so the vhost can be omitted.
    said = words(page(operator, shop, operation="queue.purge", queue="old-orders"))
    assert "2 RabbitMQ users can purge queue old-orders in vhost shop." in said
    assert "read orders matches queue old-orders (substring orders)." in said
    assert "No RabbitMQ users can" in words(
        page(operator, shop, operation="basic.publish", exchange="amq.rabbitmq.trace", vhost="shop")
    )
    assert "There is no queue old-order yet." in words(
        page(operator, shop, operation="queue.purge", queue="old-order", vhost="shop")
    )
    said = page(operator, shop, operation="queue.purge", queue="old-orders", user="billing")
    assert "?operation=queue.purge&amp;vhost=shop&amp;queue=old-orders" in said


def test_matrix_shows_permissions_per_vhost(operator: Client, shop: Broker) -> None:
    html = page(operator, shop, find_user="shipping")
    assert "configure: nothing, write: nothing, read: by pattern orders" in html
    # Only the vhosts that the user can access remain.
    assert [f"<bdi>{vhost}</bdi>" in html for vhost in ("mail", "shop", "/")] == [True, True, False]
    assert "never-shown" not in html


def test_page_shows_the_number_of_external_changes(operator: Client, of_mail: Client, shop: Broker) -> None:
    now = now_ms()
    for at_ms, by_whom in ((now, ""), (now, "anna"), (now - 8 * 24 * 3_600_000, "")):
        AccessChange.objects.create(broker=shop, since_ms=at_ms, at_ms=at_ms, by_whom=by_whom, kind="user", user="eve")
    assert "1 change made outside Warren in the last 7 days." in words(page(operator, shop))
    assert "outside Warren" not in words(page(of_mail, shop))


def test_vhost_operator_sees_own_vhosts_only(of_mail: Client, shop: Broker) -> None:
    html = page(of_mail, shop)
    assert "shipping" in html
    assert not [hidden for hidden in ("billing", "shop", "administrator") if hidden in html]
    asked = {"operation": "connect", "vhost": "mail"}
    assert "billing has no permissions in vhost mail" in words(page(of_mail, shop, **asked, user="billing"))
    names = page(of_mail, shop, "/names", field="queue", vhost="shop")
    assert "orders" not in names


def test_viewers_are_refused(shop: Broker) -> None:
    client = Client()
    client.force_login(make_user("vera", (Role.VIEWER, shop)))
    assert "requires the operator role" in page(client, shop, status=403)
    assert "Access" not in words(read_html(client.get(f"/brokers/{shop.pk}")))


def test_permission_check_mentions_the_external_auth_backend(
    operator: Client, shop: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "dashboard.access.queries.visible_permissions.list_external_auth_backends", lambda _: ("OAuth 2",)
    )
    said = words(page(operator, shop, operation="connect", user="partner", vhost="shop"))
    assert "Depends on an external backend." in said
    assert "OAuth 2 decides" in said


def test_user_without_vhost_permissions_is_not_reported_as_nonexistent(
    of_mail: Client, shop: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "dashboard.access.queries.visible_permissions.list_external_auth_backends", lambda _: ("OAuth 2",)
    )
    said = words(page(of_mail, shop, operation="queue.purge", queue="welcome", user="billing", vhost="mail"))
    assert "billing has no permissions in vhost mail" in said
    assert "OAuth 2 may still allow access" in said
    assert "is not in the broker" not in said


def test_permissions_are_reloaded_after_cache_invalidation(
    operator: Client, shop: Broker, cluster: SimulatedCluster
) -> None:
    asked = {"operation": "connect", "user": "unused", "vhost": "mail"}
    assert "No." in words(page(operator, shop, **asked))
    _, told = cluster.refuses["/api/definitions"]
    told["permissions"].append({"user": "unused", "vhost": "mail", "configure": "", "write": "", "read": ""})
    permission_cache.forget(shop.pk)
    assert "Yes." in words(page(operator, shop, **asked))


@pytest.mark.django_db
def test_page_explains_a_missing_administrator_tag(broker: TestBroker) -> None:
    name, password = broker.make_monitoring_user("/")
    try:
        known = make_broker(management_url=broker.management, username=name, password=password)
        client = Client()
        client.force_login(make_user("olga", Role.OPERATOR))
        said = words(page(client, known))
        assert f"{name} needs the administrator tag" in said
        assert "enter a management user" in said
    finally:
        broker.delete_user(name)


def test_pages_render_while_the_permission_audit_is_running(
    operator: Client, shop: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("permissions", "findings"):
        monkeypatch.setattr(f"dashboard.access.views.{module}.wait_for_all_findings", lambda _access, _patience: None)
    assert "6 users, 3 vhosts." in words(page(operator, shop))
    assert "Checking 7 permission entries" in words(page(operator, shop, "/findings"))
    assert "Still checking for recommendations." in words(page(operator, shop, "/user", name="shipping"))


def test_paused_broker_receives_no_requests(operator: Client, shop: Broker, cluster: SimulatedCluster) -> None:
    Broker.objects.filter(pk=shop.pk).update(paused=True)
    said = page(operator, shop)
    assert "Polling is paused for depot" in words(said)
    assert f"/brokers/{shop.pk}/access/history" in said
    assert not cluster.nodes["rabbit@localhost"].asked
