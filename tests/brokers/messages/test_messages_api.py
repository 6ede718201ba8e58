"""Tests for the messages API on real brokers. Every response is checked against the OpenAPI document."""

import json
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import quote

import pytest

from brokers.messages.models import ArchivedMessage
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Grant, Permission, Role
from tests.brokers.messages.test_archive_interrupted import full_disk
from tests.shell.api.conftest import assert_matches_openapi, check_problem
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
Call = Callable[..., Any]


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str) -> Iterator[Shop]:
    made = Shop(any_broker, vhost)
    yield made
    made.close()


@pytest.fixture
def here(any_broker: TestBroker) -> Broker:
    return register_test_broker(any_broker)


@pytest.fixture
def call(client: Any, here: Broker, vhost: str) -> Call:
    """A function that calls the API as an administrator, or as `user`.

    The raw path is passed unchanged, as an ASGI server would pass it.
    """
    admin = make_user("admin", Role.ADMINISTRATOR)

    def call(method: str, path: str, body: Any = None, user: Any = admin, **more: str) -> tuple[int, Any]:
        path = f"/brokers/{here.pk}{path.replace('VHOST', quote(vhost, safe=''))}"
        sent = f"/api/v1{path}"
        answer = client.generic(
            method,
            sent,
            data=b"" if body is None else json.dumps(body).encode(),
            content_type="application/json",
            headers={"Authorization": f"Bearer {tokens.create_token(user, 'test')[0]}", **more},
            REQUEST_URI=sent,
        )
        if answer.status_code >= 400:
            check_problem(answer)
        assert_matches_openapi(method, path, answer)
        return answer.status_code, json.loads(answer.content)

    return call


def test_peek_returns_messages_and_leaves_them_queued(shop: Shop, call: Call) -> None:
    shop.dead_letter(["größe".encode(), b"\xff", b"3"])
    status, plan = call("GET", "/queues/VHOST/dead/messages/plan?count=2")
    assert (status, plan["method"], plan["left_on_broker"]) == (200, "return", "")
    status, found = call("GET", "/queues/VHOST/dead/messages?count=2")
    assert status == 200
    assert [(one["position"], one["body"], one["body_encoding"]) for one in found["messages"]] == [
        (1, "größe", "utf-8"),
        (2, "/w==", "base64"),
    ]
    assert found["messages"][0]["headers"]["x-first-death-queue"] == {"type": "string", "value": "work"}
    assert shop.count("dead") == 3
    # A peek's output can be published unchanged.
    status, told = call("POST", "/queues/VHOST/work/publish", {"messages": found["messages"]})
    assert (status, told["routed"], told["messages"]) == (200, 2, [{"fate": "routed", "reason": ""}] * 2)
    assert shop.bodies("work") == ["größe".encode(), b"\xff"]
    assert call("GET", "/queues/VHOST/gone/messages")[0] == 404
    assert call("GET", "/queues/VHOST/dead/messages?count=0")[0] == 422
    assert call("GET", "/queues/VHOST/dead/messages?offset=soon")[1]["errors"].keys() == {"offset"}


def test_messages_can_be_archived_unarchived_and_deleted(shop: Shop, here: Broker, vhost: str, call: Call) -> None:
    shop.dead_letter([b"1", b"second", b"x" * 300_000, b"4"])
    status, archived = call("POST", "/queues/VHOST/dead/messages/take", {"count": 3})
    assert (status, len(archived["ids"]), shop.count("dead")) == (200, 3, 1)
    status, listed = call("GET", "/inbox?vhost=VHOST&queue=dead&page_size=3")
    assert [one["body"] for one in listed["items"]] == ["1", "second", None]
    assert call("GET", f"/inbox/{archived['ids'][2]}")[1]["body"] == "x" * 300_000
    assert call("GET", "/inbox?vhost=VHOST&queue=dead&text=second")[1]["total"] == 1
    chosen = {"vhost": vhost, "queue": "dead", "ids": archived["ids"][:1]}
    assert call("POST", "/inbox/put-back", chosen) == (200, {"put_back": 1})
    all_of_them = {**chosen, "ids": None}
    assert call("POST", "/inbox/put-back", all_of_them) == (200, {"put_back": 2})
    assert call("POST", "/queues/VHOST/dead/messages/take", {"count": 2})[0] == 200
    assert call("POST", "/inbox/discard", all_of_them)[1]["deleted"] == 2
    assert shop.bodies("dead") == [b"second", b"x" * 300_000]
    assert {one.place for one in ArchivedMessage.objects.all()} == {"put_back", "discarded"}


