"""Declares the queue from which Warren consumes a broker's events.

The queue has a length limit, and expires when it is unused.
"""

from typing import Final

from brokers.access.usage.interpreter import ROUTING_KEYS
from brokers.access.usage.queue_limits import build_queue_arguments
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.errors import ErrorKind, NotFoundError, ResponseError, quote_name
from brokers.rabbitmq.hosting import describe_how_to_enable_plugins, detect_hosting_provider
from brokers.rabbitmq.management.client import Management

EVENT_EXCHANGE: Final = "amq.rabbitmq.event"
LOG_EXCHANGE: Final = "amq.rabbitmq.log"
PLUGIN: Final = "rabbitmq_event_exchange"
_LOG_LEVELS: Final = ("warning", "error")


def check_event_exchange_plugin(api: Management, vhost: str) -> None:
    """Raise BrokerError unless every running node publishes its events to the vhost."""
    nodes = [node for node in api.list_nodes() if node.enabled_plugins is not None]
    missing = sorted(node.name for node in nodes if PLUGIN not in (node.enabled_plugins or ()))
    # If no node lists the plugin, the exchange decides: the management API refreshes the list only periodically.
    if 0 < len(missing) < len(nodes):
        detail = f"The event exchange plugin is not enabled on {', '.join(missing)}."
        raise build_plugin_error(api, detail)
    if not has_exchange(api, vhost, EVENT_EXCHANGE):
        detail = f"The exchange {EVENT_EXCHANGE} was not found in vhost {quote_name(vhost)}."
        raise build_plugin_error(api, detail)


def build_plugin_error(api: Management, detail: str) -> ResponseError:
    """Return the error for a missing event exchange, with instructions that fit the broker."""
    remedy = describe_how_to_enable_plugins(detect_hosting_provider(api.endpoint.host), PLUGIN)
    return ResponseError(ErrorKind.PLUGIN_OFF, detail, remedy)


def has_exchange(api: Management, vhost: str, name: str) -> bool:
    """Query the management API. A passive AMQP declare of a missing exchange would log an error on the broker."""
    try:
        api.fetch_exchange(vhost, name)
    except NotFoundError:
        return False
    return True


def declare_event_queue(channel: Channel, queue: bytes) -> None:
    """Declare the queue and bind it to the events. Raises BrokerError."""
    arguments = tuple(
        (name.encode(), Field("S", value.encode()) if isinstance(value, str) else Field("l", value))
        for name, value in build_queue_arguments().items()
    )
    channel.declare_queue(queue, arguments)
    for key in ROUTING_KEYS:
        channel.bind_queue(queue, EVENT_EXCHANGE.encode(), key.encode())


def bind_queue_to_log_exchange(channel: Channel, queue: bytes) -> None:
    """Bind the queue to the broker's log exchange, to receive access-refused errors. Raises BrokerError."""
    for level in _LOG_LEVELS:
        channel.bind_queue(queue, LOG_EXCHANGE.encode(), level.encode())


def trigger_test_event(connection: Connection) -> None:
    """Open and close a channel so that the broker emits an event. This tests event delivery on an idle broker."""
    channel = connection.channel()
    channel.close()
    del connection.takers[channel.number]
