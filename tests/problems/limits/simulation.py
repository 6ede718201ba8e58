"""Runs the limit check against a described broker. test_real_brokers.py checks the same rules against RabbitMQ."""

from dataclasses import dataclass, field
from unittest import mock

import msgspec
import numpy as np

from brokers.detection.detector import Context
from brokers.detection.detectors.limits import DETECTOR, inventory
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.management.cluster import LimitsInfo
from brokers.rabbitmq.management.structs import Queue
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject
from tests.support.builders import make_broker

START_MS = 1_800_000_000_000


@dataclass
class Shop:
    """The vhost `shop` at one moment, with one idle client. It also responds in place of the management API."""

    connections: float = 1
    channels: float = 1
    queues: float = 0
    queue_arguments: dict = field(default_factory=dict)
    refused: float = 0
    limits: dict = field(default_factory=dict)
    user_limits: dict = field(default_factory=dict)

    def list_vhost_limits(self):
        return [LimitsInfo(vhost="shop", value=self.limits)]

    def list_user_limits(self):
        return [LimitsInfo(user="web", value=self.user_limits)]

    def list_connections(self):
        shared = {"vhost": "shop", "user": "web", "protocol": "AMQP 0-9-1", "channels": int(self.channels)}
        return [ConnectionInfo(name=str(number), **shared) for number in range(int(self.connections))]

    def list_channel_activity(self, _vhost):
        return [msgspec.convert({"connection_details": {"name": "0"}}, ChannelInfo)] * int(self.channels)

    def list_consumers_with_connections(self):
        return []

    def fetch_queue(self, _vhost, _name):
        return Queue()

    def build_snapshot(self, broker_id, now_ms):
        def build_table(names, detail=b"{}", **values):
            objects = [KnownObject(slot, "shop", name, detail, now_ms, None) for slot, name in enumerate(names)]
            columns = {metric: np.full(len(names), float(int(value))) for metric, value in values.items()}
            return LatestMetrics(np.arange(len(names), dtype=np.uint32), objects, columns)

        queues = [f"reply.{number}" for number in range(int(self.queues))]
        detail = msgspec.json.encode(QueueDetail(arguments=self.queue_arguments))
        tables = {
            Kind.QUEUE: build_table(queues, detail, consumers=0),
            Kind.VHOST: build_table(["shop"], queues=self.queues),
            Kind.BROKER: build_table(
                [""],
                connections=self.connections,
                channels=int(self.connections) * int(self.channels),
                queues=self.queues,
                connections_opened=self.connections,
                connections_closed=self.refused,
                channels_closed=0,
            ),
        }
        return LatestSnapshot(broker_id, 1, now_ms, 5000, True, tables, np.empty(0), ())


def simulate(describe_minute, minutes, previous=()):
    """Return the findings by minute, for each check that had any."""
    broker = make_broker()
    found = {}
    state = None
    for minute in np.arange(0, minutes + 0.5, 0.5).tolist():
        now_ms = START_MS + round(minute * 60_000)
        shop = describe_minute(minute)
        context = Context(broker, shop.build_snapshot(broker.pk, now_ms), now_ms, previous, state)
        with mock.patch.object(inventory, "get_api", lambda _, shop=shop: shop):
            result = DETECTOR.detect(context)
        state = msgspec.msgpack.encode(result.state)
        previous = result.findings
        if result.findings:
            found[minute] = result.findings
    return found
