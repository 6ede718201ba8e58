"""Authorization of access edits for every role, through pages, the API and the command."""

import json
import secrets
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.test import Client

from brokers.access.models import Plan
from brokers.registry import services
from brokers.registry.settings import BrokerInput
from dashboard.accounts.models import AuditEntry, Role, User
from tests.access.edits.conftest import BrokerSandbox
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import Page, read_html

pytestmark = pytest.mark.gate

# One of each operation.
EDITS: tuple[dict[str, Any], ...] = (
    {"operation": "set_permissions", "user": "U", "vhost": "V", "configure": "", "write": "", "read": ""},
    {"operation": "clear_permissions", "user": "U", "vhost": "V"},
    {"operation": "set_topic_permissions", "user": "U", "vhost": "V", "exchange": "amq.topic", "write": "", "read": ""},
    {"operation": "clear_topic_permissions", "user": "U", "vhost": "V"},
    {"operation": "add_user", "user": "new"},
    {"operation": "set_user_tags", "user": "U", "tags": ["management"]},
    {"operation": "change_password", "user": "U"},
    {"operation": "delete_user", "user": "U"},
    {"operation": "add_vhost", "vhost": "new"},
    {"operation": "delete_vhost", "vhost": "V"},
    {"operation": "set_user_limits", "user": "U", "limits": {"max-channels": 1}},
    {"operation": "set_vhost_limits", "vhost": "V", "limits": {"max-queues": 1}},
)


def make_users_by_role(place: BrokerSandbox) -> dict[str, User | None]:
    other = make_broker("other")
    return {
        "nobody": None,
        "without": make_user("without"),
        "viewer": make_user("viewer", Role.VIEWER),
        "operator": make_user("operator", Role.OPERATOR),
        "elsewhere": make_user("elsewhere", (Role.ADMINISTRATOR, other)),
        "of_vhosts": make_user("of_vhosts", (Role.ADMINISTRATOR, place.broker, "*")),
    }


REFUSED = {"nobody": 401, "without": 404, "viewer": 403, "operator": 403, "elsewhere": 404, "of_vhosts": 403}


