"""The messages that a browser can send on the WebSocket, and their limits."""

from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from brokers.core.text.field_errors import describe_msgspec_error
from dashboard.core.ids import LARGEST_ID

# A subscription with a long regular expression and a column list is about 2 kB.
LONGEST_MESSAGE = 16_384
MOST_SUBSCRIPTIONS = 24
# The socket is closed after this many invalid messages.
MOST_FAULTS = 20


class Subscribe(msgspec.Struct, frozen=True, tag_field="op", tag="subscribe"):
    """A browser's request to subscribe to a topic.

    `sub` is a name that the browser chooses for the subscription. Subscribing again with the same name replaces the
    earlier subscription. If `markup` is true, the server sends values as rendered HTML. If `keepalive` is true, it
    also sends empty updates while nothing changes.
    """

    sub: Annotated[str, Meta(min_length=1, max_length=64)]
    topic: Annotated[str, Meta(min_length=1, max_length=64)]
    params: dict[str, Any] = {}
    markup: bool = False
    keepalive: bool = False


class Unsubscribe(msgspec.Struct, frozen=True, tag_field="op", tag="unsubscribe"):
    sub: Annotated[str, Meta(min_length=1, max_length=64)]


class Ack(msgspec.Struct, frozen=True, tag_field="op", tag="ack"):
    """A browser's acknowledgment that it received the frame with the given sequence number."""

    seq: int


class Hide(msgspec.Struct, frozen=True, tag_field="op", tag="hide"):
    """Pause updates because the tab is hidden."""


class Show(msgspec.Struct, frozen=True, tag_field="op", tag="show"):
    """Resume updates because the tab is visible again. Each subscription's data is resent in full."""


class TapStart(msgspec.Struct, frozen=True, tag_field="op", tag="tap_start"):
    """Start a live tap, replacing the socket's previous one. Its frames repeat `id`."""

    id: Annotated[int, Meta(ge=0, le=LARGEST_ID)]
    broker: Annotated[int, Meta(ge=1, le=LARGEST_ID)]
    vhost: Annotated[str, Meta(min_length=1, max_length=255)]
    kind: Literal["queue", "exchange"]
    name: Annotated[str, Meta(max_length=255)]
    reveal: str = ""


class TapRead(msgspec.Struct, frozen=True, tag_field="op", tag="tap_read"):
    """Request the tap's next frame."""

    search: Annotated[str, Meta(max_length=1000)] = ""
    paused: bool = False


class TapStop(msgspec.Struct, frozen=True, tag_field="op", tag="tap_stop"):
    """Remove the tap from the broker. Its messages can still be read and searched."""


Message = Subscribe | Unsubscribe | Ack | Hide | Show | TapStart | TapRead | TapStop


class InvalidMessage(Exception):  # noqa: N818 # it is an answer, not a failure
    """A browser sent an invalid message."""


def parse_message(text: str | None) -> Message:
    """Decode a WebSocket message. Raises InvalidMessage."""
    if text is None:
        raise InvalidMessage("Messages must be JSON text, not binary.")
    if len(text) > LONGEST_MESSAGE:
        raise InvalidMessage(f"The message has {len(text):,} characters, but the limit is {LONGEST_MESSAGE:,}.")
    try:
        return _DECODER.decode(text)
    except msgspec.ValidationError as error:
        raise InvalidMessage(f"Invalid message: {describe_msgspec_error(error)}") from error
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidMessage("The message is not valid JSON.") from error


_DECODER: msgspec.json.Decoder[Message] = msgspec.json.Decoder(Message)
