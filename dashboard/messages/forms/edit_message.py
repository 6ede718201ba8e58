"""The form for editing a message. Fields that the user doesn't change keep their original values."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.reading import Content
from brokers.messages.content.replay_headers import DROPPED_HEADERS, PUBLISH_ID, REPLAY_KEY
from brokers.rabbitmq.amqp.fields import CodecError, Field, Table, encode_value
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.amqp.properties import decode_properties, edit_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import SENT_BY, Origin
from dashboard.core.forms.fields import Checkbox
from dashboard.messages.actions.masked_edits import (
    MASKS_CHANGED,
    EditableBody,
    EditError,
    replace_masked_values_with_placeholders,
)
from dashboard.messages.actions.message_edits import normalize_newlines_and_nul_characters
from dashboard.messages.actions.replay_request import DEFAULTS
from dashboard.messages.forms.publish import PublishForm, properties_to_form_values

# Larger bodies would exceed the size limit of a form.
_LARGEST_BODY: Final = 1 << 20
_MASKED_PROPERTIES: Final = ("message_id", "correlation_id", "reply_to", "type", "app_id")
_PLAIN_JSON_LABELS: Final = frozenset({"", "utf-8", "application/json", "application/json; charset=utf-8"})
# The edited message is a new one, so consumers that deduplicate by replay key must not drop it.
_EARLIER_REPLAY: Final = frozenset({PUBLISH_ID, REPLAY_KEY, SENT_BY})
# The queues in these headers already got the original.
_COPIES: Final = frozenset({b"CC", b"BCC"})


class EditMessageForm(PublishForm):
    """`original` is the real message, and `content` is the masked version that the user sees.

    `body_note` says why the body can't be edited, if so. Raises CodecError if the properties can't be displayed.
    """

    keep_routing_key = Checkbox(
        "Keep the routing key",
        "Warren may declare the exchange warren.replay.<queue> for this. It stays until the queue is deleted.",
    )
    remove_original = Checkbox(
        "Remove the original", "The original is removed after RabbitMQ confirms the edited message."
    )

    def __init__(
        self, data: Mapping[str, Any] | None, original: RawMessage, content: Content, source_queue: str = ""
    ) -> None:
        properties, masked = (
            decode_properties(original.properties),
            decode_properties(content.masked_message.properties),
        )
        if len(masked.headers or ()) != len(properties.headers or ()):
            raise CodecError("Its headers are hidden by masking.")
        pairs = zip(properties.headers or (), masked.headers or (), strict=True)
        # The editable headers, each with its masked form.
        self._headers = [(header, shown) for header, shown in pairs if not _is_reserved_header(header[0])]
        shown = replace(
            properties,
            headers=tuple(shown for _, shown in self._headers),
            **{name: getattr(masked, name) for name in _MASKED_PROPERTIES},
        )
        self._body, self.body_note = _get_editable_body(original, content)
        self._is_body_masked = content.masked_message.body != original.body
        shown_queue = source_queue
        if content.origin and content.unmasked_origin and content.unmasked_origin.queue == source_queue:
            shown_queue = content.origin.queue
        self._targets = (
            _get_default_target(content.unmasked_origin, source_queue),
            _get_default_target(content.origin, shown_queue),
        )
        initial = (
            properties_to_form_values(shown)
            | self._targets[1]
            | {"remove_original": True, "keep_routing_key": DEFAULTS.target.keep_routing_key}
        )
        super().__init__(
            data,
            initial=initial | {"body": normalize_newlines_and_nul_characters(self._body.text) if self._body else ""},
        )
        kept = edit_properties(original.properties, drop_headers=_EARLIER_REPLAY | _COPIES)
        self.original = replace(original, properties=kept)
        self.shown = shown
        self.fields["body"].widget.attrs["rows"] = 12
        if self._body and self._body.hidden:
            self.fields["body"].help_text = f"Fields that show {MASK} are sent with their original values."

    @property
    def route(self) -> tuple[str, str]:
        """The exchange and routing key. A masked value that the user didn't change is replaced by the original."""
        original, shown = self._targets

        def get_unmasked_value(name: str) -> str:
            return original[name] if self.get_raw_field_value(name) == shown[name] else self.get_raw_field_value(name)

        if self.to_exchange:
            return (get_unmasked_value("exchange"), get_unmasked_value("key"))
        return ("", get_unmasked_value("queue"))

    def find_field_errors(self, changed: Mapping[str, str]) -> dict[str, str]:
        """Return validation errors by field name. Editing a masked value is an error."""
        shown = properties_to_form_values(self.shown)
        errors = {name: MASKS_CHANGED for name, text in changed.items() if MASK in text + shown[name]}
        for name in ("exchange", "key") if self.to_exchange else ("queue",):
            if MASK in self.get_raw_field_value(name) and self.get_raw_field_value(name) != self._targets[1][name]:
                errors[name] = f"Replace {MASK} with a real value."
        for name, text in changed.items():
            if self._could_unmask_body(name, text):
                errors[name] = "This property can’t be changed, because masking needs it to decode the body."
        return super().find_field_errors(changed) | errors

    def _could_unmask_body(self, name: str, value: str) -> bool:
        """Return whether a property's new value could change how a masked body is decoded."""
        if not self._is_body_masked:
            return False
        if self._body is None:
            return name in {"content_type", "content_encoding", "type"}
        return name in {"content_type", "content_encoding"} and value.lower() not in _PLAIN_JSON_LABELS

    def build_body(self) -> bytes:
        """Return the original body with the user's edits."""
        # The dialog has no body field if a masking rule applied when it was opened.
        if self._body is None or "body" not in self.data:
            return self.original.body
        try:
            return self._body.apply_edit(self.get_raw_field_value("body"))
        except EditError as error:
            self.add_error("body", str(error))
            return b""

    def build_headers(self) -> Table | None:
        """Return the original headers with the user's edits. Raises FileError and InvalidMessageError."""
        unused = list(self._headers)
        typed = []
        for name, field in super().build_headers() or ():
            same = next((pair for pair in unused if _encode_header(pair[1]) == _encode_header((name, field))), None)
            if same is not None:
                unused.remove(same)
            elif _is_reserved_header(name):
                raise InvalidMessageError(
                    f"Remove the header {name.decode(errors='replace')}. RabbitMQ or Warren sets it."
                )
            elif MASK.encode() in _encode_header((name, field)):
                raise InvalidMessageError(MASKS_CHANGED)
            typed.append(same[0] if same else (name, field))
        if any(_encode_header(header) != _encode_header(shown) for header, shown in unused):
            raise InvalidMessageError(MASKS_CHANGED)
        managed = [
            header
            for header in decode_properties(self.original.properties).headers or ()
            if _is_reserved_header(header[0])
        ]
        return (*typed, *managed) or None


