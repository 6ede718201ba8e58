"""Checks the JSON that users enter for a message: its headers, and an edited body."""

import json

from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError, table_from_json
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Checkbox


class InvalidJsonForm(Form):
    """The form for confirming that a message should be replayed although editing made its JSON body invalid."""

    send_invalid_json = Checkbox("Replay the invalid JSON anyway")


def find_json_error_caused_by_edit(original: bytes, edited: bytes) -> str:
    """Return an error message if an edit turned a JSON object or array into invalid JSON, or else ""."""
    # A plain text body such as `42` is only JSON by coincidence.
    was_json = original.lstrip()[:1] in (b"{", b"[") and not _find_json_error(original)
    return _find_json_error(edited) if was_json else ""


def _find_json_error(body: bytes) -> str:
    try:
        json.loads(body, parse_int=str)
    except json.JSONDecodeError as error:
        return f"Invalid JSON at line {error.lineno}, column {error.colno}."
    except ValueError, RecursionError:
        return "Invalid JSON."
    return ""


def parse_headers_json(text: str) -> Table:
    """Parse message headers entered as a JSON object. Raises `InvalidMessageError` if they are invalid."""
    try:
        return table_from_json(json.loads(text), "headers") if text.strip() else ()
    except (ValueError, RecursionError, CodecError) as error:
        if isinstance(error, InvalidMessageError):
            raise
        raise InvalidMessageError('Enter a JSON object, such as {"x-attempt": 3}.') from error
