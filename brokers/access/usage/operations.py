"""The operations that Warren can observe, and the permission that each one requires."""

from enum import StrEnum
from typing import Final


class UsageSource(StrEnum):
    """Where usage data comes from, such as polling or broker events. The values are stored in the database."""

    # Connections, channels and consumers, read with the definitions.
    POLLING = "polling"
    # amq.rabbitmq.event.
    EVENTS = "events"
    # Prometheus's per-channel metrics, joined to users through events.
    CHANNELS = "channels"
    # amq.rabbitmq.log.
    LOG = "log"


class UsageOperation(StrEnum):
    """An observed operation. The values are stored in the database."""

    DECLARE = "declare"
    DELETE = "delete"
    PUBLISH = "publish"
    CONSUME = "consume"
    GET = "get"
    # Binding or unbinding: the source exchange, and the destination queue or exchange.
    BIND_FROM = "bind_from"
    BIND_TO = "bind_to"
    # Declaring with a dead-letter or alternate exchange: the declared object, and that exchange.
    FORWARD_FROM = "forward_from"
    FORWARD_TO = "forward_to"

    # `name` is the protocol. A sign-in is the start of a connection, and `connect` any time at which one was open.
    CONNECT = "connect"
    SIGN_IN = "sign_in"
    FAILED_SIGN_IN = "failed_sign_in"
    REFUSED = "refused"
    # A consumer timeout. The log names either the user or the queue, and `detail` is the timeout in milliseconds.
    TIMED_OUT = "timed_out"

    # The user did something, but the object is unknown.
    UNKNOWN_PUBLISH = "unknown_publish"
    UNKNOWN_GET = "unknown_get"
    UNKNOWN_CONSUME = "unknown_consume"
    # A poll checked all of the user's channels for the three operations above.
    POLLED = "polled"
    UNSAMPLED_CHANNEL = "unsampled_channel"
    # The user has too many objects to store. `name` is the permission.
    OVERFLOW = "overflow"


PERMISSION_OF: Final[dict[str, str]] = {
    UsageOperation.DECLARE: "configure",
    UsageOperation.DELETE: "configure",
    UsageOperation.PUBLISH: "write",
    UsageOperation.BIND_TO: "write",
    UsageOperation.FORWARD_TO: "write",
    UsageOperation.CONSUME: "read",
    UsageOperation.GET: "read",
    UsageOperation.BIND_FROM: "read",
    UsageOperation.FORWARD_FROM: "read",
}
LISTENER_SOURCES: Final = (UsageSource.EVENTS, UsageSource.CHANNELS, UsageSource.LOG)
FAILURES: Final = (UsageOperation.FAILED_SIGN_IN, UsageOperation.REFUSED, UsageOperation.TIMED_OUT)
AMQP_091: Final = "AMQP 0-9-1"
