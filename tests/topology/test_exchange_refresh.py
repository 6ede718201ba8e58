"""An open exchange page doesn't list thousands of bindings again at every refresh."""

import pytest

from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.warren.pages import read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def test_only_an_automatic_refresh_reuses_the_bindings(any_broker, vhost, monkeypatch):
    monkeypatch.setattr("dashboard.topology.queries.exchange.page._KEPT_S_PER_BINDING", 600)
    broker, user = register_test_broker(any_broker), make_user(None, Role.ADMINISTRATOR)
    any_broker.api("PUT", f"queues/{vhost}/mail", {"durable": True})

    def bind(key):
        any_broker.api("POST", f"bindings/{vhost}/e/amq.topic/q/mail", {"routing_key": key})

    browser = signed_in(user)

    def load(**headers):
        query = {"vhost": vhost, "name": "amq.topic"}
        return read_html(browser.get(f"/brokers/{broker.pk}/exchange", query, headers=headers))

    bind("first-key")
    assert "first-key" in load()
    bind("second-key")
    assert "second-key" not in load(Warren_Refresh="1")
    assert "second-key" in load()
    values = {"vhost": vhost, "source": "amq.topic", "destination": "mail", "routing_key": "third-key"}
    assert make_api_client(user).status(f"/brokers/{broker.pk}/operations/binding.add", "POST", values) == 200
    assert "third-key" in load(Warren_Refresh="1")
