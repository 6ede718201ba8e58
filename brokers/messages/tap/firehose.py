"""Reads the copies that RabbitMQ's firehose publishes to `amq.rabbitmq.trace` while a vhost has tracing enabled.

A copy has the original body. Its headers have the original exchange, routing key and properties.
"""

from dataclasses import dataclass
from typing import Any, Final, Literal

from brokers.core import clock
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.entries import list_raw_values
from brokers.rabbitmq.amqp.fields import decode_value
from brokers.rabbitmq.amqp.properties import Properties, encode_properties, get_raw_headers, replace_headers
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.rabbitmq.routing.simulation import to_amqp_exchange_name

TRACE_EXCHANGE: Final = b"amq.rabbitmq.trace"
# RabbitMQ can't deliver a copy whose routing key is over 255 bytes, and closes the listener's connection.
LONGEST_EXCHANGE_NAME: Final = 255 - len("publish.")
_HEADERS: Final = frozenset({b"exchange_name", b"routing_keys", b"routed_queues", b"properties", b"node"})
# A table's type code and length.
_TABLE_PREFIX: Final = 5
_RECENT_S: Final = 60


@dataclass(frozen=True, slots=True)
class TapTarget:
    vhost: str
    kind: Literal["queue", "exchange"]
    name: str

    @property
    def queue(self) -> str | None:
        return self.name if self.kind == "queue" else None


class FirehoseFilter:
    """Selects one queue's or exchange's messages from the copies of a whole vhost."""

    def __init__(self, target: TapTarget) -> None:
        # The nodes that have sent a copy. Other threads may read this.
        self.nodes: frozenset[str] = frozenset()
        self._exchange = to_amqp_exchange_name(target.name).encode()
        # A message can reach a queue from any exchange, and its routes can change at any time.
        self.binding_key = b"publish." + (b"#" if target.kind == "queue" else self._exchange)
        self._target = target

    def unwrap(self, copy: Delivery) -> tuple[Delivery, tuple[str, ...]] | None:
        """Return the original message and the queues that it was routed to, or None if it isn't the target's."""
        headers = get_raw_headers(copy.properties, _HEADERS)
        # An application can also route messages here, by binding or dead-lettering.
        if copy.exchange != TRACE_EXCHANGE or headers.keys() != _HEADERS:
            return None
        node = decode_value(headers[b"node"]).value.decode(errors="replace")
        if node not in self.nodes:
            self.nodes |= {node}
        exchange = decode_value(headers[b"exchange_name"]).value
        queues = tuple(one.value.decode(errors="replace") for one in decode_value(headers[b"routed_queues"]).value)
        if not self._is_watched(exchange, queues):
            return None
        # The other keys are from the CC and BCC headers.
        key = decode_value(headers[b"routing_keys"]).value[0].value
        properties = _restore_properties(headers[b"properties"])
        return Delivery(copy.tag, False, exchange, key, properties, copy.body), queues

    def _is_watched(self, exchange: bytes, queues: tuple[str, ...]) -> bool:
        if self._target.kind == "queue":
            return self._target.name in queues
        if queues and all(map(is_own_queue, queues)):
            return False
        # The binding can match more, because * and # in a name are wildcards there.
        return exchange == self._exchange


def _restore_properties(table: bytes) -> bytes:
    values: dict[str, Any] = {}
    headers = b""
    for name, raw in list_raw_values(table, _TABLE_PREFIX, len(table)):
        if name == b"headers":
            headers = raw[_TABLE_PREFIX:]
            values["headers"] = ()
        else:
            values[name.decode()] = decode_value(raw).value
    if "timestamp" in values:
        values["timestamp"] = restore_timestamp(values["timestamp"], clock.now_ms())
    return replace_headers(encode_properties(Properties(**values)), headers)


def restore_timestamp(truncated: int, now_ms: int) -> int:
    """The firehose keeps a timestamp's lowest 32 bits. That fits seconds, but many publishers send milliseconds."""
    seconds = truncated % 2**32
    offset_ms = (truncated - now_ms + 2**31) % 2**32 - 2**31
    if abs(offset_ms) <= 1000 * _RECENT_S < abs(1000 * seconds - now_ms):
        return now_ms + offset_ms
    return seconds
