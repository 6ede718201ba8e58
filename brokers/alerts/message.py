"""What a notification says, as it is stored and as every kind of channel gets it."""

from __future__ import annotations

import msgspec

# So many objects of a message are named one by one in what programs read; people get ten lines.
MOST_OBJECTS = 100


class Object(msgspec.Struct, frozen=True, omit_defaults=True):
    """One object that a message is about. Times in Unix milliseconds."""

    # Id of its alert.
    alert: int
    kind: str
    name: str
    # What is wrong, as a sentence of one line.
    line: str
    vhost: str = ""
    value: float | None = None
    fired_ms: int | None = None
    ended_ms: int | None = None
    # Where it is not the message's: an alert that was told keeps its severity when its rule gets another.
    severity: str = ""


class Message(msgspec.Struct, frozen=True, omit_defaults=True):
    """One message. `status` is a `Notification.Kind`; `lines` are the text for people, `count` all objects meant.

    `recipients` are those who still miss it while the others have it; empty: it goes to all. `incidents` are for
    services that keep incidents: the name of the one that a beginning opens, or of all that an end closes. `still`: so
    many other objects of the rule fire yet.
    """

    status: str
    title: str
    at_ms: int
    lines: tuple[str, ...] = ()
    count: int = 0
    severity: str = ""
    rule: str = ""
    broker: str = ""
    note: str = ""
    link: str = ""
    objects: tuple[Object, ...] = ()
    recipients: tuple[str, ...] = ()
    incidents: tuple[str, ...] = ()
    still: int = 0

    @property
    def text(self) -> str:
        """The text below the title."""
        return "\n".join(
            [*self.lines, *([""] if self.note or self.link else []), *filter(None, (self.note, self.link))]
        )

    @property
    def is_over(self) -> bool:
        """Tell whether it says that something ended."""
        return self.status == "resolved"


def incident_of(rule: str, broker: str) -> str:
    """Return the name of the incident of a message that was stored without one, by an earlier version of Warren."""
    return f"{rule} on {broker}"


def stored(message: Message) -> dict[str, object]:
    """Return a message for the column of a notification."""
    column: dict[str, object] = msgspec.to_builtins(message)
    return column


def message_of(column: object) -> Message:
    """Return the message of a notification's column."""
    return msgspec.convert(column, Message)
