"""The undo steps of an audit entry: stored encrypted with each of its steps, and deleted after 30 days."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

import msgspec
from celery import shared_task
from cryptography.fernet import InvalidToken
from django.utils import timezone

from brokers.rabbitmq.operations.operation import Step
from brokers.registry.credentials import SealedError, fernet
from dashboard.accounts.models import AuditStep

RETENTION: Final = timedelta(days=30)


@dataclass(frozen=True, slots=True)
class UndoStep:
    """`left_as` is the state in which the action left the step's object, or "" if that wasn't recorded."""

    step: Step
    left_as: str = ""


def seal_undo(steps: Sequence[UndoStep]) -> bytes:
    """Encrypt undo steps for `AuditStep.sealed_undo`."""
    return fernet().encrypt(msgspec.json.encode(steps)) if steps else b""


def unseal_undo(row: AuditStep) -> list[UndoStep]:
    """Return a step's undo steps in the order in which they run. Raises SealedError."""
    if not row.sealed_undo:
        return []
    try:
        return msgspec.json.decode(fernet().decrypt(bytes(row.sealed_undo)), type=list[UndoStep])
    except InvalidToken as error:
        raise SealedError("The undo data was encrypted with a key that is no longer in the key list.") from error


def has_undo(entry_id: int) -> bool:
    """Return whether any step of an entry can be undone."""
    return AuditStep.objects.filter(entry=entry_id).exclude(sealed_undo=b"").exists()


def reseal_all() -> int:
    """Encrypt all undo steps with the first key. Return how many rows no key decrypts."""
    unreadable = 0
    rows = AuditStep.objects.exclude(sealed_undo=b"")
    for pk in list(rows.values_list("pk", flat=True)):
        for sealed in rows.filter(pk=pk).values_list("sealed_undo", flat=True):
            try:
                rows.filter(pk=pk, sealed_undo=bytes(sealed)).update(sealed_undo=fernet().rotate(bytes(sealed)))
            except InvalidToken:
                unreadable += 1
    return unreadable


@shared_task(name="dashboard.accounts.undo_log.delete_expired", ignore_result=True)
def delete_expired() -> None:
    """Delete steps that are too old to undo. Their audit entries stay."""
    AuditStep.objects.filter(created_at__lt=timezone.now() - RETENTION).delete()
