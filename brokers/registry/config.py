"""Registers the brokers listed in the WARREN_BROKER_CONFIG setting.

The setting is a JSON list with one entry per broker. An entry can refer to files that contain its secrets.
"""

from contextlib import nullcontext
from dataclasses import asdict, fields
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from pydantic import TypeAdapter, ValidationError

from brokers.core.text.field_errors import describe_pydantic_error
from brokers.core.text_encoding import FileError, parse_json
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.services import Around, InvalidBrokerError, PendingRegistration, Registration, RegistrationOutcome
from brokers.registry.settings import BrokerInput, apply_broker_settings, load_broker_settings

SETTING = "WARREN_BROKER_CONFIG"
# The prefixes of each sign-in method's fields.
_SIGN_IN_METHODS = (("username", "password"), ("token",), ("oauth_",))


def register_brokers_from_config(text: str, around: Around = nullcontext) -> list[Registration]:
    """Add or update the brokers in a JSON list. Entries are matched to existing brokers by name.

    Fields that an entry omits keep their stored values. Invalid entries are skipped. `around` returns a context manager
    that wraps each change, which lets the caller write an audit log entry.
    """
    try:
        entries = parse_json(text or "[]")
    except FileError as error:
        return [_build_failed_registration(f"{SETTING}: {error}")]
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        message = f'{SETTING} must be a list, such as [{{"name": "orders", "management_url": "http://…"}}].'
        return [_build_failed_registration(message)]
    results = []
    names = [str(entry.get("name") or "").strip() for entry in entries]
    for number, (name, entry) in enumerate(zip(names, entries, strict=True), 1):
        try:
            if name and name in names[: number - 1]:
                raise InvalidBrokerError({"name": "An earlier entry has the same name."})
            results.append(Registration(name, _register_broker_from_entry(name, entry, around)))
        except InvalidBrokerError as error:
            label = f'"{name}"' if name else number
            results.append(_build_failed_registration(f"Broker {label} in {SETTING} was skipped. {error}", name))
    return results


def _build_failed_registration(message: str, name: str = "") -> Registration:
    return Registration(name, RegistrationOutcome.REFUSED, message)


def _register_broker_from_entry(name: str, entry: dict[str, Any], around: Around) -> RegistrationOutcome:
    broker = Broker.objects.filter(name=name).first()
    stored = services.load_settings_for_update(broker) if broker else None
    wanted = _parse_settings(_merge_settings(asdict(stored) if stored else {}, _load_values_from_files(entry)))
    if errors := services.validate_broker(wanted, broker.pk if broker else None):
        raise InvalidBrokerError({field: f"{field}: {message}" for field, message in errors.items()})
    # Storing normalizes URLs, so compare the stored forms.
    unsaved = Broker()
    apply_broker_settings(unsaved, wanted)
    if load_broker_settings(unsaved) == stored:
        return RegistrationOutcome.UNCHANGED
    with around(PendingRegistration(name, unsaved.management_url, wanted.username, broker)):
        if broker is None:
            services.add_broker(wanted)
            return RegistrationOutcome.ADDED
        services.edit_broker(broker.pk, wanted, broker.revision)
        return RegistrationOutcome.CHANGED


def _merge_settings(stored: dict[str, Any], entry: dict[str, Any]) -> dict[str, Any]:
    """If the entry has credentials for one sign-in method, clear the stored credentials for the other methods."""
    unused = [
        method for method in _SIGN_IN_METHODS if not any(entry[field] for field in entry if field.startswith(method))
    ]
    if len(unused) < len(_SIGN_IN_METHODS):
        stored = {field: value for field, value in stored.items() if not any(map(field.startswith, unused))}
    return stored | entry


def _load_values_from_files(entry: dict[str, Any]) -> dict[str, Any]:
    """Replace each `*_file` field with the file's contents, so that `password_file` becomes `password`."""
    known = [field.name for field in fields(BrokerInput)]
    values = {}
    for key, value in entry.items():
        field = key.removesuffix("_file")
        if field not in known:
            hint = "".join(f' Did you mean "{match}"?' for match in get_close_matches(field, known, 1))
            raise InvalidBrokerError({key: f'"{key}" is not a broker setting.{hint}'})
        if field in values:
            raise InvalidBrokerError({key: f"Set either {field} or {field}_file, not both."})
        values[field] = value if key == field else _read_file(key, str(value))
    return values


def _read_file(key: str, path: str) -> str:
    # Errors omit the path, in case someone put the secret itself there.
    try:
        return Path(path).read_text(encoding="utf-8-sig").rstrip("\r\n")
    except OSError as error:
        raise InvalidBrokerError({key: f"Can't read the file in {key}: {error.strerror}."}) from None
    except ValueError:
        raise InvalidBrokerError({key: f"The file in {key} is not UTF-8 text."}) from None


def _parse_settings(values: dict[str, Any]) -> BrokerInput:
    try:
        return TypeAdapter(BrokerInput).validate_python(values)
    except ValidationError as error:
        # Don't use str(error), which quotes the input.
        errors = {str(one["loc"][0]): f"{one['loc'][0]}: {describe_pydantic_error(one)}" for one in error.errors()}
        raise InvalidBrokerError(errors) from None
