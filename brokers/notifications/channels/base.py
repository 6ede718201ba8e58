"""Base classes shared by all channel types."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Annotated, Any

import msgspec

from brokers.notifications.message import Message

# A settings field for CA certificates to trust in addition to the system's.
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
    """A notification was not delivered.

    - `detail`: the error message. Users see it, so it must not contain secrets.
    - `refused`: whether retrying is pointless.
    - `missing`: the recipients to retry after a partial delivery.
    - `again_ms`: the retry delay that the receiver requested, or 0.
    """

    def __init__(self, detail: str, *, refused: bool = False, missing: tuple[str, ...] = (), again_ms: int = 0) -> None:
        super().__init__(detail)
        self.detail = detail
        self.refused = refused
        self.missing = missing
        self.again_ms = again_ms


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """Base class for the settings of a notification channel.

    Annotate each field with `msgspec.Meta`, using `title` for the label and `description` for the help text. The
    `extra` dict accepts these options:

    - `secret`: never show the saved value.
    - `of`: the field that this secret belongs to, such as the username for a password. Clearing that field also clears
      the secret.
    - `long`: allow several lines.
    """


@dataclass(frozen=True, slots=True)
class ChannelKind:
    """A type of notification channel, such as email, and the functions that implement it.

    - `problems` validates the settings and returns an error message for each invalid field.
    - `place` returns the destination that receives the channel's secrets. If an edit changes the destination, the
      secrets must be entered again.
    - `describe` returns a one-line description of the receiver, without secrets.
    - `send` delivers a notification and returns the response, or raises DeliveryError.
    - `check` raises DeliveryError if `send` could not reach the receiver. It must not notify anyone.
    """

    name: str
    label: str
    says: str
    settings: type[Settings]
    problems: Callable[[Any], dict[str, str]] = field(repr=False)
    place: Callable[[Any], Hashable] = field(repr=False)
    describe: Callable[[Any], str] = field(repr=False)
    send: Callable[[Any, Message, str], str] = field(repr=False)
    check: Callable[[Any], None] = field(repr=False)
    # The interval at which a firing alert is resent, or 0 to send it once.
    repeat_ms: int = 0
