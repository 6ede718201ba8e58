"""Restores the x-death history that Warren saves in its own header when it republishes a message."""

from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.dead_letters.deaths import DEATH, DEATHS


def restore_death_header(headers: Table | None) -> Table:
    """Return the headers with x-warren-deaths renamed to x-death, unless x-death already exists."""
    table = headers or ()
    if any(name == DEATH for name, _ in table):
        return table
    return tuple((DEATH if name == DEATHS else name, field) for name, field in table)
