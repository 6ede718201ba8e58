"""Tests that pages get a poll's depths before its slower metrics, on a real broker behind a delaying proxy."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

import msgspec
import pytest
from django.db import connection

from brokers.core.clock import now_ms
from brokers.metrics.series.early_depths import merge_early_depths
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.polling.fetching import depths_first
from brokers.polling.models import PollState
from brokers.polling.snapshot.events import decode_polled_broker
from brokers.polling.steps import early_depths, fetch
from brokers.registry.models import Broker
from brokers.status.broker_facts import BrokerFacts, load_broker_facts
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.common.queues.visible_queue import VisibleQueue, find_queue
from dashboard.shell.live.snapshot_watcher import DatabaseState, find_changed_brokers, read_database_state
from tests.brokers.polling.conftest import Poll, load_latest_snapshot, register
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.prometheus_proxy import PrometheusProxy, run_prometheus_proxy
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.gate]


@dataclass
class Shop:
    row: Broker
    vhost: str
    proxy: PrometheusProxy
    poll: Poll

    def view_queue(self) -> VisibleQueue | None:
        rights = Rights(1, "member", frozenset({Scope(Role.VIEWER, self.row.pk, self.vhost)}))
        return find_queue(rights, self.row.pk, self.vhost, "orders", now_ms())

    @contextmanager
    def hold_slow_metrics(self) -> Iterator[None]:
        """Run a poll whose slow metrics don't arrive until the block ends."""
        has_depths = threading.Event()

        def publish_and_notify(*arguments: object) -> None:
            early_depths.publish_early_depths(*arguments)
            has_depths.set()

        self.proxy.released.clear()
        with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as pool:
            patch.setattr(fetch, "publish_early_depths", publish_and_notify)
            patch.setattr(depths_first, "_COUNTERS_WAIT_S", 60)
            polling = pool.submit(self.poll, self.row)
            pool.submit(lambda: connection.close())  # noqa: PLW0108 - the thread's own connection
            try:
                assert has_depths.wait(scale_timeout(20))
                yield
            finally:
                self.proxy.released.set()
                polling.result()


@pytest.fixture
def shop(broker: TestBroker, vhost: str, tick: Poll) -> Iterator[Shop]:
    with broker.connect(vhost) as amqp, run_prometheus_proxy(broker.prometheus) as proxy:
        amqp.channel().queue_declare("orders", durable=True)
        proxy.slow_families = ("family=queue_metrics",)
        shop = Shop(register(broker, prometheus=(proxy.url,)), vhost, proxy, tick)

        def is_polled() -> bool:
            tick(shop.row)
            queue = shop.view_queue()
            return queue is not None and queue.get_metric("ready") == queue.get_metric("consumers") == 0

        wait_until(is_polled, 30, "the queue is polled")
        yield shop


def test_pages_get_depths_early_and_history_gets_one_complete_snapshot(shop: Shop, broker: TestBroker) -> None:
    with broker.connect(shop.vhost) as amqp:
        amqp.channel().basic_publish("", "orders", b"")

    def is_counted():
        # Before 4.0, Warren reads counters from the management API, which can report them later than the depth.
        queue = broker.api("GET", f"queues/{shop.vhost}/orders")
        return queue.get("messages_ready") and queue.get("message_stats", {}).get("publish")

    wait_until(is_counted, 30, "a new depth and publish count")
    previous_ms, stored = load_latest_snapshot(shop.row).at_ms, Snapshot.objects.count()
    before = read_database_state(DatabaseState(), now_ms())
    shop.proxy.asked.clear()

    with shop.hold_slow_metrics():
        early = shop.view_queue()
        assert (early.get_metric("ready"), early.get_metric("consumers")) == (1, 0)
        assert early.facts.get_metric_total("ready") == 1
        assert early.facts.snapshot.table(Kind.QUEUE).read_ms["consumers"] == previous_ms
        assert find_changed_brokers(before, read_database_state(before, now_ms())) == {shop.row.pk}
        # Alerts and detectors see nothing of the unfinished poll.
        assert Snapshot.objects.count() == stored
        assert load_broker_facts(BrokerFacts, Broker.objects.get(), now_ms()).at_ms == previous_ms

    snapshot = load_latest_snapshot(shop.row)
    assert (Snapshot.objects.count(), snapshot.at_ms, snapshot.complete) == (stored + 1, early.facts.at_ms, True)
    assert snapshot.table(Kind.QUEUE).value(early.slot, "memory") > 0
    assert snapshot.table(Kind.QUEUE).value(early.slot, "published") == 1
    assert PollState.objects.get().early_depths is None
    requests = [path for path in shop.proxy.asked if "auth_attempt" not in path]
    assert len(requests) == len(set(requests))


def test_depths_wait_if_another_cluster_responded_recently(shop: Shop) -> None:
    facts = msgspec.structs.replace(decode_polled_broker(PollState.objects.get().facts), other_responders=("rabbit@b",))
    PollState.objects.update(facts=msgspec.json.encode(facts))
    with shop.hold_slow_metrics():
        assert PollState.objects.get().early_depths is None


def test_early_depths_do_not_make_an_old_snapshot_look_current(shop: Shop) -> None:
    stored = shop.view_queue().facts.snapshot
    with shop.hold_slow_metrics():
        assert merge_early_depths(stored, stored.at_ms + 3_600_000, PollState.objects.get().early_depths) is stored
