"""Plays a small vhost to one detector, with the real timeline recorder."""

from collections import Counter
from typing import Any

import msgspec
import numpy as np

from brokers.detection.detector import Context, Detector, Result
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.management.structs import Binding, Exchange, Policy, Queue, Vhost
from brokers.registry.details import NodeDetail, QueueDetail
from brokers.registry.slots import KnownObject
from brokers.timeline.recorder import record_changes
from tests.support.builders import make_broker
from tests.support.clock import Clock

QUEUES = ("loyalty", "audit", "loyalty.v2")
EXCHANGES = ("events", "inner")
CHECK_S = 30


class Shop:
    """`events` routes to `audit`, and through `inner` to `loyalty`. Tests change the attributes between runs."""

    def __init__(self, detector: Detector, clock: Clock) -> None:
        clock.freeze(1_800_000_000_000)
        self.clock = clock
        self.detector = detector
        self.broker = make_broker("shop")
        self.exchanges = set(EXCHANGES)
        self.bindings = {("events", "audit"), ("events", "inner"), ("inner", "loyalty")}
        self.policies: list[Policy] = []
        self.plugins: tuple[str, ...] = ("rabbitmq_management",)
        # Per second, by queue, exchange or counter.
        self.rates = {"events": 1.0, "loyalty": 1.0, "audit": 1.0}
        self.totals: Counter[str] = Counter()
        self.consumers = 1
        self.ready = 0
        # The publish counter of a protocol that RabbitMQ doesn't count.
        self.uncounted: float | None = None
        self.has_alarm = False
        self.result = Result()
        self.endings: list[str] = []
        self._frames: list[Snapshot] = []

    def run(self, seconds: int) -> dict[str, str]:
        """Return the title and detail of each finding, by name."""
        self._record_definitions()
        for _ in range(seconds // CHECK_S):
            self.clock.advance(CHECK_S)
            self.totals.update({name: int(rate * CHECK_S) for name, rate in self.rates.items()})
            state = msgspec.msgpack.encode(self.result.state) if self.result.state else None
            context = Context(self.broker, self._poll(), self.clock.now_ms, self.result.findings, state)
            self.result = self.detector.detect(context)
            self.endings += self.result.endings.values()
        self._record_definitions()
        return {one.name: f"{one.title}: {one.detail}" for one in self.result.findings}

    def _record_definitions(self) -> None:
        kinds = dict.fromkeys(QUEUES, "queue") | dict.fromkeys(EXCHANGES, "exchange")
        definitions = BrokerDefinitions(
            vhosts=[Vhost(name="shop")],
            closed=frozenset(),
            policies=self.policies,
            queues=[Queue(vhost="shop", name=name, type="quorum", durable=True) for name in QUEUES],
            exchanges=[Exchange(vhost="shop", name=name, type="fanout", durable=True) for name in self.exchanges],
            bindings=[
                Binding(vhost="shop", source=source, destination=target, destination_type=kinds[target])
                for source, target in self.bindings
                if source in self.exchanges
            ],
        )
        record_changes(self.broker, definitions, self.clock.now_ms)

    def _poll(self) -> LatestSnapshot:
        queue = QueueDetail(type="quorum", durable=True, last_clients=("worker",))
        node = NodeDetail(plugins=self.plugins)
        tables = {
            Kind.QUEUE: self._build_table(QUEUES, queue, ready=self.ready, total=self.ready, consumers=self.consumers),
            Kind.EXCHANGE: self._build_table(EXCHANGES, {}),
            Kind.NODE: self._build_table(("rabbit@a",), node, running=1, memory_alarm=self.has_alarm),
            Kind.BROKER: self._build_table(("",), {}, channels_closed=self.totals["channels_closed"]),
        }
        frame = Snapshot(self.clock.now_ms, {kind: Table(one.slots, one.columns) for kind, one in tables.items()})
        self._frames = [*self._frames[-4:], frame]
        recent = tuple(self._frames)
        return LatestSnapshot(self.broker.pk, 1, frame.at_ms, 1000 * CHECK_S, True, tables, np.empty(0), (), recent)

    def _build_table(self, names: tuple[str, ...], detail: Any, **metrics: float) -> LatestMetrics:
        encoded = msgspec.json.encode(detail)
        objects = [KnownObject(slot, "shop", name, encoded, 0, None) for slot, name in enumerate(names)]
        columns = {metric: np.full(len(names), float(value)) for metric, value in metrics.items()}
        columns["published"] = np.array([float(self.totals[name]) for name in names])
        columns["delivered"] = columns["published"].copy()
        if self.uncounted is not None:
            columns["published"][:] = self.uncounted
        return LatestMetrics(np.arange(len(names), dtype=np.uint32), objects, columns)
