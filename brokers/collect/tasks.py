"""Celery's side of collecting: beat says that a moment has come, the tables say what is due."""

from __future__ import annotations

import logging

from celery import shared_task
from django.db import OperationalError

from brokers.collect import disk
from brokers.collect.claims import TICK_DEADLINE_S, Claim, PollType, claim, due, free_readings, release
from brokers.collect.definitions.reading import read_definitions
from brokers.collect.due_check import anything_due
from brokers.collect.frame.labels import cache_of
from brokers.collect.outcome import PollOutcome
from brokers.collect.poll import guarded
from brokers.leases import now_ms
from brokers.series.signals import definitions_read, snapshot_stored

logger = logging.getLogger(__name__)


@shared_task(name="brokers.collect.tasks.dispatch", ignore_result=True)
def dispatch() -> int:
    """Claim the brokers that are due and send a poll for each; return how many. None while the disk is full."""
    short = disk.room().sentence
    if short:
        logger.error("%s %s", short, disk.REMEDY)
        return 0
    try:
        return _send_due(now_ms())
    except OperationalError as error:
        # A connection was cut, or the database is away. Half a second later it is asked again.
        logger.warning("Skipped polling because of a database error: %s", error)
        return 0


def _send_due(moment: int) -> int:
    if not anything_due(moment):
        return 0
    sent = 0
    for broker_id in due(moment, PollType.TICK):
        sent += _claim_and_send(poll, broker_id, moment, PollType.TICK)
    readings = free_readings(moment)
    if readings:
        for broker_id in due(moment, PollType.DEFINITIONS)[:readings]:
            sent += _claim_and_send(definitions, broker_id, moment, PollType.DEFINITIONS)
    return sent


@shared_task(name="brokers.collect.tasks.poll", ignore_result=True)
def poll(broker_id: int, token: str) -> str:
    """Poll one broker under its claim, and tell whoever waits for its snapshots."""
    outcome = guarded(broker_id, token)
    if outcome is PollOutcome.STORED:
        # A listener that fails is logged; the poll stands.
        snapshot_stored.send_robust(None, broker_id=broker_id, directory=cache_of(broker_id).directory)
    return outcome


@shared_task(name="brokers.collect.tasks.definitions", ignore_result=True)
def definitions(broker_id: int, token: str) -> str:
    """Read one broker's definitions under its claim, and tell whoever follows them."""
    outcome = read_definitions(broker_id, token)
    if outcome is PollOutcome.STORED:
        definitions_read.send_robust(None, broker_id=broker_id)
    return outcome


def _claim_and_send(task: object, broker_id: int, moment: int, poll_type: PollType) -> bool:
    claimed = claim(broker_id, moment, poll_type)
    if claimed is None:
        return False
    _send(task, claimed)
    return True


def _send(task: object, claimed: Claim) -> None:
    # A poll that nobody began in time is not worth beginning: its claim is about to end.
    expires = TICK_DEADLINE_S if claimed.poll_type is PollType.TICK else 15.0
    try:
        task.apply_async(args=(claimed.broker_id, claimed.token), expires=expires, ignore_result=True)  # type: ignore[attr-defined]
    except Exception:
        release(claimed.broker_id, claimed.token, claimed.poll_type)
        raise
