"""The access edit form, and plan files in different encodings."""

import io
import json
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.http import HttpResponse

from brokers.access.models import Plan
from brokers.access.plans.edits import OPERATIONS, EditError, parse_edits
from dashboard.access.forms.edit import TITLES, AccessEditForm
from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox, apply
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.cases import all_cases
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.pages import read_html, signed_in

ENTERED = {
    "user": "billing",
    "new_user": "billing-2",
    "vhost": "/",
    "exchange": "amq.topic",
    "configure": "",
    "write": "a",
    "read": "b",
    "tags": "a, b",
    "max-connections": "1,000",
    "max-channels": "",
    "max-queues": "0",
    "description": "",
}


def submit_edit_form(operation: str, entered: dict[str, str]) -> dict[str, Any]:
    form = AccessEditForm(operation, entered, {}, posted=True)
    assert form.errors == {}
    return form.as_json()


@all_cases("operation", OPERATIONS)
def test_each_edit_operation_has_a_working_form(operation: str) -> None:
    assert TITLES[operation]
    (edit,) = parse_edits([submit_edit_form(operation, ENTERED)])
    assert edit.operation == operation


def test_names_and_expressions_keep_their_spaces() -> None:
    edit = submit_edit_form("set_permissions", {"user": " a ", "vhost": " b ", "read": " c "})
    assert (edit["user"], edit["vhost"], edit["read"]) == (" a ", " b ", " c ")


def test_form_accepts_one_vhost_per_line() -> None:
    entered = {**ENTERED, "vhosts": "one\r\ntwo\r\n\r\n/"}
    assert submit_edit_form("set_permissions", entered)["vhost"] == ["/", "one", "two"]
    assert submit_edit_form("clear_permissions", {**entered, "vhost_pattern": "t-*"})["vhost_pattern"] == "t-*"


@all_cases(
    ("given", "says"),
    [
        ({}, "list of edits"),
        ([], "list of edits"),
        ("text", "list of edits"),
        ({"edits": [], "more": 1}, "no field “more”"),
        ([{"operation": "drop"}], "no operation “drop”"),
        ([{"operation": "add_user"}], "needs `user`"),
        ([{"operation": "add_user", "user": ""}], "is empty"),
        ([{"operation": "add_user", "user": ".."}], "as a path"),
        ([{"operation": "add_user", "user": "a" * 256}], "longer than"),
        ([{"operation": "add_user", "user": "a", "password": "b"}], "password: Unknown field."),
        ([{"operation": "add_user", "user": "a\0"}], "can't store"),
        ([{"operation": "add_user", "user": "a", "tags": ["b,c"]}], "not a valid tag"),
        ([{"operation": "copy_user", "user": "a"}], "needs `new_user`"),
        ([{"operation": "copy_user", "user": "a", "new_user": ""}], "The new user name is empty"),
        ([{"operation": "delete_user", "user": "a", "tags": []}], "does not accept `tags`"),
        ([{"operation": "set_permissions", "user": "a", "vhost": "b"}], "needs `configure`, `write` or `read`"),
        ([{"operation": "set_user_limits", "user": "a", "limits": {"max-queues": 1}}], "no limit"),
        ([{"operation": "set_user_limits", "user": "a", "limits": {"max-channels": -1}}], "0 or greater"),
        ([{"operation": "delete_vhost", "vhost": "a", "vhost_pattern": "b"}], "not both"),
    ],
)
def test_invalid_edit_raises_a_clear_error(given: Any, says: str) -> None:
    with pytest.raises(EditError, match=says):
        parse_edits(given)


@pytest.mark.gate
def test_form_is_prefilled_from_the_query_string(any_place: BrokerSandbox) -> None:
    broker = any_place.broker
    browser = make_api_client(None).client
    browser.force_login(make_user("root", Role.ADMINISTRATOR))
    page = f"/brokers/{broker.pk}/access/edit"
    shown = read_html(browser.get(page, {"user": "billing", "vhost": "/", "read": "^a$"}))
    for value in ("billing", "/", "^a$"):
        assert f'value="{value}"' in shown
    for operation in OPERATIONS:
        assert browser.get(page, {"operation": operation}).status_code == 200
    answer = browser.post(page, {"operation": "add_user", "user": ""})
    assert (answer.status_code, "name is empty" in read_html(answer)) == (422, True)


@pytest.mark.django_db
def test_non_numeric_limit_shows_a_field_error() -> None:
    browser = make_api_client(None).client
    browser.force_login(make_user("root", Role.ADMINISTRATOR))
    asked = {"operation": "set_user_limits", "user": "billing", "max-connections": "many"}
    answer = browser.post(f"/brokers/{make_broker('shop').pk}/access/edit", asked)
    assert (answer.status_code, "Enter a whole number" in read_html(answer)) == (422, True)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"])
