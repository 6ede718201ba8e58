"""Turns a replay's state, counts and watch into one result. No text here names a queue, so any viewer may see it."""

from dataclasses import dataclass, replace
from enum import StrEnum

from brokers.core.text import formats
from brokers.core.text.formats import format_count
from brokers.jobs.models import ACTIVE, Job, JobState
from brokers.messages.ledger.dead_lettered_again import describe_replay_result
from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.state import load_state
from brokers.messages.ledger.watch_state import Watch, load_watch
from brokers.messages.sending.watch.result_warnings import describe_risks, list_warnings


class Outcome(StrEnum):
    """What a replay has achieved. Unlike the job's state, this can change after the job has ended."""

    RUNNING = "running"
    PAUSED = "paused"
    WAITING = "waiting"
    PROCESSING = "processing"
    SUCCEEDED = "succeeded"
    FAILED_AGAIN = "failed_again"
    POSSIBLY_FAILED = "possibly_failed"
    INCOMPLETE = "incomplete"
    INTERRUPTED = "interrupted"
    CANCELED = "canceled"
    EMPTY = "empty"
    UNKNOWN = "unknown"


_TONES = {
    Outcome.SUCCEEDED: "ok",
    Outcome.FAILED_AGAIN: "critical",
    Outcome.INTERRUPTED: "critical",
    Outcome.POSSIBLY_FAILED: "warning",
    Outcome.INCOMPLETE: "warning",
    Outcome.CANCELED: "idle",
    Outcome.EMPTY: "idle",
}


@dataclass(frozen=True, slots=True)
class ReplayResult:
    """`detail` gives the evidence or the next step. `most_failed` includes the suspected failures."""

    outcome: Outcome
    headline: str
    detail: str = ""
    warnings: tuple[str, ...] = ()
    most_failed: int = 0

    @property
    def summary(self) -> str:
        return " ".join(filter(None, [f"{self.headline}.", self.detail, *self.warnings]))

    @property
    def tone(self) -> str:
        return _TONES.get(self.outcome, "notice")

    @property
    def has_failures(self) -> bool:
        return self.outcome in {Outcome.FAILED_AGAIN, Outcome.POSSIBLY_FAILED}

    @property
    def is_pending(self) -> bool:
        return self.outcome in {Outcome.WAITING, Outcome.PROCESSING}


def get_replay_result(job: Job, spec: Spec) -> ReplayResult:
    result = _describe_with_warnings(job, spec)
    return replace(result, warnings=(*describe_risks(load_state(job.progress)), *result.warnings))


def _describe_with_warnings(job: Job, spec: Spec) -> ReplayResult:
    counts = job.counts
    result = replace(_describe_job(job, spec), warnings=tuple(list_warnings(counts)))
    if not result.warnings or result.outcome not in {Outcome.SUCCEEDED, Outcome.EMPTY, Outcome.UNKNOWN}:
        return result
    summary = describe_replay_result(counts).rstrip(".")
    if counts.get("possible_loss"):
        return ReplayResult(Outcome.INCOMPLETE, f"{summary}, possible message loss", "", result.warnings)
    headline = f"{summary}, {format_count(counts['safety_copies'])} without proof of delivery"
    return replace(result, outcome=Outcome.INCOMPLETE, headline=headline)


def _describe_job(job: Job, spec: Spec) -> ReplayResult:
    counts, watch = job.counts, load_watch(job.progress)
    done = counts.get(spec.count_name, 0)
    expected = _get_expected_count(job, spec)
    progress = format_count(done) + (f" of {format_count(expected)}" if expected else "")
    if job.state in ACTIVE:
        return ReplayResult(Outcome.RUNNING, f"In progress: {progress}")
    if job.state == JobState.FAILED:
        return ReplayResult(
            Outcome.INTERRUPTED, f"Interrupted after {progress}" if done else "Interrupted at the start"
        )
    if failures := _describe_failures(job, watch):
        return failures
    if job.state == JobState.DONE:
        return _describe_shortfall(job, spec, done, expected) or _describe_sent_messages(job)
    outcome = Outcome.PAUSED if job.is_live else Outcome.CANCELED
    sent = f"{_describe_sent_messages(job).headline}." if counts.get("sent") and spec.is_for_consumers else ""
    return ReplayResult(outcome, f"{outcome.capitalize()} after {progress}", sent)


def _get_expected_count(job: Job, spec: Spec) -> int | None:
    if not spec.select.selects_all:
        return spec.selected_count
    total = load_state(job.progress).total
    return job.counts.get("total") if total is None else total


def _describe_failures(job: Job, watch: Watch) -> ReplayResult | None:
    sent = job.counts.get("sent", 0)
    failed = min(sent, job.counts.get("came_back", 0))
    most = min(sent, watch.failed + watch.suspected)
    of_sent = f"of {format_count(sent)} failed again"
    if failed:
        is_counted = watch.drained_ms is not None and watch.verified_ms >= watch.drained_ms
        is_final = failed == sent or (most <= failed and is_counted)
        detail = "Check the error and fix its cause before you replay again."
        if job.is_live:
            detail = "Resuming sends only the remaining messages. Replay the failed ones afterward."
        headline = f"{'' if is_final else 'At least '}{format_count(failed)} {of_sent}"
        return ReplayResult(Outcome.FAILED_AGAIN, headline, detail, most_failed=max(failed, most))
    if not most:
        return None
    if any(queue.suspected for queue in watch.failure_queues.values()):
        why = "Their headers don’t show whether they came from this replay. Check their errors."
    else:
        why = "Warren doesn’t read that queue automatically. Peek at it or follow it to identify them."
    detail = f"New messages arrived in the dead-letter queue. {why}"
    return ReplayResult(Outcome.POSSIBLY_FAILED, f"Up to {format_count(most)} {of_sent}", detail, most_failed=most)


