"""Registers the jobs. Their code is imported lazily to keep startup fast."""

from typing import Any

from django.db.models.signals import post_save

from brokers.jobs import kinds
from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.jobs.signals import job_ended
from brokers.messages.content.models import JobGrouping
from brokers.messages.follow.collecting import COLLECT
from brokers.messages.index.changes import mark_changed, on_store_changed, on_topology_saved, request_update
from brokers.messages.index.store import SCAN
from brokers.messages.ledger.spec import REPLAY, ArchiveSpec, parse_replay_spec
from brokers.messages.models import Scan, ScanKind
from brokers.messages.signals import messages_stored, store_changed
from brokers.messages.store.undo_copies import get_ids_of_jobs_with_copies, get_undo_segments
from brokers.topology.models import StoredTopology


def register_jobs() -> None:
    kinds.register_job_kind(REPLAY, _run_replay_job, list_needed_ids=_list_jobs_with_undo_copies)
    kinds.register_job_kind(SCAN, _run_scan_job)
    kinds.register_job_kind(COLLECT, _run_collecting)
    job_ended.connect(_delete_job_grouping, dispatch_uid="deleting saved groupings")
    store_changed.connect(on_store_changed, dispatch_uid="indexing")
    post_save.connect(on_topology_saved, StoredTopology, dispatch_uid="regrouping")
    job_ended.connect(_clean_up_peek, dispatch_uid="expiring unfinished scans")
    job_ended.connect(_clean_up_replay, dispatch_uid="resolving messages in doubt")
    messages_stored.connect(_record_archived_failures, dispatch_uid="counting repeat failures")


def _run_replay_job(running: RunningJob) -> None:
    from brokers.messages.jobs.replay.run import run_replay  # noqa: PLC0415 - see above

    run_replay(running)


def _list_jobs_with_undo_copies() -> set[int]:
    return {row["job_id"] for row in get_ids_of_jobs_with_copies().distinct()}


def _run_scan_job(running: RunningJob) -> None:
    from brokers.messages.follow.read import read_whole_queue  # noqa: PLC0415
    from brokers.messages.jobs.peek.job import run_scan  # noqa: PLC0415 - see above
    from brokers.messages.jobs.peek.sources import read_queue  # noqa: PLC0415

    run_scan(running, read_whole_queue if running.job.is_automatic else read_queue)


def _run_collecting(running: RunningJob) -> None:
    from brokers.messages.follow.collecting.job import run_collecting  # noqa: PLC0415 - see above

    run_collecting(running)


def _clean_up_peek(job: Job, **_: Any) -> None:
    """Delete the scan that a failed or canceled peek left empty, or leave its pending text to the periodic task."""
    if job.kind == SCAN:
        scans = Scan.objects.filter(pk=job.progress.get("scan"))
        scans.filter(revision=0).update(expires_ms=0)
        request_update(scans.filter(pending__gt=0))


def _delete_job_grouping(job: Job, **_: Any) -> None:
    JobGrouping.objects.filter(job=job).delete()


def _clean_up_replay(job: Job, **_: Any) -> None:
    """Update an ended replay's counts. Messages that the broker never confirmed are marked as possibly sent."""
    if job.kind != REPLAY:
        return
    from brokers.messages.jobs.sources.archive_source import return_unconfirmed_messages_to_archive  # noqa: PLC0415
    from brokers.messages.ledger import attachment, doubt_decisions, doubt_log, ledger  # noqa: PLC0415
    from brokers.messages.sending.undo.answers import release_copies_if_answered  # noqa: PLC0415

    if in_flight := ledger.mark_pending_messages_as_possibly_sent(job.pk):
        return_unconfirmed_messages_to_archive(job.pk)
        job.counts = {**job.counts, "in_doubt": ledger.count_outcomes(job.pk)[ledger.MessageOutcome.DOUBT]}
        job.progress = job.progress | doubt_log.assign_cause_to_unconfirmed_batches(
            job.pk, job.progress, doubt_log.Cause.WARREN_STOPPED, in_flight
        )
        Job.objects.filter(pk=job.pk).update(counts=job.counts, progress=job.progress)
    is_archive_job = isinstance(parse_replay_spec(job.params), ArchiveSpec)
    if is_archive_job and (archived := ledger.count_messages_archived_by_job(job.pk, job.progress)):
        job.counts = {**job.counts, "to_inbox": archived}
        Job.objects.filter(pk=job.pk).update(counts=job.counts)
    doubt_decisions.copy_outcomes_to_original_replay(job)
    attachment.delete_unneeded_attachment(job)
    # Someone may have answered during the job.
    release_copies_if_answered(job)
    for place in get_undo_segments(job.pk).values_list("key__broker", "key__vhost", "key__queue")[:1]:
        mark_changed(*place, ScanKind.COPIES)


def _record_archived_failures(broker_id: int, vhost: str, queue: str, **stored: Any) -> None:
    from brokers.messages.sending.watch.collecting import record_archived_failures  # noqa: PLC0415 - see above

    record_archived_failures(broker_id, vhost, queue, stored["ids"], stored["messages"])
