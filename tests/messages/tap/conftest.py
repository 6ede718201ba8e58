"""Fixtures for taps on real brokers."""

import pytest

from tests.messages.tap.support import declare_orders, set_tracing
from tests.support.messages.dead_letters import register_test_broker


@pytest.fixture
def here(broker):
    return register_test_broker(broker, "shop")


@pytest.fixture
def channel(request, vhost, amqp):
    """A channel in a vhost that an operator traces."""
    set_tracing(request.getfixturevalue("broker" if "broker" in request.fixturenames else "any_broker"), vhost)
    return declare_orders(amqp.channel())
