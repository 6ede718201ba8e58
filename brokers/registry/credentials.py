"""Encrypts broker credentials at rest with the installation's keys, and decrypts them for requests."""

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
    """A broker's secret settings, which must never leave the server."""

    password: Annotated[str, Field(max_length=10_000)] = ""
    token: Annotated[
        str, Field(max_length=20_000, description="An OAuth 2 bearer token, used instead of a username and password.")
    ] = ""
    client_key_pem: Annotated[
        str, Field(max_length=200_000, description="The client certificate's private key, in PEM format.")
    ] = ""
    prometheus_password: Annotated[str, Field(max_length=10_000, description="The Prometheus user's password.")] = ""
    acting_password: Annotated[str, Field(max_length=10_000, description="The management user's password.")] = ""
    oauth_client_secret: Annotated[str, Field(max_length=10_000, description="The OAuth 2 client's secret.")] = ""

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


SECRETS = tuple(field.name for field in fields(Secrets))


class DecryptionError(Exception):
    """Stored data can't be decrypted with any of this installation's keys."""


def encrypt_secrets(secrets: Secrets) -> bytes:
    return get_fernet().encrypt(msgspec.json.encode({name: getattr(secrets, name) for name in SECRETS}))


def decrypt_secrets(broker: Broker) -> Secrets:
    """Decrypt a broker's credentials. Raises DecryptionError with a message for the user."""
    sealed = bytes(broker.sealed)
    if not sealed:
        return Secrets()
    try:
        return msgspec.json.decode(get_fernet().decrypt(sealed), type=Secrets)
    except InvalidToken as error:
        raise DecryptionError(
            f"The credentials for {broker.name} were encrypted with a key that is no longer in the key list. "
            "Add the old key after the new one, or enter the credentials again."
        ) from error


def get_fernet(keys: Sequence[str] | None = None) -> MultiFernet:
    """Return a MultiFernet that encrypts with the first key and decrypts with any key."""
    return MultiFernet([Fernet(key) for key in (keys or settings.WARREN_SECRET_KEYS)])
