"""The gateway does not lock Warren out, and does not blame the client when Warren is locked out."""

import hashlib
import json
from base64 import b64encode

import pytest

from dashboard.accounts.models import Role
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.support.builders import make_user

pytestmark = pytest.mark.django_db(transaction=True)


def password_hash(password):
    return b64encode(b"salt" + hashlib.sha256(b"salt" + password.encode()).digest()).decode()


def test_changes_that_would_lock_warren_out_are_rejected(broker, with_two_users):
    row = with_two_users("administrator")
    tool, name = GatewayClient(make_user("root", Role.ADMINISTRATOR), row), row.acting_username
    exported = {key: value for key, value in broker.api("GET", f"users/{name}").items() if key != "is_internal"}
    for method, path, body, status in (
        ("DELETE", f"users/{name}", None, 400),
        ("DELETE", f"users/{row.username}", None, 400),
        ("POST", "users/bulk-delete", {"users": ["nobody", name]}, 400),
        ("PUT", f"users/{name}", {"password": "other", "tags": "administrator"}, 400),
        ("PUT", f"users/{name}", {"password_hash": "", "tags": "administrator"}, 400),
        ("PUT", f"users/{name}", {"tags": "administrator"}, 204),
        ("PUT", f"users/{name}", {"password": "secret", "tags": "monitoring"}, 400),
        ("POST", "definitions", {"users": [{**exported, "password_hash": password_hash("other")}]}, 400),
        ("POST", "definitions", {"users": [exported]}, 204),
        ("POST", "all-configuration", {"users": [{**exported, "password_hash": password_hash("secret")}]}, 204),
        ("PUT", f"users/{name}", {"password": "secret", "tags": "administrator,team"}, 204),
    ):
        answer = tool.call(method, path, body and json.dumps(body))
        assert answer.status_code == status, (method, path, body, answer.content)
        assert status != 400 or "Warren signs in as" in answer.json()["reason"]
    assert tool.call("GET", f"users/{name}").json()["tags"] == ["administrator", "team"]


def test_rejected_broker_credentials_return_502(broker, vhost, with_two_users):
    row = with_two_users("monitoring")
    tool = GatewayClient(make_user("root", Role.ADMINISTRATOR), row)
    # The 401 for a missing tag is passed through from RabbitMQ.
    assert tool.call("GET", "users").status_code == 401
    broker.delete_user(row.acting_username)
    assert tool.call("GET", f"queues/{vhost}").status_code == 200
    broker.delete_user(row.username)
    for method, path in (("GET", "users"), ("GET", "queues"), ("GET", "policies"), ("PUT", f"queues/{vhost}/q")):
        answer = tool.call(method, path, "{}")
        assert (answer.status_code, answer.json()["error"]) == (502, "broker_unavailable"), path
