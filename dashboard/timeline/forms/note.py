"""The form for adding a note to the timeline."""

from collections.abc import Iterable, Iterator
from typing import Any
from urllib.parse import quote, unquote

from brokers.core import clock
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.text.formats import format_display_name
from brokers.timeline.annotations.models import LONGEST, Annotation
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form
from dashboard.core.ids import parse_id
from dashboard.timeline import actions as acting
from dashboard.timeline.annotations.document import INVALID_END, INVALID_START, NoteDocument, validate_note
from dashboard.timeline.annotations.visible_notes import can_change_notes

_MOST_VHOSTS = 200


class NoteForm(Form):
    """The form for adding a note to the timeline.

    The `scope` field says what the note applies to: all brokers (`all`), one broker (its ID, such as `3`), or one vhost
    (`3:%2F`).
    """

    document: NoteDocument

    kind = fields.OpenChoice("Type", choices=Annotation.Kind.choices)
    at = fields.DateTime(
        "Start", "Leave blank for the current time.", attrs={"step": 1}, error_messages={"invalid": INVALID_START}
    )
    end = fields.DateTime(
        "End",
        "Leave blank to mark a single moment instead of a time range.",
        latest=True,
        attrs={"step": 1},
        error_messages={"invalid": INVALID_END},
    )
    text = fields.Text(
        "Text",
        "Everyone with access to this broker or vhost can read the note.",
        attrs={"maxlength": LONGEST, "required": True, **fields.PROSE},
    )
    queues = fields.Text("Queues", "A queue name or a pattern, such as payments.*. Leave blank for all queues.")

    def __init__(self, rights: Rights, brokers: Iterable[VisibleBrokerState], *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, auto_id="f-note-%s", **kwargs)
        self.scopes = list(_iter_scope_choices(rights, brokers))
        self.fields["scope"] = fields.OpenChoice("Applies to", choices=self.scopes)

    def clean(self) -> None:
        """Build the note from the form's values, and validate it in the same way as the API does."""
        data, now_ms = self.cleaned_data, clock.now_ms()
        broker, has_vhost, vhost = data["scope"].partition(":")
        self.document = NoteDocument(
            kind=data["kind"],
            text=data["text"],
            at_ms=now_ms if data.get("at") is None else data["at"],
            end_ms=data.get("end"),
            broker_id=None if broker == "all" else parse_id(broker),
            vhost=replace_nul_characters(unquote(vhost), " ") if has_vhost else None,
            queues=data["queues"],
        )
        found = validate_note(self.document, now_ms)
        self.add_errors({"scope" if name == "vhost" else name: message for name, message in found.items()})

    def save(self, actor: Actor) -> bool:
        """Save the note, and return whether that succeeded. On failure, the error is added to the form."""
        try:
            acting.add_note(actor, self.document)
        except ActionRefusedError as error:
            self.add_error("scope", str(error))
        return not self.errors


def _iter_scope_choices(rights: Rights, brokers: Iterable[VisibleBrokerState]) -> Iterator[tuple[str, str]]:
    """Yield a (value, label) choice for each scope in which the user may add notes."""
    if can_change_notes(rights, None, None):
        yield "all", "All brokers"
    for broker in brokers:
        if can_change_notes(rights, broker.id, None):
            yield str(broker.id), broker.name
        for vhost in broker.vhosts[:_MOST_VHOSTS]:
            if can_change_notes(rights, broker.id, vhost.name):
                yield f"{broker.id}:{quote(vhost.name, safe='')}", f"{broker.name} / {format_display_name(vhost.name)}"
