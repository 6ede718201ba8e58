"""Groups single messages without a database."""

from brokers.messages.content.grouping import Group
from brokers.messages.content.reading import ContentReader
from brokers.rabbitmq.amqp.raw_message import RawMessage


def compute_group(properties: bytes, body: bytes) -> Group:
    """Return a message's group, as far as it follows from the message alone."""
    return ContentReader().read(RawMessage(b"", b"", properties, body)).failure_group
