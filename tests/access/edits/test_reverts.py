"""Changes made in Warren that something else reverts, on a real broker."""

import pytest

from brokers.access.models import AccessChange
from brokers.access.revert_findings import iter_revert_findings
from brokers.core import clock
from brokers.detection.detectors.permissions import find_permission_problems
from brokers.rabbitmq.permissions.findings import AccessFinding
from dashboard.access.actions.accepted_risks import accept_risks
from dashboard.access.queries.findings import split_open_and_accepted_findings
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox
from tests.access.edits.test_history import trigger_access_read
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.detectors import build_context

pytestmark = pytest.mark.gate


def list_reverts(place: BrokerSandbox) -> list[AccessFinding]:
    trigger_access_read(place)
    return list(iter_revert_findings(place.broker, clock.now_ms()))


def test_definitions_import_that_widens_a_permission_again_is_reported(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing"), place.vhost("shop")
    definitions = {"permissions": [{"user": user, "vhost": vhost, "configure": "", "write": "", "read": ".*"}]}
    edit = {"operation": "set_permissions", "user": user, "vhost": vhost}
    place.real.api("POST", "definitions", definitions)
    place.apply({**edit, "read": "^a"})
    plan, _ = place.apply({**edit, "read": "^a$"})
    assert list_reverts(place) == []

    place.real.api("POST", "definitions", definitions)
    [finding] = list_reverts(place)
    assert finding.says.startswith(f"Something else restored the permissions of {user} in {vhost} (")
    assert f"after tester (plan {plan.pk}) had set read to '^a$'. Make the same change in" in finding.says
    api = make_api_client(make_user("ana", Role.OPERATOR))
    [item] = api.get(f"/brokers/{place.broker.pk}/access/findings?kind=reverted")["items"]
    assert (item["says"], item["severity"]) == (finding.says, "warning")
    assert finding.says in [one.detail for one in find_permission_problems(build_context(place.broker, 0)).findings]

    accept_risks(get_command_line_actor(), place.broker, [finding], "Known", 30)
    assert split_open_and_accepted_findings(place.broker, list_reverts(place))[0] == []
    place.apply({**edit, "read": "^a$"})
    assert list_reverts(place) == []
    place.real.api("POST", "definitions", definitions)
    assert len(split_open_and_accepted_findings(place.broker, list_reverts(place))[0]) == 1
    place.permit(user, vhost, read="^b$")
    assert list_reverts(place) == []


def test_member_who_restores_a_value_through_warren_is_not_reported(any_place: BrokerSandbox) -> None:
    user, vhost = any_place.user("billing"), any_place.vhost("shop")
    any_place.permit(user, vhost, read=".*")
    any_place.apply({"operation": "set_permissions", "user": user, "vhost": vhost, "read": "^a$"})
    values = {"user": user, "vhost": vhost, "configure": "", "write": "", "read": ".*"}
    api = make_api_client(make_user("ana", Role.ADMINISTRATOR))
    answer = api.call("POST", f"/brokers/{any_place.broker.pk}/operations/permission.set", values)
    assert answer.status_code == 200, answer.content
    assert list_reverts(any_place) == []
    assert AccessChange.objects.filter(user=user, vhost=vhost).latest("pk").after["read"] == ".*"


def test_recreated_user_is_reported_with_its_author(any_place: BrokerSandbox) -> None:
    user, added = any_place.user("old"), any_place.name("new")
    any_place.apply({"operation": "delete_user", "user": user}, {"operation": "add_user", "user": added})
    any_place.user("old")
    any_place.real.api("DELETE", f"users/{added}")
    assert [one.user for one in list_reverts(any_place)] == [user]
    for author, start, source in (
        ("RabbitMQ", "A definitions import restored user", "definitions file"),
        ("default_user_x1", "RabbitMQ user default_user_x1, probably the Kubernetes", "Kubernetes resource"),
        ("deploy", "RabbitMQ user deploy restored", "Terraform"),
    ):
        AccessChange.objects.filter(by_whom="").update(author=author)
        [finding] = list_reverts(any_place)
        assert finding.says.startswith(start)
        assert source in finding.says.partition("had deleted it.")[2]
