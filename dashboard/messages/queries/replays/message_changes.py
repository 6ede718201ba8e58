"""Arranges a dry run's differences for the replay dialog. They are message content, so they are never stored."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from brokers.core.text.wording import format_quantity
from brokers.messages.sending.preparing.changes import Change
from brokers.messages.sending.preparing.dry_run_report import DryRun
from dashboard.messages.queries.replays.header_paths import build_header_field_name, is_editable_header

_LABELS: Final = {"reset": "Reset to 0", "remove": "Remove"}


@dataclass(slots=True)
class HeaderRow:
    """`choice` is the form's value, and `saved` is the queue's saved edit. Both can be empty."""

    name: str
    choice: str
    saved: str
    changes: list[Change] = field(default_factory=list)
    value: str = ""
    is_sent: bool = False
    can_reset: bool = False
    shows_a_retry: bool = False

    @property
    def field_name(self) -> str:
        return build_header_field_name(self.name)

    @property
    def is_prominent(self) -> bool:
        return bool(self.shows_a_retry or self.choice or self.saved)

    @property
    def options(self) -> list[tuple[str, str]]:
        if not is_editable_header(self.name) or not (self.is_sent or self.is_prominent):
            return []
        if self.saved:
            return [("", f"{_LABELS[self.saved]} (saved)"), ("keep", "Keep this time")]
        actions = ("reset", "remove") if self.can_reset or "reset" in self.choice else ("remove",)
        return [
            ("", "Keep"),
            *((action, _LABELS[action]) for action in actions),
            *((f"save_{action}", f"Always {action} for this queue") for action in actions),
        ]


@dataclass(frozen=True, slots=True)
class MessageChanges:
    """`parts` has the changes to everything but headers."""

    prominent_headers: list[HeaderRow]
    other_headers: list[HeaderRow]
    parts: list[Change]
    summary: str


def build_message_changes(report: DryRun, choices: Mapping[str, str], saved: Mapping[str, str]) -> MessageChanges:
    header_changes = [change for change in report.changes if change.part == "header"]
    names = {*choices, *saved, *(one.name for one in header_changes), *(one.name for one in report.kept_headers)}
    rows = {name: HeaderRow(name, choices.get(name, ""), saved.get(name, "")) for name in sorted(names)}
    for change in header_changes:
        row = rows[change.name]
        row.changes.append(change)
        row.is_sent |= change.action != "removed"
        row.can_reset |= change.before.isdigit()
    for header in report.kept_headers:
        row = rows[header.name]
        row.value = header.value
        row.is_sent = True
        row.can_reset |= header.can_reset
        row.shows_a_retry = header.shows_a_retry
    return MessageChanges(
        [row for row in rows.values() if row.is_prominent],
        sorted((row for row in rows.values() if not row.is_prominent), key=lambda row: bool(row.changes)),
        [change for change in report.changes if change.part != "header"],
        _summarize(report.changes),
    )


def _summarize(changes: tuple[Change, ...]) -> str:
    """For example, `body changed, 4 headers removed, 6 headers added`."""
    texts = [f"{one.name or one.part} {one.action}" for one in changes if one.part in {"body", "property"}]
    headers = Counter(change.action for change in changes if change.part == "header")
    texts += [f"{format_quantity(count, 'header')} {action}" for action, count in headers.items()]
    return ", ".join(texts)