@pytest.mark.slow
def test_editing_requires_the_administrator_role(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    place.permit(user, vhost)
    planned = place.plan({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    page, path = f"/brokers/{place.broker.pk}/access", f"/brokers/{place.broker.pk}/access/plans"
    asked = (f"users/{user}", f"users/{user}/permissions")
    before = [place.real.api("GET", one) for one in asked]
    for who, person in make_users_by_role(place).items():
        api, browser = make_api_client(person), Client()
        if person is not None:
            browser.force_login(person)
        for edit in EDITS:
            named = {"U": user, "V": vhost, "new": place.name("new")}
            given = {name: named.get(value, value) if isinstance(value, str) else value for name, value in edit.items()}
            assert api.status(path, "POST", {"edits": [given]}) == REFUSED[who], (who, edit)
            entered = {name: str(value) for name, value in given.items()}
            status = browser.post(f"{page}/edit", entered).status_code
            assert status == (302 if person is None else REFUSED[who]), (who, edit)
        for verb in ("apply", "undo"):
            assert api.status(f"{path}/{planned.pk}/{verb}", "POST", {} if verb == "apply" else None) == REFUSED[who]
            status = browser.post(f"{page}/plans/{planned.pk}/{verb}").status_code
            assert status == (302 if person is None else REFUSED[who]), (who, verb)
        status = browser.post(f"{page}/plans/{planned.pk}/again").status_code
        assert status == (302 if person is None else REFUSED[who]), who
        sees = 200 if who == "operator" else REFUSED[who]
        assert api.status(f"{path}/{planned.pk}") == sees
        for shown in (f"plans/{planned.pk}", "history"):
            assert browser.get(f"{page}/{shown}").status_code == (302 if person is None else sees), (who, shown)
    assert Plan.objects.count() == 1
    assert [place.real.api("GET", one) for one in asked] == before


def test_command_requires_the_rabbitmq_administrator_tag(any_place: BrokerSandbox, tmp_path: Any) -> None:
    place = any_place
    watcher, password = place.real.make_monitoring_user("/")
    name = f"b-{secrets.token_hex(4)}"
    services.add_broker(
        BrokerInput(name=name, management_url=place.real.management, username=watcher, password=password)
    )
    file = tmp_path / "plan.json"
    try:
        for edit in EDITS:
            file.write_text(json.dumps({"edits": [edit]}))
            with pytest.raises(CommandError, match="administrator"):
                call_command("access", "apply", name, str(file))
    finally:
        place.real.delete_user(watcher)


def test_audit_log_records_before_and_after_values(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    place.permit(user, vhost, read="orders")
    admin = make_api_client(make_user("root", (Role.ADMINISTRATOR, place.broker)))
    path = f"/brokers/{place.broker.pk}/access/plans"
    row = {"user": user, "vhost": vhost, "configure": "", "write": "", "read": "^orders$"}
    made = json.loads(admin.call("POST", path, {"edits": [{"operation": "set_permissions", **row}]}).content)
    done = json.loads(admin.call("POST", f"{path}/{made['id']}/apply").content)
    assert (done["state"], done["done"]) == ("applied", 1)
    entry = AuditEntry.objects.get(action="access.apply")
    assert (entry.who, entry.outcome, entry.broker) == ("root", "done", place.broker)
    assert entry.intent["changes"] == [f"Permissions of {user} in {vhost}: changed (read “orders” → “^orders$”)"]
    assert list(entry.changes.values_list("before", "after")) == [({"read": "orders"}, {"read": "^orders$"})]


def test_destructive_plan_requires_typed_confirmation(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    admin = make_api_client(make_user("root", Role.ADMINISTRATOR))
    browser = Client()
    browser.force_login(admin.user)
    path = f"/brokers/{place.broker.pk}/access/plans"
    for edit, name in (
        ({"operation": "delete_vhost", "vhost": vhost}, vhost),
        ({"operation": "delete_user", "user": user}, user),
        ({"operation": "set_user_tags", "user": place.real.username, "tags": []}, place.broker.name),
    ):
        made = json.loads(admin.call("POST", path, {"edits": [edit]}).content)
        assert made["confirm"] == name
        for confirm in ("", "other"):
            assert admin.status(f"{path}/{made['id']}/apply", "POST", {"confirm": confirm}) == 409
            assert (
                Page.open(browser, f"{path}/{made['id']}")
                .press(f"Apply {made['total']} change{'s' * (made['total'] > 1)}", typed=confirm)
                .status
                == 409
            )
        assert browser.post(f"{path}/{made['id']}/apply", {"typed": name}).status_code == 409
    assert place.real.api("GET", f"users/{user}")
    assert place.real.api("GET", f"vhosts/{vhost}")


def test_a_stale_plan_is_refused(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    place.permit(user, vhost, read="a")
    admin = make_api_client(make_user("root", Role.ADMINISTRATOR))
    path = f"/brokers/{place.broker.pk}/access/plans"
    edit = {"operation": "set_permissions", "user": user, "vhost": vhost, "configure": "", "write": "", "read": "b"}
    made = json.loads(admin.call("POST", path, {"edits": [edit]}).content)
    place.permit(user, vhost, read="c")
    answer = admin.call("POST", f"{path}/{made['id']}/apply")
    assert (answer.status_code, "Create a new plan" in read_html(answer)) == (409, True)
    browser = Client()
    browser.force_login(admin.user)
    assert "Refresh plan" in read_html(browser.post(f"{path}/{made['id']}/apply"))
    new = browser.post(f"{path}/{made['id']}/again").url
    assert "<del>c</del>" in read_html(browser.get(new))
    assert place.row(user, vhost) == {"configure": "", "write": "", "read": "c"}