def _describe_shortfall(job: Job, spec: Spec, done: int, expected: int | None) -> ReplayResult | None:
    """Return the result of a finished job, unless it sent all its messages."""
    counts = job.counts
    summary = describe_replay_result(counts).rstrip(".")
    sent = f" {_describe_sent_messages(job).headline}." if counts.get("sent") and spec.is_for_consumers else ""
    if counts.get("in_doubt"):
        return ReplayResult(Outcome.INCOMPLETE, summary, f"Decide what to do with the messages in doubt.{sent}")
    if counts.get("unroutable") or counts.get("held"):
        return ReplayResult(Outcome.INCOMPLETE, summary, f"The message list shows why messages stayed behind.{sent}")
    if counts.get("damaged"):
        return ReplayResult(Outcome.INCOMPLETE, summary, f"Restore a backup to recover the damaged messages.{sent}")
    missing = counts.get("missing", 0) if expected is None else expected - done - counts.get("sent_before", 0)
    if missing > 0:
        # A safety copy of a redelivered message may really be an identical message that was never sent.
        may_be_copies = load_state(job.progress).has_copied_redeliveries
        where = "not found or among the archived copies" if may_be_copies else "not found"
        return ReplayResult(Outcome.INCOMPLETE, f"{summary}, {format_count(missing)} {where}", sent.strip())
    if not done:
        return ReplayResult(Outcome.EMPTY, summary if counts.get("sent_before") else "No messages found")
    return None if spec.is_for_consumers else ReplayResult(Outcome.SUCCEEDED, summary)


def _describe_sent_messages(job: Job) -> ReplayResult:
    """Describe the sent messages of a replay that has no known failures."""
    watch, sent = load_watch(job.progress), f"{format_count(job.counts.get('sent', 0))} sent"
    is_watching = job.follow_up_ms is not None and not watch.error
    if is_watching and watch.drained_ms is None:
        return _describe_unprocessed_messages(watch, sent)
    if is_watching and watch.verified_ms < (watch.drained_ms or 0):
        return ReplayResult(
            Outcome.PROCESSING, f"{sent}, checking for failures", "Waiting to read the dead-letter queue."
        )
    if job.counts.get("possible_loss"):
        return ReplayResult(Outcome.UNKNOWN, f"{sent}, result unknown")
    if reason := _find_missing_evidence(watch, job.counts.get("sent", 0)):
        return ReplayResult(Outcome.UNKNOWN, f"{sent}, result unknown", f"{reason} Check the application.")
    watched = formats.format_duration(max(1000, watch.verified_ms - watch.sent_ms) / 1000)
    detail = "The messages were acked, and none has reached a dead-letter queue."
    return ReplayResult(Outcome.SUCCEEDED, f"{sent}, none failed again in {watched}", detail)


def _describe_unprocessed_messages(watch: Watch, sent: str) -> ReplayResult:
    targets = watch.targets.values()
    if watch.retrying:
        detail = f"The retry queues have grown by {format_count(watch.retrying)}. Check the consumer’s log."
        return ReplayResult(Outcome.PROCESSING, f"{sent}, some waiting for a retry", detail)
    if any(not target.consumers and not target.is_drained for target in targets):
        return ReplayResult(Outcome.WAITING, f"{sent}, still waiting in the queue", "The queue has no consumers.")
    if redeliveries := sum(target.redeliveries for target in targets if target.is_requeuing):
        detail = (
            f"RabbitMQ reports {format_count(redeliveries)} redeliveries since the replay began. The consumer may be "
            "failing and requeuing the messages. Check its log."
        )
        return ReplayResult(Outcome.PROCESSING, f"{sent}, possible requeue loop", detail)
    if watch.consumed_ms and watch.retry_delay_ms:
        delay = formats.format_duration(watch.retry_delay_ms / 1000)
        detail = f"The retry queues aren’t empty, and can delay a message for {delay}."
        return ReplayResult(Outcome.PROCESSING, f"{sent}, checking for retries", detail)
    return ReplayResult(Outcome.PROCESSING, f"{sent}, not yet processed", "Waiting for the consumers’ acks.")


def _find_missing_evidence(watch: Watch, sent: int) -> str:
    """Return why Warren can't say that the messages were processed, or an empty string if it can."""
    if watch.blind_spot or not watch.targets:
        return watch.blind_spot or "Warren did not watch these messages."
    if watch.drained_ms is None:
        return watch.error or "The messages were still queued when Warren stopped watching after 24 hours."
    if watch.verified_ms < watch.drained_ms:
        return (
            watch.error
            or "Warren can’t count new failures, because other clients remove messages from the dead-letter queue."
        )
    if any(target.acks < target.sent or target.has_auto_acks for target in watch.targets.values()):
        return (
            "The messages have left the queue, but RabbitMQ reports no ack for some. They may have been dropped, "
            "or consumed with automatic acks or another protocol."
        )
    is_complete = sum(target.sent for target in watch.targets.values()) >= sent
    return "" if is_complete else "Warren saw no failures, but couldn’t follow the messages that were interrupted."
