"""The part of a queue's API response that shows how its messages left."""

from __future__ import annotations

import math
from dataclasses import asdict

from ninja import Schema
from pydantic import Field

from brokers.status.outcomes import Outcomes


class MessageOutcomes(Schema):
    """Estimated numbers of messages by outcome. The outcomes don't overlap, and unknown values are null."""

    span_s: float | None = Field(description="The period in seconds: 2 minutes, or up to 10 on a quiet queue.")
    acked: int | None = Field(description="Includes automatic acknowledgments.")
    requeued: int | None
    retried: int | None = Field(description="Rejected or republished into `retry_queues`.")
    rejected: int | None
    moved: int | None = Field(description="Acked and republished to `error_queues` by the consumer.")
    expired: int | None
    over_delivery_limit: int | None
    over_length_limit: int | None
    other: int | None = Field(description="Left without a delivery for an unknown reason, such as a purge.")
    dead_letter_exchange: str | None = Field(description="Null if the queue has none.")
    dead_letter_queues: list[str] = Field(description="Where rejected, expired and dropped messages go.")
    loses_dead_letters: bool = Field(description="True if those messages are known to reach no queue.")
    error_queues: list[str]
    retry_queues: list[str]


def serialize_outcomes(outcomes: Outcomes) -> MessageOutcomes:
    values = asdict(outcomes)
    numbers = {name: value for name, value in values.items() if isinstance(value, float)}
    return MessageOutcomes(**values | {name: None if math.isnan(n) else round(n) for name, n in numbers.items()})
