"""`GET /brokers/{id}/policies`."""

import pytest

from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


def test_list_includes_policies_and_operator_policies(broker: TestBroker, vhost: str) -> None:
    fields = {"pattern": "^orders", "definition": {"max-length": 3}, "priority": 2}
    for kind, name in (("policies", "limit"), ("operator-policies", "cap")):
        broker.api("PUT", f"{kind}/{vhost}/{name}", {**fields, "apply-to": "queues"})
    row = register_test_broker(broker)
    api, path = make_api_client(make_user("vera", (Role.VIEWER, row, f"{vhost}*"))), f"/brokers/{row.pk}/policies"
    assert api.get(f"{path}?vhost={vhost}")["items"] == [
        {"vhost": vhost, "name": name, "operator": operator, "apply_to": "queues", **fields}
        for name, operator in (("limit", False), ("cap", True))
    ]
    assert [api.status(f"{path}{query}") for query in ("?vhost=/", f"?vhost={vhost}-none", "")] == [404, 404, 422]