def test_publish_reports_undelivered_messages(shop: Shop, call: Call) -> None:
    sent = {"messages": [{"headers": {"try": 1}, "body": "a"}], "key": "order.x"}
    assert call("POST", "/exchanges/VHOST/orders/publish", sent)[1]["routed"] == 1
    status, told = call("POST", "/exchanges/VHOST/amq.default/publish", {**sent, "key": "nobody"})
    assert (status, told["messages"]) == (
        200,
        [{"fate": "unroutable", "reason": "The message was not routed to any queue."}],
    )
    status, problem = call("POST", "/exchanges/VHOST/orders/publish", {"messages": [{}, {"text": "a"}]})
    assert (status, list(problem["errors"])) == (422, ["messages.1"])
    assert call("POST", "/exchanges/VHOST/gone/publish", sent)[0] == 404


def test_purge_requires_the_queue_name(shop: Shop, call: Call) -> None:
    shop.dead_letter([b"1", b"2"])
    assert call("DELETE", "/queues/VHOST/dead/messages?confirm=dea")[0] == 409
    assert shop.count("dead") == 2
    assert call("DELETE", "/queues/VHOST/dead/messages?confirm=dead") == (200, {"deleted": 2})


def test_each_action_requires_its_own_permission(shop: Shop, here: Broker, vhost: str, call: Call) -> None:
    shop.dead_letter([b"1"])
    acts = {
        Permission.PEEK: [("GET", "/queues/VHOST/dead/messages", None), ("GET", "/inbox?vhost=VHOST&queue=dead", None)],
        Permission.REPLAY: [("POST", "/queues/VHOST/work/publish", {"messages": [{}]})],
        Permission.PURGE: [("DELETE", "/queues/VHOST/dead/messages?confirm=dead", None)],
    }
    for permission in (None, *Permission):
        user = make_user(f"operator-{permission}")
        switches = {one.grant_field: one == permission for one in Permission}
        Grant.objects.create(user=user, role=Role.OPERATOR, broker=here, vhost_pattern=vhost, **switches)
        for needed, calls in acts.items():
            for method, path, body in calls:
                assert call(method, path, body, user=user)[0] == (200 if needed == permission else 403), (
                    permission,
                    path,
                )
    stranger = make_user("stranger")
    assert call("GET", "/queues/VHOST/dead/messages", user=stranger)[0] == 404
    refused = AuditEntry.objects.filter(outcome="refused").values_list("action", flat=True)
    assert set(refused) == {"letters.look", "letters.publish", "queue.purge"}


def test_cross_site_peek_is_forbidden(shop: Shop, client: Any, here: Broker, vhost: str) -> None:
    client.force_login(make_user("admin", Role.ADMINISTRATOR))
    path = f"/api/v1/brokers/{here.pk}/queues/{vhost}/dead/messages"
    asked = {"REQUEST_URI": path, "headers": {"Sec-Fetch-Site": "cross-site"}}
    assert client.generic("GET", path, **asked).status_code == 403
    # Over plain HTTP, a browser doesn't send Sec-Fetch-Site.
    navigation = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}
    assert client.generic("GET", path, REQUEST_URI=path, headers=navigation).status_code == 403
    assert not AuditEntry.objects.filter(action="letters.look").exists()
    typed_url = navigation | {"Sec-Fetch-Site": "none"}
    assert client.generic("GET", path, REQUEST_URI=path, headers=typed_url).status_code == 200
    assert client.generic("GET", path, REQUEST_URI=path).status_code == 200


def test_unarchiving_reports_a_full_disk(shop: Shop, vhost: str, call: Call) -> None:
    shop.dead_letter([b"1", b"2", b"3"])
    call("POST", "/queues/VHOST/dead/messages/take", {"count": 3})
    with full_disk(ArchivedMessage.objects.filter(place="put_back").exists):
        status, problem = call("POST", "/inbox/put-back", {"vhost": vhost, "queue": "dead", "ids": None})
    assert (status, shop.count("dead")) == (409, 3)
    assert "continues once you free up space" in problem["detail"]
