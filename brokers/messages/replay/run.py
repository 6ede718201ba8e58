"""Running a replay as a job: pass after pass until all that was to go has gone, through lost connections."""

from __future__ import annotations

import logging
import time

from brokers.jobs.running_job import RunningJob
from brokers.messages.durable_commits import durable
from brokers.messages.errors import ReplayError
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.replay import ledger
from brokers.messages.replay.arrivals import recognise
from brokers.messages.replay.dead_lettered_again import result
from brokers.messages.replay.inbox_pass import InboxPass
from brokers.messages.replay.inbox_source import return_what_was_not_confirmed
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.pace import Pace
from brokers.messages.replay.queue_pass import QueuePass, left_in
from brokers.messages.replay.replay_pass import BROKER_REMOVED
from brokers.messages.replay.spec import spec_of
from brokers.messages.unacked import describe_held
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnreachableError
from brokers.registry.connections import amqp_address
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# So long a broker may be away before the replay gives up; what it had not sent stays in its queue.
GIVE_UP_AFTER_S = 600.0
_STARTING_S = 75.0
_LONGEST_REST_S = 15.0


def run(running: RunningJob) -> None:
    """Run a replay, or go on with it. Raises Stop, ReplayError and BrokerError."""
    spec = spec_of(running.params)
    source = running.job.broker
    target = source if spec.target.broker_id is None else Broker.objects.filter(pk=spec.target.broker_id).first()
    if source is None or target is None:
        raise ReplayError(BROKER_REMOVED)
    with durable():
        kind = InboxPass if spec.inbox else QueuePass
        _run(running, kind(running, spec, source, target, Pace(running.job.pk, spec.rate)))


def _run(running: RunningJob, one_pass: InboxPass | QueuePass) -> None:
    # Somebody started the replay or let it go on: letters may have been sent whose confirms nobody heard.
    broke_off, rest_s, away_at = True, 0.5, one_pass.moved_at
    while True:
        ledger.doubt_what_was_not_confirmed(running.job.pk)
        # Before anybody can end the job: later replays hold these letters back only where it counts some.
        running.save(counts={"in_doubt": ledger.counts(running.job.pk)[LetterOutcome.DOUBT]})
        return_what_was_not_confirmed(running.job.pk)
        try:
            while not one_pass.pace.allowed():
                _rest(running, 0.1)
            one_pass.reload_brokers()
            if broke_off:
                _recognise(running, one_pass)
                broke_off = False
            if one_pass.run():
                sentence = result(running.counts) + one_pass.why_missing() + _doubts_gone(running, one_pass)
                running.sentence = " ".join([sentence, *_notes(running)])
                return
            rest_s = 0.5
        except ForbiddenError:
            # The next try would be refused as well.
            _tell_left(running, one_pass)
            raise
        except (BrokerError, QueueBusyError) as error:
            broke_off = True
            # A broker that starts has no vhost or listener at first, and a look at the queue ends within a minute.
            if isinstance(error, UnreachableError):
                away_at, gives_up_at = time.monotonic(), one_pass.moved_at + GIVE_UP_AFTER_S
            else:
                gives_up_at = max(one_pass.moved_at, away_at) + _STARTING_S
            if time.monotonic() > gives_up_at:
                _tell_left(running, one_pass)
                raise
            running.save(progress={"waits_for": error.sentence})
            logger.info("Job %s waits %.1f s: %s", running.job.pk, rest_s, error.sentence)
            _rest(running, rest_s)
            rest_s = min(rest_s * 2, _LONGEST_REST_S)


def _notes(running: RunningJob) -> list[str]:
    """Explain what the counts don't. No target is named: not every user who sees the replay may see its target."""
    notes = [describe_held(running.counts.get("held_by_consumers", 0))]
    if running.progress.get("nacked"):
        notes.append("RabbitMQ rejected messages that may still have reached a queue.")
    elif running.progress.get("target_unavailable"):
        notes.append("A target queue was full or down.")
    return [note for note in notes if note]


def _doubts_gone(running: RunningJob, one_pass: InboxPass | QueuePass) -> str:
    """Count and name the letters in doubt that the queue can't have any more: people rely on finding them there."""
    spec, counts = one_pass.spec, running.counts
    if spec.inbox or not spec.target.publishes or not counts.get("in_doubt") or "left" not in counts:
        return ""
    gone = counts["in_doubt"] - counts["left"] - one_pass.taken_to_inbox()
    if gone <= 0:
        return ""
    running.save(counts={"in_doubt_gone": gone})
    return (
        f" At least {gone:,} of the messages in doubt {'is' if gone == 1 else 'are'} no longer in the queue and can't "
        "be sent again. Check the target."
    )


def _rest(running: RunningJob, seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        running.check()
        time.sleep(0.1)


def _recognise(running: RunningJob, one_pass: InboxPass | QueuePass) -> None:
    """Look for letters in doubt at their target, once after each time that a pass broke off."""
    spec, job = one_pass.spec, running.job
    first = next(ledger.lines(job.pk, {LetterOutcome.DOUBT}), None)
    if spec.inbox or first is None:
        return
    running.check()
    if first.page < running.progress.get("heard", 0):
        # The queue hears only now of those that are found.
        one_pass.note({"heard": first.page})
    recognise(job.pk, spec.token, one_pass.target, one_pass.target_vhost)


def _tell_left(running: RunningJob, one_pass: InboxPass | QueuePass) -> None:
    """Count what a replay that gives up leaves in its queue, if the broker still tells."""
    spec = one_pass.spec
    if spec.inbox:
        return
    try:
        name = f"Warren: replay {running.job.pk}, counting"
        with connect(amqp_address(one_pass.source, spec.vhost), name) as reading:
            running.save(counts={"left": left_in(reading, spec.queue.encode(), 0)})
    except BrokerError as error:
        logger.info("Job %s: could not count the remaining messages: %s", running.job.pk, error.sentence)
