"""Base classes shared by all channel types."""

from collections.abc import Callable, Hashable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Annotated, Any, ClassVar

import msgspec

from brokers.notifications.message import Message

Username = Annotated[str, msgspec.Meta(title="Username", description="Optional.", max_length=255)]
Password = Annotated[str, msgspec.Meta(title="Password", max_length=1000, extra={"input": "secret", "of": "username"})]
# A settings field for CA certificates to trust in addition to the system's.
Authorities = Annotated[
    str,
    msgspec.Meta(
        title="CA certificates",
        description="In PEM format. Leave blank to use the system's trusted certificates.",
        max_length=200_000,
        extra={"input": "long"},
    ),
]

# A channel that waits beyond the request timeout calls this before each wait, with its length in seconds.
ON_WAIT: ContextVar[Callable[[float], None]] = ContextVar("on_wait", default=lambda _: None)


@dataclass(frozen=True, slots=True)
class DeliveryResult:
    # The response or the error message. Users see it, so it must not contain secrets.
    detail: str
    is_delivered: bool
    # The receiver rejected this message, but may accept others.
    is_refused: bool = False
    # The recipients to retry after a partial delivery.
    missing: tuple[str, ...] = ()
    # The retry delay that the receiver requested, or 0.
    again_ms: int = 0
    # The receiver got the whole message but didn't reply, so a retry may duplicate it.
    is_unconfirmed: bool = False

    @property
    def is_unreachable(self) -> bool:
        """Whether the receiver is unavailable, as opposed to having rejected this one message."""
        return not (self.is_delivered or self.is_refused or self.missing)


class DeliveryError(Exception):
    """A notification was not delivered. `facts` are the other fields of its `result`."""

    def __init__(self, detail: str, **facts: Any) -> None:
        super().__init__(detail)
        self.detail = detail
        self.result = DeliveryResult(detail, is_delivered=False, **facts)


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """A channel's settings. Each subclass implements one channel type, such as email.

    Annotate each field with `msgspec.Meta`, using `title` for the label and `description` for the help text. The
    `extra` dict accepts these options:

    - `input`: "secret" never shows the saved value, and "long" allows several lines.
    - `of`: the field that this secret belongs to, such as the username for a password. Clearing that field also clears
      the secret.
    """

    name: ClassVar[str]
    label: ClassVar[str]
    summary: ClassVar[str]
    # The interval at which a firing alert is resent, or 0 to send it once.
    repeat_ms: ClassVar[int] = 0
    do_not_call_in_templates: ClassVar[bool] = True

    def validate(self) -> dict[str, str]:
        """Return the error message of each field, which is empty if the field is valid."""
        raise NotImplementedError

    def is_pager(self) -> bool:
        """Return whether the receiver can page someone for any message, whatever its severity."""
        return False

    def get_deprecation_warning(self) -> str:
        """Return a warning if the receiver is being retired, and what to use instead."""
        return ""

    def get_destination_of_secrets(self) -> Hashable:
        """If an edit changes this value, the secrets must be entered again."""
        raise NotImplementedError

    def describe(self) -> str:
        """Return a one-line description of the receiver, without secrets."""
        raise NotImplementedError

    def send(self, message: Message, key: str) -> str:
        """Deliver a notification and return the response. Raises DeliveryError."""
        raise NotImplementedError

    def check(self) -> None:
        """Raise DeliveryError if `send` could not reach the receiver. Must not notify anyone."""
        raise NotImplementedError
