"""Credentials of brokers at rest: encrypted under the installation's key list, opened only to make a call."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Annotated

import msgspec
from cryptography.fernet import Fernet, InvalidToken, MultiFernet
from django.conf import settings
from pydantic import Field

from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Secrets:
    """The settings that must never leave the server (see brokers.registry.settings for the others)."""

    password: Annotated[str, Field(max_length=10_000)] = ""
    token: Annotated[
        str, Field(max_length=20_000, description="An OAuth 2 bearer token, used instead of a username and password.")
    ] = ""
    client_key_pem: Annotated[
        str, Field(max_length=200_000, description="The client certificate's private key, in PEM format.")
    ] = ""
    prometheus_password: Annotated[str, Field(max_length=10_000, description="The Prometheus user's password.")] = ""
    acting_password: Annotated[str, Field(max_length=10_000, description="The management user's password.")] = ""

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


SECRETS = tuple(field.name for field in fields(Secrets))


class SealedError(Exception):
    """A broker's credentials can't be opened with the keys that this installation has."""


def seal(secrets: Secrets, keys: Sequence[str] | None = None) -> bytes:
    """Encrypt the secrets, and no other setting, under the first key."""
    return fernet(keys).encrypt(msgspec.json.encode({name: getattr(secrets, name) for name in SECRETS}))


def unseal(broker: Broker) -> Secrets:
    """Decrypt a broker's credentials. Raises SealedError with a sentence for the person."""
    sealed = bytes(broker.sealed)
    if not sealed:
        return Secrets()
    try:
        return msgspec.json.decode(fernet().decrypt(sealed), type=Secrets)
    except InvalidToken as error:
        raise SealedError(
            f"The credentials for {broker.name} were encrypted with a key that is no longer in the key list. "
            "Add the old key after the new one, or enter the credentials again."
        ) from error


def reseal(broker: Broker) -> bytes:
    """Return the broker's sealed credentials, encrypted anew under the first key."""
    sealed = bytes(broker.sealed)
    return fernet().rotate(sealed) if sealed else b""


def fernet(keys: Sequence[str] | None = None) -> MultiFernet:
    """Return what encrypts under the first key of the list, and decrypts under any."""
    return MultiFernet([Fernet(key) for key in (keys or settings.WARREN_SECRET_KEYS)])
