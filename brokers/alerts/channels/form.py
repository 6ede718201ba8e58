"""The fields of a kind's settings, read from what a person or a program enters.

Secrets go one way. One that is left blank stays as it is stored, but only while it would go to the same place:
otherwise whoever may edit a channel could have its password sent to a host of theirs.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal, get_args, get_origin, get_type_hints

import msgspec

from brokers.alerts.channels.base import ChannelKind, Settings


@dataclass(frozen=True, slots=True)
class Field:
    """One field of a form. `input` is `text`, `secret`, `long`, `number` or `choice`; `usual` its value when new."""

    name: str
    label: str
    help: str
    input: Literal["text", "secret", "long", "number", "choice"]
    required: bool
    usual: str = ""
    choices: tuple[str, ...] = ()
    # Several values in one text.
    listed: bool = False
    # The field whose secret it is.
    of: str = ""


def fields_of(kind: ChannelKind) -> tuple[Field, ...]:
    """Return the fields of a kind, in the order of a form."""
    hints = get_type_hints(kind.settings, include_extras=True)
    return tuple(_field(field, hints[field.name]) for field in msgspec.structs.fields(kind.settings))


def enter(
    kind: ChannelKind, entered: Mapping[str, object], before: Settings | None = None
) -> tuple[Settings, dict[str, str]]:
    """Return settings as they were entered, and a sentence for each field that can't be used.

    `before` are the settings as stored, where a channel is changed: what is not given stays. Numbers and lists may be
    texts, as forms have them. Raises FormError where no settings can be made of it at all.
    """
    fields = {field.name: field for field in fields_of(kind)}
    if unknown := [name for name in entered if name not in fields]:
        raise FormError(dict.fromkeys(unknown, f"Unknown setting for {kind.name} channels."))
    # What `visible` shows of a secret is None: it stays as well.
    typed = {
        name: value for name, value in entered.items() if value not in ("", None) or fields[name].input != "secret"
    }
    removed = [
        field for field in fields.values() if field.of and field.name not in typed and entered.get(field.of) == ""
    ]
    typed |= {field.name: "" for field in removed}
    stored: dict[str, Any] = msgspec.to_builtins(before) if before is not None else {}
    values: dict[str, Any] = {**stored, **{name: _tidy(fields[name], value) for name, value in typed.items()}}
    missing = {
        name: "This field is required." for name, field in fields.items() if field.required and not values.get(name)
    }
    try:
        settings = msgspec.convert({**dict.fromkeys(missing, ""), **values}, kind.settings, strict=False)
    except msgspec.ValidationError as error:
        raise FormError({**missing, **_explained(str(error), fields)}) from None
    problems = {**kind.problems(settings), **missing}
    if before is not None and kind.place(settings) != kind.place(_without(before, removed)):
        kept = [field for field in fields.values() if field.input == "secret" and stored.get(field.name)]
        for field in kept:
            if field.name not in typed and values[field.name]:
                problems[field.name] = "Enter this value again. Stored secrets are never sent to a new destination."
    return settings, problems


def _without(settings: Settings, removed: Iterable[Field]) -> Settings:
    """Return settings without some secrets and the fields that they belonged to: these lead nowhere."""
    return msgspec.structs.replace(settings, **{name: "" for field in removed for name in (field.name, field.of)})


class FormError(Exception):
    """No settings can be made of what was entered. `problems` has a sentence for each field."""

    def __init__(self, problems: Mapping[str, str]) -> None:
        super().__init__(" ".join(f"{name}: {sentence}" for name, sentence in problems.items()))
        self.problems = dict(problems)


def visible(kind: ChannelKind, settings: Settings) -> dict[str, Any]:
    """Return the settings for a page or an API answer: a secret is None, where there is one, else empty."""
    stored: dict[str, Any] = msgspec.to_builtins(settings)
    secrets = {field.name for field in fields_of(kind) if field.input == "secret"}
    return {name: None if name in secrets and value else value for name, value in stored.items()}


def _field(info: msgspec.structs.FieldInfo, hint: Any) -> Field:
    plain, meta = get_args(hint)[:2] if get_origin(hint) is Annotated else (hint, msgspec.Meta())
    extra = meta.extra or {}
    choices = tuple(get_args(plain)) if get_origin(plain) is Literal else ()
    shapes = {"choice": choices, "secret": extra.get("secret"), "long": extra.get("long"), "number": plain is int}
    shape: Any = next((name for name, fits in shapes.items() if fits), "text")
    listed = get_origin(plain) in {tuple, list}
    usual = "" if info.default is msgspec.NODEFAULT else str(info.default)
    return Field(
        info.encode_name,
        meta.title or "",
        meta.description or "",
        shape,
        info.required,
        usual,
        choices,
        listed,
        extra.get("of", ""),
    )


def _tidy(field: Field, value: object) -> object:
    """Return a value without blanks around it, which secrets keep, and a list from one text."""
    if not isinstance(value, str) or field.input == "secret":
        return value
    if field.listed:
        return [part for part in re.split(r"[\s,;]+", value) if part]
    return value.replace("\r\n", "\n").strip() or (field.usual if field.input in {"number", "choice"} else "")


def _explained(error: str, fields: Mapping[str, Field]) -> dict[str, str]:
    """Say what msgspec found: `Expected `int` <= 65535 - at `$.port``."""
    what, _, where = error.partition(" - at `$.")
    name = re.split(r"[.\[`]", where)[0]
    if name not in fields:
        return {"settings": f"Invalid settings: {error}."}
    field = fields[name]
    if field.choices:
        return {name: f"Enter one of {', '.join(field.choices)}."}
    if longest := re.search(r"length <= (\d+)", what):
        return {name: f"Enter at most {int(longest[1]):,} characters."}
    if bound := re.search(r"(<=|>=) (\d+)", what):
        return {name: f"Enter a number {'of at most' if bound[1] == '<=' else 'of at least'} {bound[2]}."}
    return {name: "Enter a whole number." if field.input == "number" else "Enter text."}
