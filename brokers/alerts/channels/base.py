"""What every kind of channel has: settings, where they lead, and a function that sends one message."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Annotated, Any

import msgspec

from brokers.alerts.message import Message

# A field for certificates to trust, beside those of the machine.
Authorities = Annotated[
    str,
    msgspec.Meta(
        title="CA certificates",
        description="In PEM format. Leave blank to use the system's trusted certificates.",
        max_length=200_000,
        extra={"long": True},
    ),
]


class DeliveryError(Exception):
    """A message was not delivered. `sentence` is for the person who looks after the channel, and holds no secret.

    `refused`: the receiver will say the same of this message next time. `missing`: these recipients may get it later,
    and all others have it. `again_ms`: the receiver asked for so long a pause before the next try; 0: it didn't.
    """

    def __init__(
        self, sentence: str, *, refused: bool = False, missing: tuple[str, ...] = (), again_ms: int = 0
    ) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.refused = refused
        self.missing = missing
        self.again_ms = again_ms


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a kind. Each field's `Meta` has its label (`title`), its help (`description`) and, in `extra`:

    `secret`: it is never shown again; `of`: the field whose secret it is, and with which it goes; `long`: it may have
    several lines.
    """


@dataclass(frozen=True, slots=True)
class ChannelKind:
    """One kind of channel.

    `problems` returns a sentence for each field that can't be used, and `place` where secrets go: when that changes
    they must be entered again. `describe` names the receiver on a line without secrets. `send` delivers a message under
    its key, which is the same at each try, and returns what the receiver said. It raises DeliveryError.
    """

    name: str
    label: str
    says: str
    settings: type[Settings]
    problems: Callable[[Any], dict[str, str]] = field(repr=False)
    place: Callable[[Any], Hashable] = field(repr=False)
    describe: Callable[[Any], str] = field(repr=False)
    send: Callable[[Any, Message, str], str] = field(repr=False)
    # How often a message is sent again while it holds; 0: once.
    repeat_ms: int = 0
