"""A vhost on a real broker, with users whose usage is stored in Warren."""

from dataclasses import dataclass

import pytest

from brokers.access.usage import coverage, store
from brokers.access.usage.models import UsageState
from brokers.access.usage.operations import AMQP_091, UsageSource
from brokers.core.clock import DAY_MS, now_ms
from tests.access.edits.conftest import BrokerSandbox, any_place

__all__ = ["any_place"]
EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


@dataclass
class Shop:
    """`worker` consumes the queue `orders`, `reports` consumes `exports`, and `legacy` never connects."""

    place: BrokerSandbox
    vhost: str
    worker: str
    reports: str
    legacy: str

    def observe(self, user, operation, kind="", name="", *, at_ms=None, count=1):
        batch = store.ActivityBatch()
        batch.add(store.ActivityKey(user, self.vhost, operation, kind, name), at_ms or now_ms(), count=count)
        store.save_batch(self.place.broker.pk, batch)


@pytest.fixture
def shop(any_place: BrokerSandbox) -> Shop:
    place, vhost = any_place, any_place.vhost("shop")
    shop = Shop(place, vhost, *map(place.user, ("worker", "=reports", "legacy")))
    UsageState.objects.get_or_create(broker=place.broker)
    for source in UsageSource:
        for at_ms in (now_ms() - 60 * DAY_MS, now_ms()):
            coverage.mark_data_source_running(place.broker.pk, source, at_ms, continuous=True)
    for user, queue in ((shop.worker, "orders"), (shop.reports, "exports")):
        place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
        for at_ms in (now_ms() - 60 * DAY_MS, now_ms()):
            shop.observe(user, "connect", name=AMQP_091, at_ms=at_ms)
        shop.observe(user, "consume", "queue", queue)
    for user in (shop.worker, shop.reports, shop.legacy):
        place.permit(user, vhost, **EVERYTHING)
    return shop
