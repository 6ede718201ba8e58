"""Stores uploaded definitions until they are imported. They are encrypted because they contain passwords."""

import json
import secrets
from typing import Any, Final

import zstandard
from cryptography.fernet import InvalidToken

from brokers.core import clock
from brokers.core.clock import HOUR_MS
from brokers.registry.credentials import get_fernet
from brokers.registry.models import Broker
from brokers.topology.models import DefinitionsUpload

_MAX_PER_OWNER: Final = 10


class UploadExpiredError(Exception):
    """The upload has expired, or belongs to another owner or broker."""

    def __init__(self) -> None:
        super().__init__("The uploaded definitions have expired. Compare the file again.")


def store_upload(broker: Broker, owner: str, content: Any, lifetime_ms: int = HOUR_MS) -> str:
    """Store a JSON value, and return the token that loads it. If the owner has too many, the oldest are deleted."""
    delete_expired_uploads()
    older = DefinitionsUpload.objects.filter(owner=owner).order_by("-pk").values_list("pk", flat=True)
    DefinitionsUpload.objects.filter(pk__in=list(older[_MAX_PER_OWNER - 1 :])).delete()
    return DefinitionsUpload.objects.create(
        broker=broker,
        owner=owner,
        token=secrets.token_hex(16),
        expires_ms=clock.now_ms() + lifetime_ms,
        sealed=get_fernet().encrypt(zstandard.compress(json.dumps(content).encode())),
    ).token


def load_upload(broker: Broker, owner: str, token: str) -> Any:
    """Return the JSON value of a stored upload. Raises UploadExpiredError."""
    uploads = DefinitionsUpload.objects.filter(broker=broker, owner=owner, expires_ms__gt=clock.now_ms())
    upload = uploads.filter(token=token).first() if token.isalnum() else None
    if upload is None:
        raise UploadExpiredError
    try:
        return json.loads(zstandard.decompress(get_fernet().decrypt(bytes(upload.sealed))))
    except InvalidToken as error:
        raise UploadExpiredError from error


def delete_upload(token: str) -> None:
    DefinitionsUpload.objects.filter(token=token).delete()


def delete_expired_uploads() -> None:
    DefinitionsUpload.objects.filter(expires_ms__lte=clock.now_ms()).delete()
