"""A queue with dead letters on a real broker, and a worker in the test's own process."""

import threading
from collections.abc import Iterator

import pytest

from brokers.jobs.worker import Worker
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.brokers.messages.conftest import quick_starts  # noqa: F401 - for every test here
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import signed_in


@pytest.fixture
def worker(transactional_db: None) -> Iterator[Worker]:
    """A worker that picks up jobs in a background thread until the test ends."""
    made, over = Worker(), threading.Event()

    def look() -> None:
        while not over.wait(0.05):
            made.start_waiting_jobs()

    thread = threading.Thread(target=look)
    thread.start()
    yield made
    over.set()
    thread.join()
    made.request_shutdown()
    assert made.join(scale_timeout(20))


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str) -> Iterator[Shop]:
    """A work queue and its dead-letter queue."""
    made = Shop(any_broker, vhost)
    yield made
    made.close()


@pytest.fixture
def watched_broker(any_broker: TestBroker, transactional_db: None) -> Broker:
    """The broker `shop` in Warren."""
    return register_test_broker(any_broker, "shop")


@pytest.fixture
def api():
    return make_api_client(make_user("root", Role.ADMINISTRATOR))


@pytest.fixture
def admin(api):
    return signed_in(api.user)
