"""Runs a replay job until it is complete, reconnecting after failures."""

import logging

from brokers.core import clock
from brokers.jobs.running_job import JobFailedError, Reason, RunningJob, StopJob
from brokers.messages.errors import ReplayError, ReplayPausedError
from brokers.messages.jobs.replay.arrivals import search_target_queues
from brokers.messages.jobs.replay.kinds import choose_attempt
from brokers.messages.jobs.replay.replay_pass import BROKER_REMOVED, ReplayAttempt
from brokers.messages.jobs.sources.archive_source import return_unconfirmed_messages_to_archive
from brokers.messages.ledger import doubt_log, ledger
from brokers.messages.ledger.dead_lettered_again import describe_replay_result, describe_test_batch
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.redeliveries import fetch_last_restart_ms
from brokers.messages.ledger.replay_job import load_target_broker
from brokers.messages.ledger.spec import Spec, parse_replay_spec
from brokers.messages.ledger.state import edit_state, load_state, report_stall
from brokers.messages.ledger.watch_state import load_watch
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.delivery_limit.interrupted_reads import MAX_FAILED_READS, describe_leftovers
from brokers.messages.reading.protocols.choice import ConversionError, UnreadableQueueError
from brokers.messages.reading.queue_lock import QueueBusyError
from brokers.messages.reading.queues.counts import count_remaining_messages
from brokers.messages.reading.queues.unacked import describe_unacked_messages
from brokers.messages.sending.watch.crash_loss import detect_possible_loss
from brokers.messages.sending.watch.result_warnings import list_warnings
from brokers.messages.store.durable_commits import durable_commits
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnreachableError
from brokers.registry.connections import get_amqp_address

logger = logging.getLogger(__name__)

# How long to wait for an unreachable broker before giving up. Unsent messages stay in their queue.
GIVE_UP_AFTER_S = 600.0
_STARTING_S = 75.0
_SHORTEST_REST_S = 0.5
_LONGEST_REST_S = 15.0


def run_replay(running: RunningJob) -> None:
    """Run or resume a replay. Raises StopJob, JobFailedError, ReplayError or BrokerError."""
    spec = parse_replay_spec(running.params)
    source = running.job.broker
    target = load_target_broker(running.job, spec)
    if source is None or target is None:
        raise ReplayError(BROKER_REMOVED)
    with durable_commits():
        _replay_with_retries(running, choose_attempt(spec)(running, spec, source, target))


class _Backoff:
    """Decides how long to wait after an error, and when to give up."""

    def __init__(self) -> None:
        self._rest_s = _SHORTEST_REST_S
        self._unreachable_at = clock.monotonic()

    def reset(self) -> None:
        self._rest_s = _SHORTEST_REST_S

    def plan_retry(self, error: Exception, moved_at: float) -> float | None:
        """Return the seconds to wait, or None to give up. `moved_at` is when the replay last made progress."""
        now = clock.monotonic()
        if isinstance(error, UnreachableError):
            self._unreachable_at = now
            deadline = moved_at + GIVE_UP_AFTER_S
        else:
            # A starting broker has no vhost or listener at first, and another user's peek ends within a minute.
            deadline = max(moved_at, self._unreachable_at) + _STARTING_S
        if now > deadline:
            return None
        rest_s = self._rest_s
        self._rest_s = min(rest_s * 2, _LONGEST_REST_S)
        return rest_s


