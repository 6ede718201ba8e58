"""Stores a replay's large inputs: the messages selected in a scan, or an edited message."""

import msgspec
from cryptography.fernet import InvalidToken

from brokers.jobs.models import Job, JobAttachment
from brokers.messages.errors import ReplayError
from brokers.messages.ledger.spec import Edit, MessageSelection, Spec
from brokers.messages.models import ReplayEdit
from brokers.registry.credentials import get_fernet


class Attachment(msgspec.Struct, frozen=True):
    """A replay's input: either the digests or IDs of the selected messages or one edited message."""

    digests: tuple[bytes, ...] = ()
    edit: Edit | None = None
    archive_ids: tuple[int, ...] = ()


def save_attachment(job: Job, attachment: Attachment) -> None:
    """Store a replay's message selection or edited message. Call this in the transaction that creates the job."""
    data = msgspec.msgpack.encode(attachment)
    if attachment.edit is None:
        JobAttachment.objects.create(job=job, data=data)
    else:
        ReplayEdit.objects.create(job=job, sealed=get_fernet().encrypt(data))


def load_attachment(job: Job, spec: Spec) -> Attachment:
    """Load the message selection or edited message that was stored for a replay.

    Return an empty attachment if the replay uses neither. Raises ReplayError if it needs one that is no longer stored.
    """
    if not spec.select.from_scan and not spec.is_edited and not spec.has_archive_ids:
        return Attachment()
    data = JobAttachment.objects.filter(job=job).values_list("data", flat=True).first() or _decrypt_edit(job)
    if data is None:
        raise ReplayError("This job’s input is no longer stored. Select the messages again.")
    return msgspec.msgpack.decode(bytes(data), type=Attachment)


def _decrypt_edit(job: Job) -> bytes | None:
    row = ReplayEdit.objects.filter(job=job).first()
    try:
        return None if row is None else get_fernet().decrypt(bytes(row.sealed))
    except InvalidToken as error:
        raise ReplayError("The edited message was encrypted with a key that is no longer in the key list.") from error


def resolve_selection(spec: Spec, attachment: Attachment) -> MessageSelection:
    """Return the filter that decides which messages a replay job processes."""
    if spec.select.from_scan is None:
        return spec.select
    return MessageSelection(digests=tuple(digest.hex() for digest in attachment.digests))


def delete_unneeded_attachment(job: Job) -> None:
    """Delete the inputs that were stored for a replay, now that it has finished.

    An edited message is kept while its delivery is unconfirmed, because a user may want to resend it.
    """
    if not (job.params.get("is_edited") and job.counts.get("in_doubt")):
        JobAttachment.objects.filter(job=job).delete()
        ReplayEdit.objects.filter(job=job).delete()
