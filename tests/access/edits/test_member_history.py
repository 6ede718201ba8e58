"""History names the member for a change that was made without a plan."""

import json
from typing import Any
from unittest.mock import DEFAULT, Mock

import pytest

from brokers.access import history, member_changes
from brokers.access.models import AccessChange
from brokers.access.state import fetch_record, fetch_records
from brokers.core import clock
from brokers.problems.problem import Problem
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.operations.calls import OperationCalls
from dashboard.accounts.models import AuditEntry, Role
from dashboard.timeline.queries import list_related_changes
from tests.access.edits.conftest import BrokerSandbox
from tests.access.edits.test_history import list_recorded_changes, trigger_access_read
from tests.access.edits.test_reverts import list_reverts
from tests.problems.notifications.scene import build_finding
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.pages import read_html, signed_in
from tests.timeline.test_reading import ADMIN

pytestmark = pytest.mark.gate
NARROW = {"configure": "", "write": "", "read": "^a$"}
TOPIC = {"exchange": "amq.topic", "write": "^eu", "read": "^eu"}


class Member:
    """The administrator `ana`, and a RabbitMQ user with permissions in a vhost."""

    def __init__(self, place: BrokerSandbox, name: str = "ana") -> None:
        self.place, self.account = place, make_user(name, Role.ADMINISTRATOR)
        self.api = make_api_client(self.account)
        self.user, self.vhost = place.user("billing"), place.vhost("shop")
        self.key = {"user": self.user, "vhost": self.vhost}
        place.permit(self.user, self.vhost, read=".*")
        trigger_access_read(place)

    def post(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        response = self.api.call("POST", f"/brokers/{self.place.broker.pk}/{path}", body)
        assert response.status_code == 200, response.content
        return response.json()

    def call_gateway(self, method: str, path: str, body: dict[str, Any] | None = None) -> int:
        url, headers = f"/rabbitmq/{self.place.broker.pk}/api/{path}", {"Authorization": f"Bearer {self.api.token}"}
        sent = json.dumps(body) if body else ""
        return self.api.client.generic(method, url, sent, "application/json", headers=headers).status_code

    def take_changes(self) -> list[tuple[str, str]]:
        """Poll, and return the kind and the member of each change since the last call."""
        trigger_access_read(self.place)
        changes = [(kind + " password" * password, who) for kind, _, who, password in list_recorded_changes(self.place)]
        AccessChange.objects.all().delete()
        return changes

    def build_definitions(self) -> dict[str, Any]:
        user, vhost = self.place.name("new"), self.place.name("new")
        return {
            "users": [{"name": user, "password_hash": "", "tags": []}],
            "vhosts": [{"name": vhost}],
            "permissions": [{**self.key, **NARROW}],
            "topic_permissions": [{**self.key, **TOPIC}],
            "parameters": [
                {"component": "vhost-limits", "vhost": self.vhost, "name": "limits", "value": {"max-queues": 9}}
            ],
        }


@pytest.fixture
def ana(place: BrokerSandbox) -> Member:
    return Member(place)


def test_each_operation_and_undo_is_listed_with_its_member(ana: Member) -> None:
    entry = ana.post("operations/permission.set", {**ana.key, **NARROW})["entry"]
    ana.post("operations/undo", {"entry": entry})
    ana.post("operations/topic_permission.set", {**ana.key, **TOPIC})
    page = read_html(signed_in(ana.account).get(f"/brokers/{ana.place.broker.pk}/access/history?vhost={ana.vhost}"))
    assert (page.count('<span class="sub m1">ana</span>'), "Outside Warren" in page) == (3, False)
    assert ana.take_changes() == [("permissions", "ana"), ("permissions", "ana"), ("topic_permissions", "ana")]

    ana.post("operations/user.delete", {"name": ana.user})
    assert ana.take_changes() == [("permissions", "ana"), ("topic_permissions", "ana"), ("user", "ana")]


@pytest.mark.parametrize("through_gateway", [False, True])
def test_import_is_listed_with_its_member(ana: Member, through_gateway: bool) -> None:
    if through_gateway:
        assert ana.call_gateway("POST", "definitions", ana.build_definitions()) < 300
    else:
        ana.post("definitions/import", ana.build_definitions())

    kinds = ("user", "vhost", "permissions", "topic_permissions", "vhost_limits")
    assert set(ana.take_changes()) == {(kind, "ana") for kind in kinds}


def test_each_gateway_request_is_listed_with_its_member(ana: Member) -> None:
    user, vhost = ana.user, ana.vhost
    for method, path, body, kinds in (
        ("PUT", f"permissions/{vhost}/{user}", NARROW, ["permissions"]),
        ("PUT", f"topic-permissions/{vhost}/{user}", TOPIC, ["topic_permissions"]),
        ("DELETE", f"topic-permissions/{vhost}/{user}", None, ["topic_permissions"]),
        ("PUT", f"users/{user}", {"tags": "management"}, ["user"]),
        ("PUT", f"users/{user}", {"tags": "management", "password": "second"}, ["user password"]),
        ("PUT", f"user-limits/{user}/max-channels", {"value": 3}, ["user_limits"]),
        ("PUT", f"vhost-limits/{vhost}/max-queues", {"value": 3}, ["vhost_limits"]),
        ("POST", "users/bulk-delete", {"users": [user]}, ["permissions", "user", "user_limits"]),
        ("DELETE", f"vhosts/{vhost}", None, ["permissions", "vhost", "vhost_limits"]),
        ("PUT", f"vhosts/{vhost}", {"description": "again"}, ["permissions", "vhost"]),
    ):
        assert ana.call_gateway(method, path, body) < 300, path
        assert ana.take_changes() == [(kind, "ana") for kind in kinds], path


def test_topic_permissions_that_go_with_their_exchange_name_the_member(ana: Member) -> None:
    real = ana.place.real
    real.api("PUT", f"exchanges/{ana.vhost}/orders", {"type": "topic"})
    real.api("PUT", f"topic-permissions/{ana.vhost}/{ana.user}", {**TOPIC, "exchange": "orders"})
    ana.take_changes()

    assert ana.call_gateway("DELETE", f"exchanges/{ana.vhost}/orders") < 300

    remains = real.api("GET", f"topic-permissions/{ana.vhost}/{ana.user}", expect=(404,))
    assert ana.take_changes() == ([] if remains else [("topic_permissions", "ana")])


def test_outside_changes_around_an_operation_stay_outside(ana: Member) -> None:
    ana.place.permit(ana.user, ana.vhost, read="before")
    ana.place.user("other")
    ana.post("operations/permission.set", {**ana.key, **NARROW})
    ana.place.permit(ana.user, ana.vhost, read="after")
    assert ana.call_gateway("PUT", f"permissions/{ana.vhost}/{ana.user}", {**NARROW, "read": "("}) == 400

    assert ana.take_changes() == [("permissions", ""), ("permissions", "ana"), ("permissions", ""), ("user", "")]


def test_new_password_doesnt_hide_a_new_tag(ana: Member) -> None:
    began_ms = clock.now_ms()
    assert ana.call_gateway("PUT", f"users/{ana.user}", {"tags": "administrator", "password": "second"}) < 300

    [change] = history.list_net_changes(ana.place.broker, began_ms, clock.now_ms())

    assert (change.before, change.after) == ({"tags": []}, {"tags": ["administrator"]})


def test_failed_reading_doesnt_blame_the_member(ana: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    timeout = BrokerError(ErrorKind.TOO_SLOW, "The request timed out.", "")
    ana.place.permit(ana.user, ana.vhost, read="outside")
    monkeypatch.setattr(member_changes, "fetch_record", Mock(wraps=fetch_record, side_effect=[timeout, DEFAULT]))
    assert ana.call_gateway("PUT", f"permissions/{ana.vhost}/{ana.user}", {**NARROW, "read": "("}) == 400

    assert ana.take_changes() == [("permissions", "")]


def test_poll_during_an_operation_does_not_blame_the_outside(ana: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    send = OperationCalls.send

    def send_and_poll(*args: Any) -> None:
        send(*args)
        trigger_access_read(ana.place)

    monkeypatch.setattr(OperationCalls, "send", send_and_poll)
    ana.post("operations/permission.set", {**ana.key, **NARROW})

    assert ana.take_changes() == [("permissions", "ana")]


def test_poll_that_began_before_an_operation_reverts_nothing(ana: Member) -> None:
    began_ms, records = clock.now_ms(), fetch_records(ana.place.broker)
    ana.post("operations/permission.set", {**ana.key, **NARROW})

    history.record_access_changes(ana.place.broker, records, began_ms=began_ms)

    assert ana.take_changes() == [("permissions", "ana")]


def test_gateway_client_that_restores_a_value_is_reported(ana: Member) -> None:
    ana.post("operations/permission.set", {**ana.key, **NARROW})
    ana.call_gateway("PUT", f"permissions/{ana.vhost}/{ana.user}", {**NARROW, "read": ".*"})

    [finding] = list_reverts(ana.place)

    assert finding.says.startswith(f"A gateway client restored the permissions of {ana.user}")
    assert "after ana had set read to '^a$'" in finding.says


def test_import_that_sets_a_limit_is_linked_to_its_problem(ana: Member) -> None:
    ana.post("definitions/import", {"permissions": [{**ana.key, **NARROW}]})
    ana.post("definitions/import", {"parameters": ana.build_definitions()["parameters"]})
    finding = build_finding("queue_limit", "Full", kind="vhost", vhost=ana.vhost, name=ana.vhost)
    problem = Problem(finding.get_identity(ana.place.broker.pk), ana.place.broker, finding=finding)

    [event] = list_related_changes(ADMIN, problem, clock.now_ms() + 1000)

    assert (event.action, event.position.number) == ("definitions.import", AuditEntry.objects.latest("pk").pk)
