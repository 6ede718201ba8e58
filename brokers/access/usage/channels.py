"""Works out which RabbitMQ user each per-channel Prometheus counter belongs to, using channel events."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec
import zstandard

from brokers.access.usage.events import Pid
from brokers.access.usage.operations import UsageOperation
from brokers.access.usage.store import ActivityBatch, ActivityKey

# If close events were lost, the oldest entries are dropped above this.
MAX_OPEN: Final = 100_000
# RabbitMQ keeps a closed channel's counters for up to one statistics interval, 5 s by default.
LINGER_MS: Final = 6_000
# A channel that was sampled this long after it opened has shown what it normally does.
SETTLED_MS: Final = 60_000


class CounterKey(NamedTuple):
    """Identifies a per-channel Prometheus counter. `channel` is the channel's Erlang process ID, such as `835.0`."""

    channel: str
    vhost: str
    operation: UsageOperation
    name: str


class OpenChannel(msgspec.Struct, array_like=True, gc=False):
    """An open AMQP channel. `sampled` is true once its Prometheus counters have been read."""

    user: str
    vhost: str
    client: str
    opened_ms: int
    sampled: bool = False
    closed_ms: int = 0


class _Node(msgspec.Struct):
    creation: str
    # The name and client label of each connection, and each channel, by process number.
    connections: dict[str, tuple[str, str]] = {}
    channels: dict[str, OpenChannel] = {}


class ChannelTracker:
    """Tracks the connections and channels that opened while the event listener was running."""

    def __init__(self, packed: bytes = b"") -> None:
        self._nodes = msgspec.json.decode(zstandard.decompress(packed), type=dict[str, _Node]) if packed else {}
        self._closed: dict[str, dict[str, OpenChannel]] = defaultdict(dict)
        self._counters: dict[str, tuple[int, Mapping[CounterKey, float]]] = {}
        self.changed = False

    def serialize(self) -> bytes:
        """Serialize the open connections and channels in the format that the constructor accepts."""
        self.changed = False
        return zstandard.compress(msgspec.json.encode(self._nodes), 1)

    def get_connection_names(self) -> set[str]:
        """Return the names of the open connections, as they appear in the management API."""
        return {name for node in self._nodes.values() for name, _ in node.connections.values()}

    def get_nodes_to_sample(self) -> set[str]:
        """Return the names of the nodes that have tracked channels, whose message counters need to be read."""
        return {name for name, node in self._nodes.items() if node.channels or self._closed[name]}

    def get_latest_channel_close_time_ms(self) -> int:
        """Return the latest close time among the channels that are still tracked, or 0 if none of them is closed."""
        latest = (next(reversed(closed.values())).closed_ms for closed in self._closed.values() if closed)
        return max(latest, default=0)

    def record_connection_opened(self, pid: Pid, name: str, client: str) -> None:
        """Remember a new connection and its client name, so that its channels can be linked to the client."""
        connections = self._get_node(pid).connections
        connections[pid.number] = name, client
        if len(connections) > MAX_OPEN:
            del connections[next(iter(connections))]

    def record_connection_closed(self, pid: Pid) -> None:
        self._get_node(pid).connections.pop(pid.number, None)

    def get_client_label(self, connection: Pid | None) -> str:
        """Return a connection's client label, or "" if the connection is unknown."""
        return self._get_node(connection).connections.get(connection.number, ("", ""))[1] if connection else ""

    def record_channel_opened(self, pid: Pid, channel: OpenChannel) -> None:
        channels = self._get_node(pid).channels
        channels[pid.number] = channel
        if len(channels) > MAX_OPEN:
            del channels[next(iter(channels))]

    def record_channel_closed(self, pid: Pid, at_ms: int) -> None:
        """The channel stays tracked until its counters have been read one last time, or the broker discards them."""
        if (channel := self._get_node(pid).channels.pop(pid.number, None)) is not None:
            channel.closed_ms = at_ms
            self._closed[pid.node][pid.number] = channel

    def record_counter_increases(
        self, node: str, counters: Mapping[CounterKey, float], began_ms: int, batch: ActivityBatch
    ) -> None:
        """Record activity for each channel counter that has increased since the node was last sampled."""
        channels, closed = self._nodes[node].channels, self._closed[node]
        previous_ms, previous = self._counters.get(node, (0, {}))
        joined: dict[CounterKey, float] = {}
        rates: dict[ActivityKey, float] = defaultdict(float)
        for counter, value in counters.items():
            channel = channels.get(counter.channel) or closed.get(counter.channel)
            # A counter can appear before its channel's event arrives. The next sample joins it.
            if channel is None or channel.vhost != counter.vhost:
                continue
            joined[counter] = value
            channel.sampled = channel.sampled or bool(channel.closed_ms)
            if (growth := value - previous.get(counter, 0)) > 0:
                kind = "exchange" if counter.operation is UsageOperation.PUBLISH else "queue"
                key = ActivityKey(
                    channel.user, channel.vhost, counter.operation, kind, counter.name, client=channel.client
                )
                rates[key] += growth * 1000 / max(began_ms - (previous_ms or channel.opened_ms), 1000)
        for key, rate in rates.items():
            batch.add(key, began_ms, rate=rate)
        for channel in channels.values():
            channel.sampled = channel.sampled or began_ms - channel.opened_ms >= SETTLED_MS
        self._counters[node] = began_ms, joined
        self._forget_closed_channels(closed, began_ms, batch)

    def expire_closed_channels(self, before_ms: int, batch: ActivityBatch) -> None:
        """Forget the channels that closed before `before_ms`, even if their final counters were never read."""
        for closed in self._closed.values():
            self._forget_closed_channels(closed, before_ms, batch)

    def _forget_closed_channels(self, closed: dict[str, OpenChannel], before_ms: int, batch: ActivityBatch) -> None:
        for number in [number for number, channel in closed.items() if channel.closed_ms <= before_ms]:
            channel = closed.pop(number)
            if not channel.sampled:
                key = ActivityKey(channel.user, channel.vhost, UsageOperation.UNSAMPLED_CHANNEL, client=channel.client)
                batch.add(key, channel.closed_ms, count=1)

    def _get_node(self, pid: Pid) -> _Node:
        self.changed = True
        node = self._nodes.get(pid.node)
        if node is None or node.creation != pid.creation:
            # A restarted node reuses process numbers.
            node = self._nodes[pid.node] = _Node(pid.creation)
            self._counters.pop(pid.node, None)
        return node
