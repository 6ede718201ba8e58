"""A new note on the charts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any
from urllib.parse import quote, unquote

from brokers import leases
from dashboard.accounts.audit import Actor, ActRefusedError
from dashboard.accounts.rights import Rights
from dashboard.acting import annotations as acting
from dashboard.annotations.document import INVALID_END, INVALID_START, NoteDocument, problems
from dashboard.annotations.models import LONGEST, Annotation
from dashboard.annotations.visible_notes import may_change
from dashboard.formats import visible
from dashboard.forms import fields
from dashboard.forms.base import Form
from dashboard.ids import id_of
from dashboard.queries.figures.facts import BrokerFacts

_MOST_VHOSTS = 200


class NoteForm(Form):
    """`scope` is `all`, a broker's ID, or the ID and a vhost, as in `3:%2F`."""

    document: NoteDocument

    kind = fields.OpenChoice("Type", choices=Annotation.Kind.choices)
    at = fields.Moment(
        "Start", "Leave blank for the current time.", attrs={"step": 1}, error_messages={"invalid": INVALID_START}
    )
    end = fields.Moment(
        "End",
        "Leave blank to mark a single moment instead of a time range.",
        latest=True,
        attrs={"step": 1},
        error_messages={"invalid": INVALID_END},
    )
    text = fields.Text(
        "Text",
        "Visible to everyone who can see this broker or vhost.",
        attrs={"maxlength": LONGEST, "required": True, **fields.PROSE},
    )

    def __init__(self, rights: Rights, brokers: Iterable[BrokerFacts], *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, auto_id="f-note-%s", **kwargs)
        self.scopes = list(_scopes(rights, brokers))
        self.fields["scope"] = fields.OpenChoice("Applies to", choices=self.scopes)

    def clean(self) -> None:
        """Check the note as the API does. An unreadable scope becomes a broker that doesn't exist."""
        data, now_ms = self.cleaned_data, leases.now_ms()
        broker, has_vhost, vhost = data["scope"].partition(":")
        self.document = NoteDocument(
            kind=data["kind"],
            text=data["text"],
            at_ms=now_ms if data.get("at") is None else data["at"],
            end_ms=data.get("end"),
            broker_id=None if broker == "all" else id_of(broker),
            vhost=unquote(vhost).replace("\x00", " ") if has_vhost else None,
        )
        found = problems(self.document, now_ms)
        self.add_problems({"scope" if name == "vhost" else name: message for name, message in found.items()})

    def save(self, actor: Actor) -> bool:
        """Write the note of a valid form. If it is refused, add the error and return False."""
        try:
            acting.add(actor, self.document)
        except ActRefusedError as error:
            self.add_error("scope", str(error))
        return not self.errors


def _scopes(rights: Rights, brokers: Iterable[BrokerFacts]) -> Iterator[tuple[str, str]]:
    """Yield the scopes on which the user may write notes, with their labels."""
    if may_change(rights, None, None):
        yield "all", "All brokers"
    for broker in brokers:
        if may_change(rights, broker.id, None):
            yield str(broker.id), broker.name
        for vhost in broker.vhosts[:_MOST_VHOSTS]:
            if may_change(rights, broker.id, vhost.name):
                yield f"{broker.id}:{quote(vhost.name, safe='')}", f"{broker.name} / {visible(vhost.name)}"
