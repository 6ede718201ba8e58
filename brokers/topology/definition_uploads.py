"""Definitions that are stored between a comparison and its import. They have passwords, so they are encrypted."""

from __future__ import annotations

import json
import secrets
from typing import Any, Final

import zstandard
from cryptography.fernet import InvalidToken

from brokers import leases
from brokers.registry.credentials import fernet
from brokers.registry.models import Broker
from brokers.topology.models import DefinitionsUpload

HOUR_MS: Final = 3_600_000
_MAX_PER_OWNER: Final = 10


class UploadExpiredError(Exception):
    """The upload has expired, or belongs to another owner or broker."""

    def __init__(self) -> None:
        super().__init__("The uploaded definitions have expired. Compare the file again.")


def store_upload(broker: Broker, owner: str, content: Any, lifetime_ms: int = HOUR_MS) -> str:
    """Store JSON and return the token that opens it. An owner's oldest uploads make way for new ones."""
    delete_expired()
    older = DefinitionsUpload.objects.filter(owner=owner).order_by("-pk").values_list("pk", flat=True)
    DefinitionsUpload.objects.filter(pk__in=list(older[_MAX_PER_OWNER - 1 :])).delete()
    return DefinitionsUpload.objects.create(
        broker=broker,
        owner=owner,
        token=secrets.token_hex(16),
        expires_ms=leases.now_ms() + lifetime_ms,
        sealed=fernet().encrypt(zstandard.compress(json.dumps(content).encode())),
    ).token


def open_upload(broker: Broker, owner: str, token: str) -> Any:
    """Return stored JSON. Raises UploadExpiredError."""
    uploads = DefinitionsUpload.objects.filter(broker=broker, owner=owner, expires_ms__gt=leases.now_ms())
    upload = uploads.filter(token=token).first() if token.isalnum() else None
    if upload is None:
        raise UploadExpiredError
    try:
        return json.loads(zstandard.decompress(fernet().decrypt(bytes(upload.sealed))))
    except InvalidToken as error:
        raise UploadExpiredError from error


def delete_upload(token: str) -> None:
    """Delete an upload that is no longer needed."""
    DefinitionsUpload.objects.filter(token=token).delete()


def delete_expired() -> None:
    """Delete the uploads that can no longer be opened."""
    DefinitionsUpload.objects.filter(expires_ms__lte=leases.now_ms()).delete()
