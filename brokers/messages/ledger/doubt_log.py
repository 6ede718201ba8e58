"""Records why a replay's messages were not confirmed, and the results of searching the target for them.

The records are stored in the replay job's progress data, one per batch of messages.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final

import msgspec

from brokers.jobs.running_job import RunningJob
from brokers.messages.ledger.ledger import LoggedMessage, MessageOutcome, Repeat
from brokers.messages.ledger.state import edit_state, load_state
from brokers.messages.models import LedgerBatch

_KEY: Final = "doubts"


class Cause(StrEnum):
    """The reason why no publisher confirm was recorded for a replayed message."""

    BROKER_RESTART = "broker_restart"
    WARREN_STOPPED = "warren_stopped"
    CONNECTION_LOST = "connection_lost"
    BLOCKED = "blocked"
    NACKED = "nacked"
    STOPPED_EARLY = "stopped_early"
    # The message was not published by this attempt: an identical one had left the queue before.
    REDELIVERED = "redelivered"
    # The same, but the queue is known to have held several identical messages.
    IDENTICAL = "identical"
    # The archive had marked the message as possibly sent.
    MARKED_IN_ARCHIVE = "marked_in_archive"
    UNKNOWN = "unknown"


class TargetSearchResult(StrEnum):
    """The reason why an unconfirmed message could not be located in its target queue."""

    NOT_FOUND = "not_found"
    HAS_CONSUMERS = "has_consumers"
    UNSAFE = "unsafe"
    TOO_LONG = "too_long"
    SEVERAL_QUEUES = "several_queues"
    NO_QUEUE = "no_queue"
    FAILED = "failed"
    NOT_TRIED = "not_tried"


class UnconfirmedBatchRecord(msgspec.Struct, omit_defaults=True):
    """The reason why a batch was not confirmed, and the results of searching the target for its messages.

    `broker_ran` rules out a broker restart as the reason. It is true if no node of the target broker has restarted
    since the batch was sent.
    """

    cause: Cause
    searches: dict[int, TargetSearchResult] = {}
    broker_ran: bool = False


def read_unconfirmed_batch_records(progress: Mapping[str, Any]) -> dict[int, UnconfirmedBatchRecord]:
    """Return the records of a replay's unconfirmed batches, keyed by batch number."""
    return msgspec.convert(progress.get(_KEY, {}), dict[int, UnconfirmedBatchRecord], str_keys=True)


def explain_unconfirmed_message(
    line: LoggedMessage, records: Mapping[int, UnconfirmedBatchRecord], *, from_archive: bool
) -> tuple[Cause, TargetSearchResult]:
    """Return why a message was not confirmed, and the result of searching the target for it."""
    record = records.get(line.batch, UnconfirmedBatchRecord(Cause.UNKNOWN))
    if line.entry.repeat is not Repeat.NO:
        return Cause.MARKED_IN_ARCHIVE if from_archive else Cause.REDELIVERED, TargetSearchResult.NOT_TRIED
    # One power failure can stop both Warren and the broker.
    is_unproven = record.cause is Cause.WARREN_STOPPED and not record.broker_ran
    return Cause.UNKNOWN if is_unproven else record.cause, record.searches.get(line.place, TargetSearchResult.NOT_TRIED)


def assign_cause_to_unconfirmed_batches(
    job_id: int, progress: Mapping[str, Any], cause: Cause, in_flight: list[int] | None = None
) -> dict[str, Any]:
    """Assign `cause` to each of a replay's unconfirmed batches that has no recorded cause yet.

    After an interruption, pass the numbers of the batches that were `in_flight`. The interruption doesn't explain
    earlier batches, which RabbitMQ may have nacked, so their cause is unknown.

    Nothing is saved here. The caller must add the returned dict to the job's progress data.
    """
    records = read_unconfirmed_batch_records(progress)
    batches = LedgerBatch.objects.filter(job_id=job_id).values_list("number", "outcomes")
    for number, outcomes in batches.iterator():
        if MessageOutcome.DOUBT in bytes(outcomes):
            was_blocked = number in load_state(progress).blocked_batches
            known = cause if in_flight is None or number in in_flight else Cause.UNKNOWN
            records.setdefault(number, UnconfirmedBatchRecord(Cause.BLOCKED if was_blocked else known))
    return _to_progress_update(records)


def record_batches_blocked_by_alarm(running: RunningJob, batches: list[int]) -> None:
    """If the confirms of the batches with these numbers never arrive, the resource alarm is reported as the cause."""
    with edit_state(running) as state:
        state.blocked_batches = batches


def record_broker_restart(running: RunningJob, restarted_ms: int | None) -> None:
    """Record which message batches were interrupted by a broker restart and which were sent after it."""
    records = read_unconfirmed_batch_records(running.progress)
    if restarted_ms is None or not records:
        return
    batches = LedgerBatch.objects.filter(job=running.job).order_by("-number").values_list("number", flat=True)
    for number in batches.filter(number__in=list(records), written_ms__gte=restarted_ms):
        records[number].broker_ran = True
    # A later batch shows that the replay had already resumed before the restart. Two batches are in flight at most.
    for number in batches.filter(written_ms__lt=restarted_ms)[:2]:
        if number in records:
            records[number].cause = Cause.BROKER_RESTART
    running.save_progress(progress=_to_progress_update(records))


def record_search_results(running: RunningJob, results: Mapping[tuple[int, int], TargetSearchResult]) -> None:
    """An earlier result of "not found" is kept, even if the latest search of the target queue had to be skipped."""
    records = read_unconfirmed_batch_records(running.progress)
    for (batch, place), result in results.items():
        searches = records.setdefault(batch, UnconfirmedBatchRecord(Cause.UNKNOWN)).searches
        if searches.get(place) is not TargetSearchResult.NOT_FOUND:
            searches[place] = result
    running.save_progress(progress=_to_progress_update(records))


def _to_progress_update(records: dict[int, UnconfirmedBatchRecord]) -> dict[str, Any]:
    return {_KEY: msgspec.to_builtins(records, str_keys=True)} if records else {}
