"""The optional arguments of queues: which types take them, from which release on, and what they do.

Those that a type accepts without any effect are not in the table. Policies set most of them too, without the `x-`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from brokers.rabbitmq.policy import version_numbers

CLASSIC, QUORUM, STREAM = "classic", "quorum", "stream"
TYPES: Final = {
    CLASSIC: "One copy on one node. Fast and cheap, and not available while that node is down.",
    QUORUM: "A copy on several nodes. Available as long as most of them run. Each message is written to all.",
    STREAM: "A log that many consumers can read again from any point. Messages go by age or size, not by reading.",
}
_FAILS, _FILLS, _READS, _PLACE = "When a message fails", "When the queue fills", "Consumers", "Copies"


@dataclass(frozen=True, slots=True, kw_only=True)
class Argument:
    """One argument. `unit` stands beside a number; `choices` are its values, where these are few."""

    name: str
    label: str
    says: str
    group: str
    types: tuple[str, ...] = (CLASSIC, QUORUM)
    unit: str = ""
    choices: tuple[str, ...] = ()
    text: bool = False
    since: tuple[int, int] = (3, 10)
    classic_since: tuple[int, int] = (3, 10)

    @property
    def key(self) -> str:
        """Its name in policies."""
        return self.name.removeprefix("x-")

    def read(self, text: str) -> Any:
        """Return what was entered as RabbitMQ takes it. Raises ValueError with a sentence."""
        if self.choices:
            if text not in self.choices:
                raise ValueError(f"One of these is possible: {', '.join(self.choices)}.")
            return {"true": True, "false": False}.get(text, text)
        if self.text:
            return text
        try:
            return int(text.replace(",", "").replace(" ", ""))
        except ValueError:
            raise ValueError("Enter a whole number.") from None


ARGUMENTS: Final = (
    Argument(
        name="x-delivery-limit",
        label="Give up after",
        unit="returns",
        says="A message that was returned more often is dead-lettered, or dropped. Since 4.0 the default is 20.",
        group=_FAILS,
        types=(QUORUM,),
    ),
    Argument(
        name="x-dead-letter-exchange",
        label="Send dead letters to",
        says="The exchange that gets rejected and expired messages. Without one they are dropped.",
        group=_FAILS,
        text=True,
    ),
    Argument(
        name="x-dead-letter-routing-key",
        label="With the routing key",
        says="Empty: each message keeps its own.",
        group=_FAILS,
        text=True,
    ),
    Argument(
        name="x-dead-letter-strategy",
        label="On the way there",
        says="at-least-once loses no letter when a node stops. It needs reject-publish, and more memory.",
        group=_FAILS,
        types=(QUORUM,),
        choices=("at-most-once", "at-least-once"),
    ),
    Argument(
        name="x-max-length",
        label="Hold at most",
        unit="messages",
        says="Ready messages that the queue holds.",
        group=_FILLS,
    ),
    Argument(
        name="x-max-length-bytes",
        label="Hold at most",
        unit="bytes",
        says="Beyond it a stream deletes its oldest segments.",
        group=_FILLS,
        types=(CLASSIC, QUORUM, STREAM),
    ),
    Argument(
        name="x-overflow",
        label="When that is reached",
        says="drop-head drops the oldest message. reject-publish refuses the newest, and publishers get a nack.",
        group=_FILLS,
        choices=("drop-head", "reject-publish"),
    ),
    Argument(
        name="x-message-ttl",
        label="Messages expire after",
        unit="ms",
        says="They are dead-lettered, or dropped.",
        group=_FILLS,
    ),
    Argument(
        name="x-max-age",
        label="Keep messages for",
        says="Such as 7D or 12h. Whole segments are deleted.",
        group=_FILLS,
        types=(STREAM,),
        text=True,
    ),
    Argument(
        name="x-stream-max-segment-size-bytes",
        label="Segment size",
        unit="bytes",
        says="A stream deletes whole segments.",
        group=_FILLS,
        types=(STREAM,),
    ),
    Argument(
        name="x-single-active-consumer",
        label="One consumer at a time",
        says="Keeps the order. One consumer does all the work, another takes over when it ends.",
        group=_READS,
        choices=("true", "false"),
    ),
    Argument(
        name="x-max-priority",
        label="Highest priority",
        says="1 to 255, better not above 10: each level costs memory.",
        group=_READS,
        types=(CLASSIC,),
    ),
    Argument(
        name="x-expires",
        label="Delete the queue after",
        unit="ms",
        says="So long without consumers and use.",
        group=_READS,
    ),
    Argument(
        name="x-quorum-initial-group-size",
        label="Copies",
        says="The number of nodes that get a copy at first.",
        group=_PLACE,
        types=(QUORUM,),
    ),
    Argument(
        name="x-initial-cluster-size",
        label="Copies",
        says="The number of nodes that get a copy at first.",
        group=_PLACE,
        types=(STREAM,),
    ),
    Argument(
        name="x-queue-leader-locator",
        label="Leader on",
        says="client-local: the node that declares it. balanced: a node with few leaders.",
        group=_PLACE,
        types=(CLASSIC, QUORUM, STREAM),
        choices=("client-local", "balanced"),
        classic_since=(4, 0),
    ),
)


def arguments_for(version: str) -> list[Argument]:
    """Return the arguments, each with the queue types that accept it in a version of RabbitMQ."""
    numbers = version_numbers(version)
    return [
        replace(argument, types=tuple(kind for kind in argument.types if kind != CLASSIC))
        if numbers and numbers < argument.classic_since
        else argument
        for argument in ARGUMENTS
    ]


def read_arguments(entered: Mapping[str, str], queue_type: str, version: str) -> tuple[dict[str, Any], dict[str, str]]:
    """Return what was entered for a type as a queue's arguments, and a sentence for each that can't be used."""
    arguments: dict[str, Any] = {"x-queue-type": queue_type}
    errors = {}
    for argument in arguments_for(version):
        text = entered.get(argument.name, "").strip()
        if not text or queue_type not in argument.types:
            continue
        try:
            arguments[argument.name] = argument.read(text)
        except ValueError as error:
            errors[argument.name] = str(error)
    return arguments, errors
