"""The registry of encrypted fields, used by key rotation, the key checks, backup, restore and `move-to`.

Everything that is encrypted with `get_fernet` and stored must be listed here. Nothing else in the database depends on
the keys, except sessions: passwords, API tokens and invitations are unkeyed hashes.
"""

import base64
import secrets
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.models import QuerySet

from brokers.registry.credentials import get_fernet
from dashboard.core.config.keys.fingerprints import identify_key

# The encrypted key in `Authenticator.data`, by authenticator type. Passkeys have no secret.
FACTOR_SECRETS = {"totp": "secret", "recovery_codes": "seed"}
_MAX_NAMED = 10
# A definitions backup can be several megabytes.
_BATCH = 20


@dataclass(frozen=True)
class EncryptedField:
    """A binary column that holds a Fernet token, or is empty.

    `label` describes a value, with `{}` for the result of the `owner` lookup. `after_discard` tells the user how to
    replace a discarded value.
    """

    model: str
    column: str
    label: str
    owner: str
    after_discard: str = ""
    discard_deletes_row: bool = False

    def get_rows(self, using: str = DEFAULT_DB_ALIAS) -> QuerySet[Any]:
        rows: QuerySet[Any] = apps.get_model(self.model).objects.using(using).order_by("pk")
        return rows

    def get_ciphertext(self, stored: Any) -> bytes:
        return bytes(stored)

    def replace_ciphertext(self, _stored: Any, ciphertext: bytes, /) -> Any:
        return ciphertext

    def build_discarded_value(self, _stored: Any, /) -> Any:
        return b""

    def iter_ciphertexts(self, using: str) -> Iterator[tuple[str, bytes]]:
        """Yield the description and ciphertext of each value."""
        rows = self.get_rows(using).values_list("pk", self.owner, self.column)
        last = 0
        while batch := list(rows.filter(pk__gt=last)[:_BATCH]):
            last = batch[-1][0]
            for _, owner, stored in batch:
                if ciphertext := self.get_ciphertext(stored):
                    yield self.label.format(owner), ciphertext


class _SecondFactorField(EncryptedField):
    """allauth's JSON column, in which one key holds a Fernet token."""

    def get_ciphertext(self, stored: Any) -> bytes:
        return next((str(stored[name]).encode() for name in FACTOR_SECRETS.values() if name in stored), b"")

    def replace_ciphertext(self, stored: Any, ciphertext: bytes, /) -> Any:
        return stored | {name: ciphertext.decode() for name in FACTOR_SECRETS.values() if name in stored}

    def build_discarded_value(self, stored: Any, /) -> Any:
        # Use a secret that nobody knows. Deleting the factor would let the password alone sign in.
        return self.replace_ciphertext(stored, get_fernet().encrypt(base64.b32encode(secrets.token_bytes(20))))


BROKER_CREDENTIALS = EncryptedField(
    "registry.Broker", "sealed", "the credentials of {}", "name", "Enter them again in the broker's settings."
)
SECOND_FACTORS = _SecondFactorField(
    "mfa.Authenticator",
    "data",
    "the second factor of {}",
    "user__username",
    "Codes no longer work. Run `reset_second_factor` for this user.",
)
REFRESH_TOKENS = EncryptedField(
    "sso.Identity", "sealed_refresh_token", "the refresh token of {}", "user__username", "The user must sign in again."
)
# Stored messages are encrypted with the keys in this column.
ARCHIVE_KEYS = EncryptedField(
    "letters.ArchiveKey", "sealed_key", "the stored messages of {}", "broker__name", discard_deletes_row=True
)
ENCRYPTED_FIELDS = (
    ARCHIVE_KEYS,
    BROKER_CREDENTIALS,
    EncryptedField("alerts.Channel", "sealed", "the settings of channel {}", "name", "Enter them again."),
    SECOND_FACTORS,
    REFRESH_TOKENS,
    EncryptedField("accounts.AuditStep", "sealed_undo", "undo data for {}", "entry__broker_name"),
    EncryptedField(
        "topology.DefinitionsCopy", "sealed", "definitions backups of {}", "broker__name", discard_deletes_row=True
    ),
    EncryptedField(
        "topology.DefinitionsUpload", "sealed", "uploaded definitions for {}", "broker__name", discard_deletes_row=True
    ),
    EncryptedField("jobs.UploadPart", "sealed", "a file that is being published", "token", discard_deletes_row=True),
    # A scan's index is encrypted with the scan's own key, which this column holds.
    EncryptedField("letters.Scan", "sealed_key", "queue scans of {}", "broker__name", discard_deletes_row=True),
)


@dataclass(slots=True)
class KeyUsage:
    """The fingerprints of the keys that a database's values need, and descriptions of the undecryptable values."""

    keys: set[str] = field(default_factory=set)
    unreadable: list[str] = field(default_factory=list)

    def describe_unreadable(self) -> str:
        more = len(self.unreadable) - _MAX_NAMED
        return f"No key decrypts {', '.join(self.unreadable[:_MAX_NAMED])}{f' and {more:,} more' * (more > 0)}."


def read_key_usage(using: str = DEFAULT_DB_ALIAS, fields: Iterable[EncryptedField] = ENCRYPTED_FIELDS) -> KeyUsage:
    """Try to decrypt every encrypted value. This also works before the database is migrated."""
    tables = connections[using].introspection.table_names()
    usage = KeyUsage()
    for encrypted in fields:
        if apps.get_model(encrypted.model)._meta.db_table in tables:  # noqa: SLF001 - Django's documented API
            for description, ciphertext in encrypted.iter_ciphertexts(using):
                if key := identify_key(ciphertext):
                    usage.keys.add(key)
                elif description not in usage.unreadable:
                    usage.unreadable.append(description)
    return usage