def _replay_with_retries(running: RunningJob, one_pass: ReplayAttempt) -> None:
    backoff = _Backoff()
    _record_lack_of_space(running, lacks_space=False)
    # On every start or resume, assume that messages may have been sent without a recorded confirm.
    _record_unconfirmed_messages(running, doubt_log.Cause.WARREN_STOPPED)
    was_interrupted = True
    while True:
        try:
            if _run_pass(running, one_pass, was_interrupted=was_interrupted):
                break
            was_interrupted = False
            backoff.reset()
        except ReplayPausedError as error:
            if one_pass.spec.is_synchronous:
                raise JobFailedError(error.detail) from error
            _record_lack_of_space(running, lacks_space=True)
            running.pause(error.detail)
        except (ForbiddenError, UnreadableQueueError) as error:
            # A retry would be denied too.
            _save_remaining_count(running, one_pass)
            raise JobFailedError(f"{error.detail} {error.remedy}") from error
        except (BrokerError, QueueBusyError) as error:
            was_interrupted = True
            may_retry = not one_pass.spec.is_synchronous or isinstance(error, ConversionError)
            rest_s = backoff.plan_retry(error, one_pass.moved_at) if may_retry else None
            is_futile = one_pass.failed_reads >= MAX_FAILED_READS
            if rest_s is None or is_futile:
                _save_remaining_count(running, one_pass)
                _record_possible_loss(running, one_pass, is_final=True)
                if is_futile:
                    raise _stop_retrying(running, one_pass, error) from error
                raise
            report_stall(running, error.detail)
            logger.info("Job %s waits %.1f s: %s", running.job.pk, rest_s, error.detail)
            _sleep_interruptibly(running, rest_s)
        _record_unconfirmed_messages(running, doubt_log.Cause.CONNECTION_LOST)
    _record_result(running, one_pass)


def _record_lack_of_space(running: RunningJob, *, lacks_space: bool) -> None:
    with edit_state(running) as state:
        state.lacks_space = lacks_space


def _stop_retrying(running: RunningJob, one_pass: ReplayAttempt, error: BrokerError | QueueBusyError) -> JobFailedError:
    _record_unconfirmed_messages(running, doubt_log.Cause.CONNECTION_LOST)
    leftovers = _describe_leftovers(running, one_pass.spec)
    parts = ["Stopped after two attempts that made no progress.", error.detail, error.remedy, leftovers]
    return JobFailedError(" ".join(filter(None, parts)))


def _run_pass(running: RunningJob, one_pass: ReplayAttempt, *, was_interrupted: bool) -> bool:
    """Return whether the replay is complete."""
    while not one_pass.pace.count_messages_allowed_now():
        _sleep_interruptibly(running, 0.1)
    one_pass.reload_brokers()
    if was_interrupted:
        _record_possible_loss(running, one_pass, is_final=False)
        _search_for_unconfirmed_messages(running, one_pass)
    try:
        is_complete = one_pass.run()
    except StopJob as stop:
        if stop.reason is Reason.WAITING:
            one_pass.monitor.count_immediate_failures()
            running.detail = describe_test_batch(running.counts)
        raise
    if not is_complete:
        one_pass.monitor.pause_if_needed()
    return is_complete


def _record_unconfirmed_messages(running: RunningJob, cause: doubt_log.Cause) -> None:
    """Mark the messages that an interruption left without a confirm as in doubt."""
    job_id = running.job.pk
    if in_flight := ledger.mark_pending_messages_as_possibly_sent(job_id):
        records = doubt_log.assign_cause_to_unconfirmed_batches(job_id, running.progress, cause, in_flight)
        running.save_progress(progress=records)
    # Save the count before the job can be ended. Later replays hold these messages back only if it is nonzero.
    running.save_progress(counts={"in_doubt": ledger.count_outcomes(job_id)[MessageOutcome.DOUBT]})
    return_unconfirmed_messages_to_archive(job_id)


def _record_possible_loss(running: RunningJob, one_pass: ReplayAttempt, *, is_final: bool) -> None:
    state = load_state(running.progress)
    watch = load_watch(running.progress)
    suspects_restart = is_final and state.has_lost_connection
    if detect_possible_loss(running.job, one_pass.target, state, watch, suspects_restart=suspects_restart):
        running.save_progress(counts={"possible_loss": 1})


def _record_result(running: RunningJob, one_pass: ReplayAttempt) -> None:
    detail = (
        describe_replay_result(running.counts)
        + one_pass.describe_disappeared_messages()
        + _describe_messages_that_cannot_be_resent(running, one_pass)
    )
    one_pass.monitor.count_immediate_failures()
    _recheck_for_broker_restart(running, one_pass)
    _record_possible_loss(running, one_pass, is_final=True)
    running.detail = " ".join([detail, *_build_result_notes(running, one_pass.spec), *list_warnings(running.counts)])


def _recheck_for_broker_restart(running: RunningJob, one_pass: ReplayAttempt) -> None:
    """The first check can miss a restart, because a node that is still starting may not report its uptime."""
    if running.counts.get("in_doubt"):
        doubt_log.record_broker_restart(running, fetch_last_restart_ms(one_pass.target))


