"""Publishes random messages into random topologies, and compares their routes with Warren's predictions."""

import pytest

from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.topology.random_routes import find_wrong_routes

pytestmark = [*SOAK_MARKS, pytest.mark.django_db(transaction=True)]

TOPOLOGIES, MESSAGES = choose_size((25, 60), full=(250, 200))
TOPOLOGIES_PER_VHOST = 25


@pytest.mark.parametrize("first_seed", range(0, TOPOLOGIES, TOPOLOGIES_PER_VHOST))
def test_predicted_queues_match_a_real_broker(broker: TestBroker, vhost: str, first_seed: int) -> None:
    seeds = range(first_seed, first_seed + TOPOLOGIES_PER_VHOST)
    arrived, wrong = find_wrong_routes(broker, register_test_broker(broker), vhost, seeds, MESSAGES)
    assert arrived > 100
    assert wrong == []
