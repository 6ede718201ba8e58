"""Access files through the API, on a real broker."""

import json

import pika
import pytest
import yaml
from django.db import connection
from django.test.utils import CaptureQueriesContext

from brokers.access.models import AccessChange, Plan
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user

pytestmark = pytest.mark.gate
NOTHING = {"configure": "", "write": "", "read": ""}


def post(api, place, path, body):
    answer = api.call("POST", f"/brokers/{place.broker.pk}/access/{path}", body)
    return answer.status_code, json.loads(answer.content)


def test_export_has_no_secrets_and_marks_passwordless_users(place):
    user, certificate = place.user("app", "hunter2"), place.name("certificate")
    place.real.api("PUT", f"users/{certificate}", {"password_hash": "", "tags": "management"})
    api = make_api_client(make_user("operator", (Role.OPERATOR, place.broker)))
    text = api.call("GET", f"/brokers/{place.broker.pk}/access/file").content.decode()
    users = yaml.safe_load(text)["users"]
    assert users[user] == {"tags": []}
    assert users[certificate] == {"tags": ["management"], "without_password": True}
    assert place.real.api("GET", f"users/{user}")["password_hash"] not in text


def test_an_operator_can_check_but_not_plan(any_place):
    api = make_api_client(make_user("operator", Role.OPERATOR))
    user = any_place.user("app")
    file = {"users": {user: {"tags": ["monitoring"]}}}
    differences = [f"User {user}: changed (tags “” → “monitoring”)"]
    assert post(api, any_place, "file/check", file) == (200, {"differences": differences})
    assert post(api, any_place, "file/plan", file)[0] == 403
    assert not Plan.objects.exists()


def test_pruning_an_unlisted_connected_user_needs_confirmation(place):
    api = make_api_client(make_user("root", Role.ADMINISTRATOR))
    user, vhost = place.user("stranger"), place.vhost("shop")
    place.permit(user, vhost)
    file = {"vhosts": {vhost: {}}}
    idle = post(api, place, "file/plan?prune=true", file)[1]
    assert (idle["connected"], idle["plan"]["confirm"]) == ([], None)

    parameters = pika.URLParameters(place.real.amqp)
    parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, "first")
    with pika.BlockingConnection(parameters):
        planned = post(api, place, "file/plan?prune=true", file)[1]
        apply = f"plans/{planned['plan']['id']}/apply"
        assert planned["connected"] == [user]
        assert post(api, place, apply, {})[0] == 409
        assert place.row(user, vhost) == NOTHING
    assert post(api, place, apply, {"confirm": place.broker.name})[1]["state"] == "applied"
    assert place.row(user, vhost) is None
    assert place.row(place.real.username, vhost) is not None


def test_errors_name_the_entry_of_the_file(any_place):
    api = make_api_client(make_user("root", Role.ADMINISTRATOR))
    user, vhost = any_place.user("app"), any_place.vhost("shop")
    for name, row, expected in (
        (user, NOTHING | {"read": "*"}, f"Permissions of {user} in {vhost}: The read pattern “*” is not a valid"),
        ("nobody", NOTHING, f"Permissions of nobody in {vhost}: The broker has no user “nobody”."),
        ("..", NOTHING, "treats the name “..” as a path"),
        (user, {}, "read: Required."),
    ):
        status, problem = post(api, any_place, "file/plan", {"vhosts": {vhost: {"permissions": {name: row}}}})
        assert (status, expected in problem["errors"]["body"]) == (422, True), problem
    assert not Plan.objects.exists()


def test_history_does_not_load_a_plans_preview_for_each_step(any_place):
    user, vhost = any_place.user("app"), any_place.vhost("shop")
    with CaptureQueriesContext(connection) as queries:
        plan, _ = any_place.apply({"operation": "set_permissions", "user": user, "vhost": vhost, **NOTHING})
    assert AccessChange.objects.get(user=user, kind="permissions").plan == plan
    joins = [query["sql"] for query in queries if 'FROM "access_planstep" INNER JOIN "access_plan"' in query["sql"]]
    assert joins
    assert not any('"preview"' in sql for sql in joins)
