"""Retry queues are found by where they dead-letter to."""

import pytest

from brokers.messages.sending.watch.failure_routes import FailureRoutes
from brokers.topology.reading import fetch_topology
from tests.support.messages.dead_letters import Shop, register_test_broker


@pytest.mark.django_db
def test_retry_queues_are_found_by_their_routes(any_broker, vhost):
    # A message that expired in `dead` would return to work, but none does.
    shop = Shop(any_broker, vhost, **{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work"})

    def declare(name, exchange="", key=None, ttl=30_000, through=None):
        settings = {"x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key, "x-message-ttl": ttl}
        arguments = {setting: value for setting, value in settings.items() if value is not None}
        shop.channel.queue_declare(name, durable=True, arguments=arguments)
        if through:
            shop.channel.exchange_declare(name, through[0])
            shop.channel.queue_bind(name, name, through[1])

    declare("ladder", key="work")
    declare("chain", key="ladder")
    declare("per-message", "orders", "order.retry", ttl=None)
    declare("shared-by-key", "orders", through=("topic", "#"))
    declare("shared-by-name", through=("fanout", ""))
    declare("billing", key="shared-by-name", ttl=None)
    declare("work.billing.retry", key="billing")
    declare("other-keys", through=("topic", "billing.#"))
    routes = FailureRoutes(fetch_topology(register_test_broker(any_broker), vhost))
    retry, failure = routes.find_retry_and_failure_queues("work")
    assert retry == {"ladder", "chain", "per-message", "shared-by-key", "shared-by-name"}
    assert failure == {"dead"}
    shop.close()
