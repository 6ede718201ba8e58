"""The job that collects a broker's queues in turns, until none has received a message for a while."""

import logging
from contextlib import closing
from typing import Final

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import RunningJob
from brokers.messages.follow.collecting import COLLECT, other_readers, schedule
from brokers.messages.follow.collecting.session import Session
from brokers.messages.follow.collecting.turn import take_turn
from brokers.messages.followed.models import CollectedQueue
from brokers.rabbitmq.errors import BrokerError

logger = logging.getLogger(__name__)

# Metrics are seconds late, so the queues that last received messages are counted directly for this long.
LINGER_S = 60.0
_MAX_WATCHED: Final = 10
# The due queues share this time.
ROUND_S = 2.0
_MAX_SHARES: Final = 8
_SHORTEST_ROUND_S: Final = 1.0
# At most ten turns start per second.
_SHORTEST_TURN_S: Final = 0.1
# The next job picks up changes to the broker's settings.
_LONGEST_JOB_S: Final = 300.0
_SLOT_WAIT_MS: Final = 2_000


def run_collecting(running: RunningJob) -> None:
    broker = running.job.broker
    if broker is None:
        return
    end = clock.monotonic() + _LONGEST_JOB_S
    with closing(Session(broker)) as session:
        while _run_round(running, session):
            if clock.monotonic() > end or _is_another_broker_waiting():
                return


def _run_round(running: RunningJob, session: Session) -> bool:
    """Give each due queue one turn. Return whether the job should continue."""
    began = clock.monotonic()
    rows = schedule.list_available_queues(session.broker.pk)
    due = schedule.select_due_queues(session.broker.pk, rows)
    watched = _select_watched_queues(session, rows)
    watched += _select_quiet_queues(session, [row for row in rows if row not in watched])
    due += [row for row in watched if row not in due and _may_have_messages(session, row)]
    has_backlog = False
    for row in due:
        turn_began = clock.monotonic()
        result = take_turn(session, row, ROUND_S / min(len(due), _MAX_SHARES))
        other_readers.restore_reason(row)
        if result.is_unreachable:
            return False
        has_backlog |= result.has_backlog
        _rest_until(running, session, turn_began + _SHORTEST_TURN_S)
    if has_backlog:
        return True
    if not _select_watched_queues(session, rows):
        return False
    _rest_until(running, session, began + _SHORTEST_ROUND_S)
    return True


def _select_watched_queues(session: Session, rows: list[CollectedQueue]) -> list[CollectedQueue]:
    since = clock.monotonic() - LINGER_S
    recent = {pk: memo.collected_at for pk, memo in session.memos.items() if memo.collected_at > since}
    connected = [row for row in rows if row.pk in recent and row.vhost in session.connections]
    return sorted(connected, key=lambda row: -recent[row.pk])[:_MAX_WATCHED]


def _select_quiet_queues(session: Session, rows: list[CollectedQueue]) -> list[CollectedQueue]:
    """Return the next few other queues that an open connection can count."""
    connected = [row for row in rows if row.vhost in session.connections and not row.reason]
    if session.next_quiet_queue >= len(connected):
        session.next_quiet_queue = 0
    first = session.next_quiet_queue
    session.next_quiet_queue += _MAX_WATCHED
    return connected[first : session.next_quiet_queue]


def _may_have_messages(session: Session, row: CollectedQueue) -> bool:
    try:
        return session.fetch_counts(row.vhost, row.queue)[0] > 0
    except BrokerError as error:
        # The queue's turn reports the error if it persists.
        logger.info("Could not count the messages in %s: %s", row.queue, error.detail)
        return True


def _rest_until(running: RunningJob, session: Session, end: float) -> None:
    running.raise_if_stop_requested()
    clock.sleep(max(0, end - clock.monotonic()))
    session.send_heartbeats()


def _is_another_broker_waiting() -> bool:
    waiting = Job.objects.filter(kind=COLLECT, state=JobState.QUEUED)
    return waiting.filter(created_ms__lt=clock.now_ms() - _SLOT_WAIT_MS).exists()
