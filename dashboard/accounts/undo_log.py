"""Stores the data that is needed to undo audited actions. The data is encrypted and kept for 30 days."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

import msgspec
from cryptography.fernet import InvalidToken

from brokers.core import clock
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.credentials import DecryptionError, get_fernet
from dashboard.accounts.models import AuditStep

RETENTION: Final = timedelta(days=30)


@dataclass(frozen=True, slots=True)
class UndoStep:
    """An operation that undoes part of an action. `left_as` is its object's state after the action, if recorded."""

    step: Step
    left_as: str = ""


def encrypt_undo_steps(steps: Sequence[UndoStep]) -> bytes:
    return get_fernet().encrypt(msgspec.json.encode(steps)) if steps else b""


def decrypt_undo_steps(row: AuditStep) -> list[UndoStep]:
    """Decrypt the undo steps of an `AuditStep` and return them in execution order. Raises DecryptionError."""
    if not row.sealed_undo:
        return []
    try:
        return msgspec.json.decode(get_fernet().decrypt(bytes(row.sealed_undo)), type=list[UndoStep])
    except InvalidToken as error:
        raise DecryptionError("The undo data was encrypted with a key that is no longer in the key list.") from error


def has_undo(entry_id: int) -> bool:
    """Return whether undo data is stored for any step of an audit log entry."""
    return AuditStep.objects.filter(entry=entry_id).exclude(sealed_undo=b"").exists()


def delete_expired() -> None:
    """Delete the `AuditStep` rows that are too old to undo. The audit log entries that they belong to are kept."""
    AuditStep.objects.filter(created_at__lt=clock.now() - RETENTION).delete()
