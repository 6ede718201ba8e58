"""A change without a response is not recorded as failed."""

from functools import partial

import pytest

from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.rabbitmq.http.client import BrokerResponse, Client
from dashboard.accounts.models import AuditEntry, Role
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def respond(result, *_, **__):
    if isinstance(result, ErrorKind):
        raise UnreachableError(result, "No response.", "")
    return BrokerResponse(result, b"", "text/html", 0.0, 0, "")


def test_outcome_is_unknown_only_if_request_may_have_arrived(monkeypatch):
    row = make_broker("shop")
    tool = GatewayClient(make_user("ada", (Role.ADMINISTRATOR, row, "mine")), row)
    for result, outcome in ((ErrorKind.TOO_SLOW, "unknown"), (504, "unknown"), (ErrorKind.REFUSED, "failed")):
        monkeypatch.setattr(Client, "request", partial(respond, result))
        answer = tool.call("PUT", "queues/mine/q", "{}")
        assert (answer.status_code, AuditEntry.objects.latest("pk").outcome) == (504, outcome), result
        assert result is not ErrorKind.TOO_SLOW or "Outcome unknown" in answer.json()["reason"]
