"""Hiding the passwords in URIs, such as those of shovels and federation upstreams. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

MASK: Final = "********"
# Up to the last @, since a mistyped URI can have an unescaped @ or / in its password.
_PASSWORD = re.compile(r"(?P<keep>://[^\s:/@\"<>]*:)(?P<secret>(?:(?!://)[^\s\"<>]){1,20000})(?=@)")
# `password` is the passphrase of a TLS key in RabbitMQ's URIs.
_PARAMETER = re.compile(
    r"(?P<keep>[?&](?:[\w.-]{0,40}(?:pass|secret|token|signature)[\w.-]{0,40}|key|sig)=)(?P<secret>[^\s&#\"<>]+)",
    re.IGNORECASE,
)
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
    if not isinstance(value, str) or "://" not in value:
        return value
    return _PASSWORD.sub(rf"\g<keep>{MASK}", _PARAMETER.sub(rf"\g<keep>{MASK}", value))


def restore_secrets(edited: Any, stored: Any) -> Any:
    """Return edited JSON with the secrets that `hide_secrets(stored)` masked. Raises MaskedSecretError.

    A secret is restored only for the user and host that it was stored with, so an edit can't send it elsewhere.
    """
    if isinstance(edited, Mapping):
        old = stored if isinstance(stored, Mapping) else {}
        return {key: restore_secrets(item, old.get(key)) for key, item in edited.items()}
    if edited == hide_secrets(stored):
        return stored
    if isinstance(edited, list):
        return [restore_secrets(item, stored) for item in edited]
    if not isinstance(edited, str) or "://" not in edited or MASK not in edited:
        return edited
    candidates = [uri for uri in _strings(stored) if _authority(hide_secrets(uri)) == _authority(edited)]
    for uri in sorted(candidates, key=lambda uri: hide_secrets(uri) != edited):
        restored = edited
        for found in (*_PASSWORD.finditer(uri), *_PARAMETER.finditer(uri)):
            restored = restored.replace(found["keep"] + MASK, found[0], 1)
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
