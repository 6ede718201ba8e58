"""The optional queue arguments, and the queue types and RabbitMQ versions that support each one.

A queue type doesn't count as supporting an argument if it accepts the argument but ignores it. Most of the arguments
can also be set in a policy, without the `x-` prefix.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from brokers.rabbitmq.errors import truncate_as_single_line
from brokers.rabbitmq.operations.setting_units import SETTING_UNITS, parse_setting
from brokers.rabbitmq.versions import parse_version_numbers

CLASSIC, QUORUM, STREAM = "classic", "quorum", "stream"
TYPES: Final = {
    CLASSIC: "Stored on one node. A classic queue is fast, but is unavailable while its node is down.",
    QUORUM: "Replicated across nodes. The queue stays available as long as a majority of its replicas are online.",
    STREAM: (
        "An append-only log. Messages stay after they are consumed, until the stream reaches its age or size limit."
    ),
}
_FAILS, _FILLS, _READS, _PLACE = "Dead-lettering", "Limits", "Consumers", "Replication"


@dataclass(frozen=True, slots=True, kw_only=True)
class Argument:
    """An optional queue argument, such as `x-message-ttl`, and its form field. `choices` limits the values."""

    name: str
    label: str
    says: str
    group: str
    types: tuple[str, ...] = (CLASSIC, QUORUM)
    choices: tuple[str, ...] = ()
    text: bool = False
    classic_since: tuple[int, int] = (3, 10)

    @property
    def key(self) -> str:
        """The argument's name in a policy definition."""
        return self.name.removeprefix("x-")

    @property
    def unit(self) -> str:
        return SETTING_UNITS.get(self.key, "")

    def parse_value(self, text: str) -> Any:
        """Convert text to the value that RabbitMQ expects. Raises ValueError with an error message."""
        if self.choices:
            if text not in self.choices:
                raise ValueError(f"Choose one of: {', '.join(self.choices)}.")
            return {"true": True, "false": False}.get(text, text)
        return parse_setting(self.key, text) if self.key in SETTING_UNITS else text


ARGUMENTS: Final = (
    Argument(
        name="x-delivery-limit",
        label="Delivery limit",
        says=(
            "After this many redeliveries, a message is dead-lettered or dropped. In RabbitMQ 4, the default limit is "
            "20."
        ),
        group=_FAILS,
        types=(QUORUM,),
    ),
    Argument(
        name="x-dead-letter-exchange",
        label="Dead-letter exchange",
        says="Rejected and expired messages are sent to this exchange instead of being dropped.",
        group=_FAILS,
        text=True,
    ),
    Argument(
        name="x-dead-letter-routing-key",
        label="Dead-letter routing key",
        says="Leave blank to keep each message’s routing key.",
        group=_FAILS,
        text=True,
    ),
    Argument(
        name="x-dead-letter-strategy",
        label="Dead-letter guarantee",
        says=(
            "With “at-least-once”, no dead letters are lost if a node stops. This option uses more memory and "
            "requires the overflow setting “reject-publish”."
        ),
        group=_FAILS,
        types=(QUORUM,),
        choices=("at-most-once", "at-least-once"),
    ),
    Argument(
        name="x-max-length",
        label="Max length",
        says="The maximum number of ready messages.",
        group=_FILLS,
    ),
    Argument(
        name="x-max-length-bytes",
        label="Max size",
        says="The maximum total size of the stored messages.",
        group=_FILLS,
        types=(CLASSIC, QUORUM, STREAM),
    ),
    Argument(
        name="x-overflow",
        label="Overflow behavior",
        says="drop-head drops the oldest message. reject-publish rejects new messages with a nack.",
        group=_FILLS,
        choices=("drop-head", "reject-publish"),
    ),
    Argument(
        name="x-message-ttl",
        label="Message TTL",
        says="Expired messages are dead-lettered or dropped.",
        group=_FILLS,
    ),
    Argument(
        name="x-max-age",
        label="Max age",
        says="For example, 7D or 12h.",
        group=_FILLS,
        types=(STREAM,),
        text=True,
    ),
    Argument(
        name="x-stream-max-segment-size-bytes",
        label="Segment size",
        says="Old messages are deleted one segment at a time.",
        group=_FILLS,
        types=(STREAM,),
    ),
    Argument(
        name="x-single-active-consumer",
        label="Single active consumer",
        says="The queue delivers to one consumer at a time, which preserves message order.",
        group=_READS,
        choices=("true", "false"),
    ),
    Argument(
        name="x-max-priority",
        label="Max priority",
        says="1 to 255. Each priority level uses memory, so use 10 levels or fewer.",
        group=_READS,
        types=(CLASSIC,),
    ),
    Argument(
        name="x-expires",
        label="Queue TTL",
        says="The queue is deleted after being unused for this long.",
        group=_READS,
    ),
    Argument(
        name="x-quorum-initial-group-size",
        label="Replicas",
        says="The initial number of replicas.",
        group=_PLACE,
        types=(QUORUM,),
    ),
    Argument(
        name="x-initial-cluster-size",
        label="Replicas",
        says="The initial number of replicas.",
        group=_PLACE,
        types=(STREAM,),
    ),
    Argument(
        name="x-queue-leader-locator",
        label="Leader locator",
        says="client-local uses the node that declares the queue. balanced picks a node with few leaders.",
        group=_PLACE,
        types=(CLASSIC, QUORUM, STREAM),
        choices=("client-local", "balanced"),
        classic_since=(4, 0),
    ),
)
# The policy keys whose value is text, even if it looks like a number.
TEXT_KEYS: Final = frozenset(
    {
        "dead-letter-exchange",
        "dead-letter-routing-key",
        "alternate-exchange",
        "federation-upstream",
        "federation-upstream-set",
    }
)
_NUMBER_KEYS: Final = frozenset(
    {argument.key for argument in ARGUMENTS if not argument.text and not argument.choices} | {"consumer-timeout"}
)
_ALL_TEXT_KEYS: Final = TEXT_KEYS | {
    "queue-type",
    "queue-mode",
    "max-age",
    "overflow",
    "dead-letter-strategy",
    "queue-leader-locator",
}


def describe_invalid_type(settings: Mapping[str, Any], prefix: str = "") -> str:
    """Return an error message for the first known setting whose value has the wrong type, or "" if there is none.

    Pass the prefix `x-` for a queue's arguments, and none for a policy's definition or an exchange's arguments.
    """
    for name, value in settings.items():
        key = name.removeprefix(prefix) if name.startswith(prefix) else ""
        if key in _NUMBER_KEYS and type(value) is not int:
            expected = "a whole number"
        elif key in _ALL_TEXT_KEYS and not isinstance(value, str):
            expected = "text in quotes"
        elif key == "single-active-consumer" and not isinstance(value, bool):
            expected = "true or false"
        else:
            continue
        return f"“{name}” must be {expected}, not {truncate_as_single_line(json.dumps(value, ensure_ascii=False), 60)}."
    return ""


def list_arguments_for_version(version: str) -> list[Argument]:
    """Return all queue arguments, with each one's supported queue types adjusted to a RabbitMQ version."""
    numbers = parse_version_numbers(version)
    return [
        replace(argument, types=tuple(kind for kind in argument.types if kind != CLASSIC))
        if numbers and numbers < argument.classic_since
        else argument
        for argument in ARGUMENTS
    ]
