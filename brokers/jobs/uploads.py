"""Passes an uploaded file from a web process to a job, which may run on another machine.

The job's `parts_token` parameter has the token. The upload is deleted when the job ends.
"""

import secrets
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import zstandard
from cryptography.fernet import InvalidToken

from brokers.core import clock
from brokers.core.batch_delete import delete_in_batches
from brokers.jobs.models import LIVE, Job, UploadPart
from brokers.jobs.running_job import JobFailedError
from brokers.registry.credentials import get_fernet

_UNAVAILABLE = "The uploaded file is no longer available."


@contextmanager
def store_upload(parts: Iterable[bytes]) -> Iterator[str]:
    """Yield the token for a job that the `with` block creates. After an error, nothing stays stored."""
    token = secrets.token_hex(16)
    try:
        for part in parts:
            sealed = get_fernet().encrypt(zstandard.compress(part, 1))
            UploadPart.objects.create(token=token, created_ms=clock.now_ms(), sealed=sealed)
        yield token
    except BaseException:
        delete_upload(token)
        raise


def iter_upload_parts(token: str, count: int) -> Iterator[bytes]:
    """Yield the parts in order. Raises JobFailedError unless all `count` parts can be read."""
    ids = list(UploadPart.objects.filter(token=token).order_by("pk").values_list("pk", flat=True))
    if len(ids) != count:
        raise JobFailedError(_UNAVAILABLE)
    for pk in ids:
        try:
            compressed = get_fernet().decrypt(bytes(UploadPart.objects.get(pk=pk).sealed))
        except (InvalidToken, UploadPart.DoesNotExist) as error:
            raise JobFailedError(_UNAVAILABLE) from error
        yield zstandard.decompress(compressed)


def delete_upload(token: str) -> None:
    delete_in_batches(UploadPart.objects.filter(token=token), at_once=5)


def delete_abandoned_uploads() -> None:
    """Delete what a killed process left behind."""
    old = UploadPart.objects.filter(created_ms__lt=clock.now_ms() - clock.DAY_MS)
    for token in set(old.values_list("token", flat=True)):
        if not Job.objects.filter(state__in=LIVE, params__parts_token=token).exists():
            delete_upload(token)
