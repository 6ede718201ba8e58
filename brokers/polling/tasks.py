"""Celery tasks for polling.

Celery beat runs the `dispatch` task, which queries the database for polls that are due.
"""

import logging

from celery import current_app

from brokers.core import clock
from brokers.metrics.series.signals import definitions_read
from brokers.polling import DEFINITIONS_TASK, POLL_TASK, disk
from brokers.polling.claims import (
    POLL_DEADLINE_S,
    Claim,
    PollType,
    claim_poll,
    count_refreshes_that_can_start,
    list_broker_ids_due_for_poll,
    release_claim,
)
from brokers.polling.definitions.refresh import refresh_definitions
from brokers.polling.due_check import is_anything_due
from brokers.polling.outcome import PollOutcome

logger = logging.getLogger(__name__)

_TASKS = {PollType.METRICS: POLL_TASK, PollType.DEFINITIONS: DEFINITIONS_TASK}


def dispatch() -> int:
    """Claim and enqueue every poll that is due, unless the disk is full. Return the number enqueued."""
    short = disk.get_disk_space().detail
    if short:
        logger.error("%s %s", short, disk.REMEDY)
        return 0
    moment = clock.now_ms()
    sent = 0
    for broker_id in list_broker_ids_due_for_poll(moment, PollType.METRICS):
        sent += _claim_and_enqueue_poll(broker_id, moment, PollType.METRICS)
    # Most calls are for a single poll, which is no longer due.
    if is_anything_due(moment) and (readings := count_refreshes_that_can_start(moment)):
        for broker_id in list_broker_ids_due_for_poll(moment, PollType.DEFINITIONS)[:readings]:
            sent += _claim_and_enqueue_poll(broker_id, moment, PollType.DEFINITIONS)
    return sent


def definitions(broker_id: int, token: str) -> str:
    """Refresh a claimed broker's definitions, and send the `definitions_read` signal on success."""
    outcome = refresh_definitions(broker_id, token)
    if outcome is PollOutcome.STORED:
        definitions_read.send_robust(None, broker_id=broker_id)
    return outcome


def _claim_and_enqueue_poll(broker_id: int, moment: int, poll_type: PollType) -> bool:
    claimed = claim_poll(broker_id, moment, poll_type)
    if claimed is None:
        return False
    _enqueue_task(claimed)
    return True


def _enqueue_task(claimed: Claim) -> None:
    # Discard a task that doesn't start in time, because its claim is about to expire.
    expires = POLL_DEADLINE_S if claimed.poll_type is PollType.METRICS else 15.0
    try:
        current_app.send_task(
            _TASKS[claimed.poll_type], (claimed.broker_id, claimed.token), expires=expires, ignore_result=True
        )
    except Exception:
        release_claim(claimed.broker_id, claimed.token, claimed.poll_type)
        raise
