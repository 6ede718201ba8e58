"""Reads per-channel message counters from a broker's nodes, pausing between reads to limit the load."""

from collections import defaultdict
from typing import Final

from brokers.access.usage.channels import LINGER_MS, ChannelTracker, CounterKey
from brokers.access.usage.operations import UsageOperation
from brokers.access.usage.store import ActivityBatch
from brokers.core import clock
from brokers.polling.fetching import capability_cache
from brokers.polling.models import PollState
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.client import Prometheus
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker

_FAMILIES: Final = ("channel_exchange_metrics", "channel_queue_metrics")
_PUBLISHED: Final = "rabbitmq_detailed_channel_messages_published_total"
_GETS: Final = tuple(f"rabbitmq_detailed_channel_{name}_total" for name in ("get", "get_ack", "get_empty"))
EVERY_MS: Final = 15_000
_LONGEST_PAUSE_MS: Final = 240_000
_SHORTEST_PAUSE_MS: Final = 250


class ChannelSampler:
    """Reads a broker's per-channel message counters every 15 seconds.

    It also reads them right after a channel closes, because RabbitMQ soon discards the counters of a closed channel.
    `error` is the last read's error message, "" after a success, or None before the first read.
    """

    def __init__(self, broker: Broker, channels: ChannelTracker) -> None:
        self._broker, self._channels = broker, channels
        self._allowed_ms = self._due_ms = 0
        self.error: str | None = None

    def sample_channel_counters_if_due(self, batch: ActivityBatch) -> None:
        """Add the channels' activity since the previous sample to `batch`, if a sample is due."""
        now = clock.now_ms()
        if now >= self._allowed_ms and (
            now >= self._due_ms or self._channels.get_latest_channel_close_time_ms() > now - LINGER_MS
        ):
            began = clock.monotonic()
            self.error = self._fetch_channel_counters_from_nodes(batch)
            pause_ms = int((clock.monotonic() - began) * 1000 * 100 / self._broker.budget_percent)
            pause_ms = min(max(pause_ms, EVERY_MS if self.error else _SHORTEST_PAUSE_MS), _LONGEST_PAUSE_MS)
            self._allowed_ms, self._due_ms = now + pause_ms, now + EVERY_MS

    def _fetch_channel_counters_from_nodes(self, batch: ActivityBatch) -> str:
        stored = PollState.objects.filter(broker=self._broker).values_list("capabilities", flat=True).first()
        capabilities = capability_cache.decode_capabilities(stored or b"")
        if capabilities is None:
            return "The broker hasn't been polled yet."
        if not capabilities.counts:
            return "RabbitMQ doesn't count messages per channel, because management.rates_mode is none."
        if not capabilities.prometheus:
            return capabilities.prometheus_missing or "Warren can't reach the broker's Prometheus endpoint."
        client, error = get_http_clients_or_raise(self._broker).prometheus, ""
        for node in sorted(self._channels.get_nodes_to_sample()):
            if node not in capabilities.prometheus:
                error = f"Warren can't reach the Prometheus endpoint of node {node}."
                continue
            began_ms = clock.now_ms()
            try:
                metrics = Prometheus(client, capabilities.prometheus[node], node=node).fetch_detailed_metrics(
                    _FAMILIES, (_PUBLISHED, *_GETS)
                )
            except BrokerError as failure:
                error = failure.detail
            else:
                self._channels.record_counter_increases(
                    node, _parse_counters(metrics, escaped=capabilities.escapes_labels), began_ms, batch
                )
        return error


def _parse_counters(metrics: dict[str, exposition.Samples], *, escaped: bool) -> dict[CounterKey, float]:
    counters: dict[CounterKey, float] = defaultdict(float)
    for metric, (series, values) in metrics.items():
        for raw, value in zip(series, values.tolist(), strict=True):
            # The channel label comes first, and the parser for 3.10's unescaped labels doesn't expect it.
            pid, _, rest = raw.removeprefix(b'channel="<').partition(b'>",')
            labels = exposition.parse_labels(rest, escaped=escaped)
            channel, vhost = pid.partition(b".")[2].decode(errors="replace"), labels.get("vhost", "")
            if metric == _PUBLISHED:
                counter = CounterKey(channel, vhost, UsageOperation.PUBLISH, labels.get("exchange") or "amq.default")
            else:
                counter = CounterKey(channel, vhost, UsageOperation.GET, labels.get("queue", ""))
            counters[counter] += value
    return counters
