"""Stores a replay's large inputs: the messages selected in a scan, or an edited message."""

from collections.abc import Collection

import msgspec
from django.db.models import QuerySet

from brokers.jobs.models import Job, JobAttachment
from brokers.messages.errors import ArchiveUnreadableError, ReplayError
from brokers.messages.ledger.spec import Edit, MessageSelection, Spec, parse_replay_spec
from brokers.messages.models import ArchiveSegment, Reason
from brokers.messages.store import segments
from brokers.rabbitmq.amqp.raw_message import RawMessage


class Attachment(msgspec.Struct, frozen=True):
    """A replay's input: either the digests or IDs of the selected messages or one edited message."""

    digests: tuple[bytes, ...] = ()
    edit: Edit | None = None
    archive_ids: tuple[int, ...] = ()


def save_attachment(job: Job, attachment: Attachment) -> None:
    """Store a replay's message selection or edited message. Call this in the transaction that creates the job."""
    if attachment.edit is None:
        JobAttachment.objects.create(job=job, data=msgspec.msgpack.encode(attachment))
        return
    spec = parse_replay_spec(job.params)
    edited = RawMessage(b"", b"", attachment.edit.properties, attachment.edit.body)
    segments.write_segments(job.broker_id or 0, spec.vhost, spec.queue, Reason.EDIT, [edited], job_id=job.pk)


def get_edit_segments(job_ids: Collection[int]) -> QuerySet[ArchiveSegment]:
    return segments.get_segments(Reason.EDIT).filter(job_id__in=job_ids)


def delete_attachments(job_ids: Collection[int]) -> None:
    JobAttachment.objects.filter(job__in=job_ids).delete()
    segments.delete_segments(get_edit_segments(job_ids))


def load_attachment(job: Job, spec: Spec) -> Attachment:
    """Return an empty attachment if the replay has none. Raises ReplayError if its attachment is no longer stored."""
    if not spec.select.from_scan and not spec.is_edited and not spec.has_archive_ids:
        return Attachment()
    for data in JobAttachment.objects.filter(job=job).values_list("data", flat=True):
        return msgspec.msgpack.decode(bytes(data), type=Attachment)
    for segment_id in get_edit_segments([job.pk]).values_list("pk", flat=True):
        try:
            for edited in segments.read_segment(segment_id).values():
                return Attachment(edit=Edit(edited.properties, edited.body))
        except ArchiveUnreadableError as error:
            raise ReplayError(error.detail) from error
    raise ReplayError("This job’s input is no longer stored. Select the messages again.")


def resolve_selection(spec: Spec, attachment: Attachment) -> MessageSelection:
    """Return the filter that decides which messages a replay job processes."""
    if spec.select.from_scan is None:
        return spec.select
    return MessageSelection(digests=tuple(digest.hex() for digest in attachment.digests))


def delete_unneeded_attachment(job: Job) -> None:
    """Call this once a replay has finished. An edited message is kept while in doubt, because a user may resend it."""
    if not (job.params.get("is_edited") and job.counts.get("in_doubt")):
        delete_attachments([job.pk])
