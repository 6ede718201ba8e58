"""The content of a notification, as stored and as passed to every channel type."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

# The most objects listed in a machine-readable payload. Text notifications list ten.
MOST_OBJECTS = 100
DETAILS_UNAVAILABLE = "Warren could not add the details to this notification. See the Problems page."


class AlertedObject(msgspec.Struct, frozen=True, omit_defaults=True):
    """A queue, node or other object that a notification is about. Times are Unix milliseconds."""

    # The alert's ID. A problem that Warren detected without a rule has a negative one, because receivers
    # use this number to match a resolution with its notification.
    alert: int
    kind: str
    name: str
    # A one-line description of the problem.
    line: str
    vhost: str = ""
    value: float | None = None
    fired_ms: int | None = None
    ended_ms: int | None = None
    # What ended the problem, if it didn't recover.
    ending: str = ""
    # Set if it differs from the message's. A notified alert keeps its severity when its rule's is lowered.
    severity: str = ""
    # The owner's name, and the queue's or the owner's runbook URL.
    team: str = ""
    runbook: str = ""
    # The problem's key.
    problem: str = ""
    # A failure group's ID and masked exception. The exception is never stored: see `text.exceptions`.
    failure_group: int = 0
    exception: str = ""
    # The team and the rule's labels, as they were when the channel was first notified.
    labels: dict[str, str] = {}
    # The message's `rule` and `broker` at that time, if they differ now.
    first_rule: str = ""
    first_broker: str = ""
    # The label and path of each link that `text.public_url.add_link_origin` appends to the line.
    links: tuple[tuple[str, str], ...] = ()


class Message(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of a notification.

    - `status`: the type of notification, such as "firing" or "resolved".
    - `lines`: the lines of the message body.
    - `count`: the number of affected objects, such as queues or nodes.
    - `link`, `expect_link`: stored as paths, and turned into URLs on delivery.
    - `recipients`: limits a retry to the recipients that missed the notification. If empty, all recipients get it.
    - `incidents`: the incidents to open or close in a service such as PagerDuty.
    - `still`: the number of other alerts or problems in the same group that are still firing.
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
    objects: tuple[AlertedObject, ...] = ()
    recipients: tuple[str, ...] = ()
    incidents: tuple[str, ...] = ()
    still: int = 0
    # Set if all objects have the same one.
    team: str = ""
    runbook: str = ""
    # Sent to the escalation channels because nobody acknowledged the alerts.
    escalated: bool = False
    # What to do about the detected fault. In the text, it replaces the generic note of a built-in rule.
    advice: str = ""
    has_generic_note: bool = False
    # Where to mark the detected problem as expected.
    expect_link: str = ""
    # The channel could not format the full message. Never stored.
    is_simplified: bool = False
    # The labels that all objects share.
    labels: dict[str, str] = {}

    @property
    def text(self) -> str:
        """The text below the title."""
        owner, runbook = self.team and f"Owner: {self.team}", self.runbook and f"Runbook: {self.runbook}"
        note = "" if self.is_resolved or (self.advice and self.has_generic_note) else self.note
        expect = self.expect_link and f"Silence: {self.expect_link}"
        footer = [line for line in (self.advice, note, owner, runbook, self.link, expect) if line]
        return "\n".join([*self.lines, *([""] if footer else []), *footer])

    @property
    def is_resolved(self) -> bool:
        return self.status == "resolved"


def append_to_object_lines(message: Message, endings: Mapping[str, str]) -> Message:
    """Append text to the lines of objects, also in the message body. `endings` is keyed by the current line."""
    objects = tuple(replace(one, line=one.line + endings.get(one.line, "")) for one in message.objects)
    if message.count == 1:
        # The text of a single problem has only the end of its line.
        endings = {line: endings[full] for full in endings for line in message.lines if line and full.endswith(line)}
    return replace(message, objects=objects, lines=tuple(line + endings.get(line, "") for line in message.lines))


def simplify_message(message: Message) -> Message:
    """Return a short message without values or optional text, but with everything that receivers identify it by."""
    objects = tuple(
        replace(one, line=to_plain_line(one.line), value=None, exception="", runbook="") for one in message.objects
    )
    return replace(
        message,
        title=to_plain_line(message.title),
        lines=(*map(to_plain_line, message.lines[:1]), "", DETAILS_UNAVAILABLE),
        objects=objects,
        note="",
        advice="",
        runbook="",
        is_simplified=True,
    )


def to_plain_line(text: str) -> str:
    """Shorten a text, and remove line breaks, control characters and anything that can't be encoded."""
    return "".join(character for character in text[:300] if character.isprintable())


def serialize_notification(message: Message) -> dict[str, object]:
    """Convert a message to JSON for `Notification.message`."""
    column: dict[str, object] = msgspec.to_builtins(message)
    return column


def deserialize_notification(column: object) -> Message:
    """Convert the JSON in `Notification.message` to a Message."""
    return msgspec.convert(column, Message)