def _build_result_notes(running: RunningJob, spec: Spec) -> list[str]:
    """These sentences never name the target, because some users may not be allowed to see it."""
    state = load_state(running.progress)
    notes = [
        _describe_messages_not_found(running, spec),
        describe_unacked_messages(running.counts.get("held_by_consumers", 0)),
        REORDERED if state.has_reordered else "",
        _describe_leftovers(running, spec),
    ]
    if state.was_nacked:
        notes.append("RabbitMQ rejected messages that may still have reached a queue.")
    elif state.was_target_unavailable:
        notes.append("A target queue was full or down.")
    return [note for note in notes if note]


def _describe_leftovers(running: RunningJob, spec: Spec) -> str:
    broker = running.job.broker
    if broker is None or spec.from_archive:
        return ""
    return describe_leftovers(broker, spec.vhost, spec.queue, is_empty=running.counts.get("left") == 0)


def _describe_messages_not_found(running: RunningJob, spec: Spec) -> str:
    """Return a sentence saying how many selected messages were gone when the job ran, or "" if none were."""
    if spec.select.from_scan is None and not spec.is_edited:
        return ""
    selected = spec.selected_count or 0
    missing = selected - ledger.count_first_deliveries(running.job.pk) - running.counts.get("damaged", 0)
    if missing <= 0:
        return ""
    messages = "message was" if missing == 1 else "messages were"
    detail = f"{missing:,} selected {messages} no longer in the {spec.source_name}"
    if load_state(running.progress).has_copied_redeliveries:
        return f"{detail}, or may be among the archived copies."
    if spec.from_archive:
        return f"{detail}, or {'was' if missing == 1 else 'were'} handled by another job."
    return f"{detail}. Peek again to see what is there now."


def _describe_messages_that_cannot_be_resent(running: RunningJob, one_pass: ReplayAttempt) -> str:
    """Return a warning if some unconfirmed messages have left the source queue and so can't be resent."""
    spec, counts = one_pass.spec, running.counts
    if spec.from_archive or spec.target is None or not counts.get("in_doubt") or "left" not in counts:
        return ""
    gone = counts["in_doubt"] - counts["left"] - one_pass.count_messages_archived_since_start()
    if gone <= 0:
        return ""
    running.save_progress(counts={"in_doubt_gone": gone})
    return (
        f" At least {gone:,} of the messages in doubt {'is' if gone == 1 else 'are'} no longer in the queue and can't "
        "be sent again. Check the target."
    )


def _sleep_interruptibly(running: RunningJob, seconds: float) -> None:
    end = clock.monotonic() + seconds
    while clock.monotonic() < end:
        running.raise_if_stop_requested()
        clock.sleep(0.1)


def _search_for_unconfirmed_messages(running: RunningJob, one_pass: ReplayAttempt) -> None:
    """Find out whether unconfirmed messages reached their target queues. This runs once after each interruption."""
    spec, job = one_pass.spec, running.job
    first = next(ledger.iter_logged_messages(job.pk, {MessageOutcome.DOUBT}), None)
    if first is None:
        return
    running.raise_if_stop_requested()
    doubt_log.record_broker_restart(running, fetch_last_restart_ms(one_pass.target))
    if spec.from_archive:
        return
    with edit_state(running, durable=True) as state:
        # Messages that are found will only be acknowledged now.
        state.first_unacked_batch = min(first.batch, state.first_unacked_batch or 0)
    doubt_log.record_search_results(running, search_target_queues(job.pk, one_pass.target, one_pass.target_vhost))


def _save_remaining_count(running: RunningJob, one_pass: ReplayAttempt) -> None:
    """Save how many messages a failed replay left in the source queue, unless the broker is unreachable."""
    spec = one_pass.spec
    if spec.from_archive:
        return
    try:
        name = f"Warren: replay {running.job.pk}, counting"
        with connect(get_amqp_address(one_pass.source, spec.vhost), name) as reading:
            running.save_progress(counts={"left": count_remaining_messages(reading, spec.queue.encode(), 0)})
    except BrokerError as error:
        logger.info("Job %s: could not count the remaining messages: %s", running.job.pk, error.detail)