def test_dry_run_reads_any_unicode_encoding(any_place: BrokerSandbox, tmp_path: Path, encoding: str) -> None:
    user, out = any_place.name("größe"), io.StringIO()
    file = tmp_path / "plan.json"
    file.write_bytes(json.dumps([{"operation": "add_user", "user": user}], ensure_ascii=False).encode(encoding))
    call_command("access", "apply", any_place.broker.name, str(file), "--dry-run", stdout=out, stderr=io.StringIO())
    told = json.loads(out.getvalue())
    assert (told["state"], told["changes"][0]["user"], told["passwords"]) == ("planned", user, None)
    assert user not in {one["name"] for one in any_place.real.api("GET", "users")}


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("data", "says"), [(b"{", "Invalid JSON"), (b'{"\xff": 1}', "not UTF-8"), (None, "Can't read")]
)
def test_invalid_plan_file_raises_a_clear_error(tmp_path: Path, data: bytes | None, says: str) -> None:
    file = tmp_path / "plan.json"
    if data is not None:
        file.write_bytes(data)
    with pytest.raises(CommandError, match=says):
        call_command("access", "apply", make_broker().name, str(file))


def test_form_changes_only_the_chosen_permission() -> None:
    entered = {**ENTERED, "only": "read"}
    edit = {"operation": "set_permissions", "user": "billing", "vhost": "/"}
    assert submit_edit_form("set_permissions", entered) == {**edit, "read": "b"}
    assert submit_edit_form("set_permissions", ENTERED) == {**edit, "write": "a", "read": "b"}
    assert submit_edit_form("set_permissions", {**ENTERED, "only": "all"})["configure"] == ""
    assert "write" not in submit_edit_form("set_permissions", {**ENTERED, "shown-write": "a\r\n"})
    topic = {**edit, "operation": "set_topic_permissions", "exchange": "amq.topic"}
    assert submit_edit_form("set_topic_permissions", {**entered, "read": ""}) == {
        **topic,
        "read": "",
    }


def test_form_loads_current_values_for_user_and_vhost(any_place: BrokerSandbox) -> None:
    user, vhost = any_place.user("billing"), any_place.vhost("shop")
    any_place.permit(user, vhost, write="^a$")
    any_place.real.api("PUT", f"user-limits/{user}/max-channels", {"value": -1})
    any_place.real.api("PUT", f"user-limits/{user}/max-connections", {"value": 5})
    browser = signed_in(make_user("root", Role.ADMINISTRATOR))

    def load(**query: str) -> HttpResponse:
        return browser.get(f"/brokers/{any_place.broker.pk}/access/edit", query, headers={"HX-Target": "edit-values"})

    patterns = read_html(load(user=user, vhost=vhost, read="left over"))
    assert ('value="^a$"' in patterns, "left over" in patterns) == (True, False)
    limits = read_html(load(operation="set_user_limits", user=user))
    assert ('value="5"' in limits, "-1" in limits) == (True, False)
    assert load(user=user, vhost="").status_code == load(operation="add_user", user="new").status_code == 204
    for name in ("nobody", ".", "..", "a/b", "a\0", "a" * 300):
        assert load(user=name, vhost=name).status_code in {200, 204}


def test_form_copies_the_shown_patterns_to_a_vhost_pattern(any_place: BrokerSandbox) -> None:
    user, tenant = any_place.user("billing"), any_place.vhost("tenant")
    patterns = {"configure": "^a", "write": "^b", "read": "^c"}
    shown = {f"shown-{name}": pattern for name, pattern in patterns.items()}
    entered = {"user": user, "vhost": "", "vhost_pattern": f"{tenant}*", **patterns, **shown}

    signed_in(make_user("root", Role.ADMINISTRATOR)).post(f"/brokers/{any_place.broker.pk}/access/edit", entered)

    apply(Plan.objects.get())
    assert any_place.row(user, tenant) == patterns


@pytest.mark.django_db
def test_form_shows_no_patterns_while_the_broker_is_down() -> None:
    broker = make_broker(management_url=f"http://127.0.0.1:{free_port()}")
    browser = signed_in(make_user("root", Role.ADMINISTRATOR))
    page = read_html(browser.get(f"/brokers/{broker.pk}/access/edit", {"user": "billing", "vhost": "shop"}))
    assert ("editing is unavailable" in page, 'name="read"' in page, "disabled>Preview" in page) == (True, False, True)