def _is_reserved_header(header: bytes) -> bool:
    return header in DROPPED_HEADERS or header.startswith(b"x-warren-")


def _encode_header(header: tuple[bytes, Field]) -> bytes:
    return header[0] + b"\0" + encode_value(header[1])


def _get_default_target(origin: Origin | None, source_queue: str) -> dict[str, str]:
    return {
        # The original exchange could also deliver the message to queues that have processed it.
        "to": "queue",
        "queue": source_queue,
        "exchange": origin.exchange.decode(errors="replace") if origin else "",
        "key": origin.routing_key.decode(errors="replace") if origin else "",
    }


def _get_editable_body(original: RawMessage, content: Content) -> tuple[EditableBody | None, str]:
    """Return (body, "") if the message's body can be edited, or (None, reason) if it can't."""
    if len(original.body) > _LARGEST_BODY:
        return None, "The body is larger than 1 MiB, so it is sent unchanged."
    try:
        text = original.body.decode()
    except UnicodeDecodeError:
        return None, "The body is not UTF-8 text, so it is sent unchanged."
    if content.body.form is BodyForm.DECODED:
        return None, "The body has a binary format, so it is sent unchanged."
    if content.masked_message.body == original.body:
        return EditableBody(text), ""
    body = (
        replace_masked_values_with_placeholders(text, content.body.data.decode())
        if content.body.form is BodyForm.JSON
        else None
    )
    return body, "" if body else "The body has masked values and is not plain JSON, so it is sent unchanged."
