"""API endpoints for permission checks and findings."""

import json
from typing import Any

import pytest

from brokers.registry.models import Broker
from dashboard.accounts.rights import Role
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import SimulatedCluster

pytestmark = pytest.mark.gate


def question(user: str, vhost: str, operation: str, **arguments: Any) -> dict[str, Any]:
    return {"user": user, "vhost": vhost, "operation": operation, **arguments}


def run_checks(api: Api, broker: Broker, *questions: dict[str, Any]) -> list[bool | None]:
    answer = api.call("POST", f"/brokers/{broker.pk}/access/ask", {"questions": questions})
    assert answer.status_code == 200, answer.content
    found = json.loads(answer.content)["answers"]
    assert all(one["why"] for one in found)
    return [one["allowed"] for one in found]


def test_results_are_returned_in_request_order(shop: Broker) -> None:
    olga = make_api_client(make_user("olga", (Role.OPERATOR, shop)))
    assert run_checks(
        olga,
        shop,
        question("billing", "shop", "basic.get", queue="orders.paid"),
        question("billing", "shop", "basic.get", queue="old-orders"),
        question("billing", "shop", "basic.publish", exchange="orders", routing_key="eu.created"),
        question("billing", "shop", "basic.publish", exchange="orders", routing_key="us.created"),
        question("nobody", "shop", "connect"),
    ) == [True, False, True, False, False]


def test_vhost_operator_gets_results_for_own_vhost_only(shop: Broker) -> None:
    milo = make_api_client(make_user("milo", (Role.OPERATOR, shop, "mail")))
    assert run_checks(milo, shop, question("shipping", "mail", "connect"), question("billing", "mail", "connect")) == [
        True,
        False,
    ]
    path = f"/brokers/{shop.pk}/access/ask"
    answers = [
        json.loads(milo.call("POST", path, {"questions": [question("billing", vhost, "connect")]}).content)["answers"][
            0
        ]
        for vhost in ("shop", "none")
    ]
    assert answers[0]["allowed"] is answers[1]["allowed"] is None
    assert answers[0]["why"].replace("shop", "none") == answers[1]["why"]
    found = milo.get(f"/brokers/{shop.pk}/access/findings")["items"]
    assert {one["vhost"] for one in found} == {"mail"}


def test_error_gives_the_index_of_the_invalid_check(shop: Broker) -> None:
    olga = make_api_client(make_user("olga", (Role.OPERATOR, shop)))
    path = f"/brokers/{shop.pk}/access/ask"
    good = question("billing", "shop", "connect")
    for bad, word in (
        (question("billing", "shop", "basic.get"), "needs queue"),
        (question("billing", "shop", "queue.eat", queue="a"), "There is no operation"),
        (question("billing", "shop", "connect", colour="red"), "Unknown field"),
        (question("billing", "shop", "basic.get", queue=["a"]), "Enter text"),
    ):
        answer = olga.call("POST", path, {"questions": [good, bad]})
        assert answer.status_code == 422
        ((name, said),) = json.loads(answer.content)["errors"].items()
        assert name.startswith("questions.1")
        assert word in said
    assert olga.status(path, "POST", {"questions": [good] * 1001}) == 422


def test_findings_are_listed_with_their_fixes(shop: Broker) -> None:
    olga = make_api_client(make_user("olga", (Role.OPERATOR, shop)))
    path = f"/brokers/{shop.pk}/access/findings"
    every = olga.get(path)
    assert every["total"] == len(every["items"]) > 3
    (glob,) = olga.get(f"{path}?kind=glob")["items"]
    assert (glob["user"], glob["expression"], glob["fix"]) == ("shipping", "welcome*", None)
    assert [one["fix"] for one in olga.get(f"{path}?kind=unanchored")["items"]] == [r"^orders(\.|$)"]
    assert {one["user"] for one in olga.get(f"{path}?user=guest")["items"]} == {"guest"}
    assert olga.get(f"{path}?page_size=1&page=2")["items"] == [every["items"][1]]


@pytest.mark.parametrize(("role", "status"), [(None, 404), (Role.VIEWER, 403), (Role.OPERATOR, 200)])
def test_access_endpoints_require_the_operator_role(shop: Broker, role: Role | None, status: int) -> None:
    api = make_api_client(make_user("mara", (role, shop) if role else (Role.ADMINISTRATOR, make_broker("other"))))
    assert api.status(f"/brokers/{shop.pk}/access/findings") == status
    assert api.status(f"/brokers/{shop.pk}/access/ask", "POST", {"questions": []}) == status


def test_unreadable_broker_returns_503_with_the_reason(shop: Broker, cluster: SimulatedCluster) -> None:
    cluster.refuses["/api/definitions"] = (401, {"error": "not_authorized"})
    olga = make_api_client(make_user("olga", (Role.OPERATOR, shop)))
    answer = olga.call("GET", f"/brokers/{shop.pk}/access/findings")
    assert answer.status_code == 503
    assert "administrator" in json.loads(answer.content)["detail"]
