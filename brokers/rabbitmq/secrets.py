"""Masks and restores the passwords in URIs, such as those of shovels and federation upstreams."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

MASK: Final = "********"
# Match up to the last @, since a mistyped password can contain an unescaped @ or /. Don't mistake a port for one.
_NO_PORT = r"(?!\d{1,5}[/?\s])"
_PASSWORD = re.compile(rf'(?P<keep>://[^\s:/"]{{0,1000}}:){_NO_PORT}(?:(?!://)[^\s"]){{1,20000}}(?=@)')
# If the URI is a whole value or is quoted, its password can contain spaces, and the // can be missing.
_AMQP_PASSWORD = re.compile(
    rf'(?P<keep>(?<![^"])\s?amqps?:/*[^\s:/"]{{0,1000}}:){_NO_PORT}(?:(?!amqps?:)[^"\n]){{1,20000}}(?=@)', re.IGNORECASE
)
# In RabbitMQ's URIs, the `password` parameter is the passphrase of a TLS key.
_PARAMETER = re.compile(
    r"(?P<keep>[?&](?:[\w.-]{0,40}(?:pass|secret|token|signature)[\w.-]{0,40}|key|sig)=)[^\s&#\"]+",
    re.IGNORECASE,
)
_SECRETS = (_PARAMETER, _AMQP_PASSWORD, _PASSWORD)
_AUTHORITY = re.compile(r"[^/]*//[^/?#]*")


class MaskedSecretError(ValueError):
    """Raised when a masked password can't be restored because no stored URI has the same user and host."""

    def __init__(self) -> None:
        super().__init__("Enter the password again. The stored password is kept only for the same user and host.")


def hide_secrets(value: Any) -> Any:
    """Mask the passwords and secret query parameters of all URIs in a string or JSON value."""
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
    """Replace the masked secrets in `edited` with their original values from `stored`.

    A secret is restored only if the URI's user and host are unchanged, so that editing a URI can't send the secret to
    another server. Raises MaskedSecretError if a secret can't be restored.
    """
    if isinstance(edited, Mapping):
        old = stored if isinstance(stored, Mapping) else {}
        return {key: restore_secrets(item, old.get(key)) for key, item in edited.items()}
    # Compare as JSON, because Python treats 1 and True as equal.
    if json.dumps(edited) == json.dumps(hide_secrets(stored)):
        return stored
    if isinstance(edited, list):
        return [restore_secrets(item, stored) for item in edited]
    if not isinstance(edited, str) or "://" not in edited or MASK not in edited:
        return edited
    candidates = [
        uri for uri in _iter_strings(stored) if _get_uri_authority(hide_secrets(uri)) == _get_uri_authority(edited)
    ]
    for uri in sorted(candidates, key=lambda uri: hide_secrets(uri) != edited):
        restored, masked = edited, uri
        for pattern in _SECRETS:
            for found in pattern.finditer(masked):
                restored = restored.replace(found["keep"] + MASK, found[0], 1)
            masked = pattern.sub(rf"\g<keep>{MASK}", masked)
        if MASK not in restored:
            return restored
    raise MaskedSecretError


def _iter_strings(value: Any) -> Iterator[str]:
    for item in value if isinstance(value, list) else [value]:
        if isinstance(item, str):
            yield item


def _get_uri_authority(uri: str) -> str:
    found = _AUTHORITY.match(uri)
    return found[0] if found else uri
