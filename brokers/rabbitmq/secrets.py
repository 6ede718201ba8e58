"""Hiding the passwords in URIs, such as those of shovels and federation upstreams. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

MASK: Final = "********"
# Each password goes up to the last @, since a mistyped URI can have an unescaped @ or / in it. A port is no password.
_NO_PORT = r"(?!\d{1,5}[/?\s])"
_PASSWORD = re.compile(rf'(?P<keep>://[^\s:/"]{{0,1000}}:){_NO_PORT}(?:(?!://)[^\s"]){{1,20000}}(?=@)')
# If the URI is a whole value or in quotes, its password can have spaces too, and its slashes can be missing.
_AMQP_PASSWORD = re.compile(
    rf'(?P<keep>(?<![^"])\s?amqps?:/*[^\s:/"]{{0,1000}}:){_NO_PORT}(?:(?!amqps?:)[^"\n]){{1,20000}}(?=@)', re.IGNORECASE
)
# `password` is the passphrase of a TLS key in RabbitMQ's URIs.
_PARAMETER = re.compile(
    r"(?P<keep>[?&](?:[\w.-]{0,40}(?:pass|secret|token|signature)[\w.-]{0,40}|key|sig)=)[^\s&#\"]+",
    re.IGNORECASE,
)
_SECRETS = (_PARAMETER, _AMQP_PASSWORD, _PASSWORD)
_AUTHORITY = re.compile(r"[^/]*//[^/?#]*")


class MaskedSecretError(ValueError):
    """A URI has the mask in place of a password, and no stored URI of the same user and host has that password."""

    def __init__(self) -> None:
        super().__init__("Enter the password again. The stored password is kept only for the same user and host.")


def hide_secrets(value: Any) -> Any:
    """Return text or JSON with a mask in place of each password in a URI, including those in its query."""
    if isinstance(value, Mapping):
        return {key: hide_secrets(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [hide_secrets(item) for item in value]
    if not isinstance(value, str) or ":" not in value:
        return value
    for pattern in _SECRETS:
        value = pattern.sub(rf"\g<keep>{MASK}", value)
    return value


def restore_secrets(edited: Any, stored: Any) -> Any:
    """Return edited JSON with the secrets that `hide_secrets(stored)` masked. Raises MaskedSecretError.

    A secret is restored only for the user and host that it was stored with, so an edit can't send it elsewhere.
    """
    if isinstance(edited, Mapping):
        old = stored if isinstance(stored, Mapping) else {}
        return {key: restore_secrets(item, old.get(key)) for key, item in edited.items()}
    # As JSON, because Python takes 1 and true for equal.
    if json.dumps(edited) == json.dumps(hide_secrets(stored)):
        return stored
    if isinstance(edited, list):
        return [restore_secrets(item, stored) for item in edited]
    if not isinstance(edited, str) or "://" not in edited or MASK not in edited:
        return edited
    candidates = [uri for uri in _strings(stored) if _authority(hide_secrets(uri)) == _authority(edited)]
    for uri in sorted(candidates, key=lambda uri: hide_secrets(uri) != edited):
        restored, masked = edited, uri
        for pattern in _SECRETS:
            for found in pattern.finditer(masked):
                restored = restored.replace(found["keep"] + MASK, found[0], 1)
            masked = pattern.sub(rf"\g<keep>{MASK}", masked)
        if MASK not in restored:
            return restored
    raise MaskedSecretError


def _strings(value: Any) -> Iterator[str]:
    for item in value if isinstance(value, list) else [value]:
        if isinstance(item, str):
            yield item


def _authority(uri: str) -> str:
    found = _AUTHORITY.match(uri)
    return found[0] if found else uri
