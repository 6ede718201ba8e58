"""Parses and validates channel settings from forms and API requests.

Saved secrets are never shown, and leaving a secret field blank keeps the saved value. If the channel's destination
changes, its secrets must be entered again. This stops a user from stealing a password by pointing the channel at their
own host.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Literal, get_args, get_origin

import msgspec

from brokers.core.text.field_errors import describe_msgspec_error
from brokers.notifications.channels.base import Settings

_INPUTS: dict[object, str] = {Literal: "choice", int: "number", tuple: "list"}


@dataclass(frozen=True, slots=True)
class Field:
    """A form field. `input` is the widget type."""

    name: str
    label: str
    help: str
    input: Literal["text", "secret", "long", "number", "list", "choice"]
    required: bool
    default: object
    choices: tuple[str, ...]
    # For a secret, the field that it belongs to.
    of: str


def list_form_fields(kind: type[Settings]) -> tuple[Field, ...]:
    """Return the settings fields of a channel type, in display order."""
    return tuple(map(_build_field, msgspec.structs.fields(kind)))


def parse_settings(
    kind: type[Settings], entered: Mapping[str, object], before: Settings | None = None
) -> tuple[Settings, dict[str, str]]:
    """Return the submitted settings and an error for each invalid field. Raises FormError if they can't be parsed.

    Omitted fields keep their values from `before`, the stored settings. Numbers and lists may be strings.
    """
    fields = {field.name: field for field in list_form_fields(kind)}
    if unknown := [name for name in entered if name not in fields]:
        raise FormError(dict.fromkeys(unknown, f"Unknown setting for {kind.name} channels."))
    # A redacted secret comes back as None, which also keeps the stored value.
    typed = {
        name: value for name, value in entered.items() if value not in ("", None) or fields[name].input != "secret"
    }
    removed = [
        field for field in fields.values() if field.of and field.name not in typed and entered.get(field.of) == ""
    ]
    typed |= {field.name: "" for field in removed}
    stored: dict[str, Any] = msgspec.to_builtins(before) if before is not None else {}
    values: dict[str, Any] = {**stored, **{name: _clean_value(fields[name], value) for name, value in typed.items()}}
    missing = {
        name: "This field is required." for name, field in fields.items() if field.required and not values.get(name)
    }
    try:
        settings = msgspec.convert({**dict.fromkeys(missing, ""), **values}, kind, strict=False)
    except msgspec.ValidationError as error:
        raise FormError({**missing, **_convert_to_field_errors(error, fields)}) from None
    problems = {name: error for name, error in settings.validate().items() if error} | missing
    if before is not None and _has_new_destination(settings, before, removed):
        kept = [field for field in fields.values() if field.input == "secret" and stored.get(field.name)]
        for field in kept:
            if field.name not in typed and values[field.name]:
                problems[field.name] = "Enter this value again. Stored secrets are never sent to a new destination."
    return settings, problems


def _has_new_destination(settings: Settings, before: Settings, removed: Iterable[Field]) -> bool:
    """Removing a secret with the field that it belongs to, such as a header, doesn't change the destination."""
    before = msgspec.structs.replace(before, **{name: "" for field in removed for name in (field.name, field.of)})
    return settings.get_destination_of_secrets() != before.get_destination_of_secrets()


class FormError(Exception):
    """The submitted settings are invalid. `problems` maps field names to error messages."""

    def __init__(self, problems: Mapping[str, str]) -> None:
        super().__init__(" ".join(f"{name}: {detail}" for name, detail in problems.items()))
        self.problems = dict(problems)


def redact_settings(settings: Settings) -> dict[str, Any]:
    """Return the settings for display, with each non-empty secret replaced by None."""
    stored: dict[str, Any] = msgspec.to_builtins(settings)
    secrets = {field.name for field in list_form_fields(type(settings)) if field.input == "secret"}
    return {name: None if name in secrets and value else value for name, value in stored.items()}


def _build_field(info: msgspec.structs.FieldInfo) -> Field:
    plain, meta = get_args(info.type)
    extra = meta.extra or {}
    default_input = _INPUTS.get(get_origin(plain) or plain, "text")
    return Field(
        name=info.encode_name,
        label=meta.title,
        help=meta.description or "",
        input=extra.get("input", default_input),
        required=info.required,
        default="" if info.required else info.default,
        choices=get_args(plain) if default_input == "choice" else (),
        of=extra.get("of", ""),
    )


def _clean_value(field: Field, value: object) -> object:
    """Strip whitespace from non-secret values, and split list fields."""
    if not isinstance(value, str) or field.input == "secret":
        return value
    if field.input == "list":
        return [part for part in re.split(r"[\s,;]+", value) if part]
    return value.replace("\r\n", "\n").strip() or field.default


def _convert_to_field_errors(error: msgspec.ValidationError, fields: Mapping[str, Field]) -> dict[str, str]:
    what, _, where = str(error).partition(" - at `$.")
    name = re.split(r"[.\[`]", where)[0]
    if name not in fields:
        return {"settings": f"Invalid settings: {describe_msgspec_error(error)}"}
    field = fields[name]
    if field.choices:
        return {name: f"Enter one of {', '.join(field.choices)}."}
    if longest := re.search(r"length <= (\d+)", what):
        return {name: f"Enter at most {int(longest[1]):,} characters."}
    if bound := re.search(r"(<=|>=) (\d+)", what):
        return {name: f"Enter a number {'of at most' if bound[1] == '<=' else 'of at least'} {bound[2]}."}
    return {name: "Enter a whole number." if field.input == "number" else "Enter text."}
