"""The form for adding a note to a group of similar dead letters."""

from brokers.messages.models import MAX_NOTE
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import PROSE, Text


class GroupNoteForm(Form):
    note = Text(
        "Note",
        "Everyone who can peek at this queue can read the note.",
        rows=4,
        mono=False,
        required=True,
        max_length=MAX_NOTE,
        attrs={**PROSE, "autofocus": True},
    )
