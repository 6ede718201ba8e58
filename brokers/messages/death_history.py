"""The deaths of a letter that was published again: Warren keeps them under a name of its own. Pure."""

from __future__ import annotations

from typing import Final

from brokers.rabbitmq.amqp.fields import Table

DEATH: Final = b"x-death"
# The x-death headers that a letter had before each time that it was published again, the latest first.
DEATHS: Final = b"x-warren-deaths"


def with_deaths(headers: Table | None) -> Table:
    """Return a letter's headers with these deaths in the place of the broker's, where it has not died again since."""
    table = headers or ()
    if any(name == DEATH for name, _ in table):
        return table
    return tuple((DEATH if name == DEATHS else name, field) for name, field in table)
