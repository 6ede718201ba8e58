"""One poll of one broker."""

from __future__ import annotations

import logging
import time

from django.db import DatabaseError

from brokers import by_broker
from brokers.collect import clock, previous_snapshots
from brokers.collect.claims import TICK_SPAN_MS, extend, release_unstored
from brokers.collect.disk import unstored
from brokers.collect.outcome import Failure, PollOutcome, store_failure, store_snapshot
from brokers.collect.poll_context import LostError, PollContext
from brokers.collect.steps.ask import ask
from brokers.collect.steps.learn import learn
from brokers.collect.steps.snapshot import snapshot
from brokers.leases import now_ms
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.listener_detection import wrong_listener_error
from brokers.registry.connections import http_clients as clients_of
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)
# Seconds for each try to find out what listens at an address that never answered as it should.
_PROBE_S = 0.5


def poll(broker_id: int, token: str) -> PollOutcome:
    """Poll one broker under a claim and store what came of it.

    Errors of the broker end in its PollState. Errors of our own database are raised.
    """
    began_ms = now_ms()
    broker = Broker.objects.select_related("poll_state").filter(id=broker_id).first()
    if broker is None:
        by_broker.forget(broker_id)
        return PollOutcome.LOST
    # It may have waited for a free worker for most of its time.
    if not extend(broker_id, token, began_ms, TICK_SPAN_MS):
        return PollOutcome.LOST
    tick = PollContext(broker, token, began_ms, time.thread_time(), began_ms)
    try:
        responses = ask(tick)
        if reason := clock.reason_to_wait(broker.poll_state, responses.answers.at_ms, tick.depth_every_ms):
            release_unstored(broker_id, token, now_ms(), clock.ERROR_KIND, reason, clock.REMEDY)
            return PollOutcome.FAILED
        learn(tick, responses)
        tick.go_on()
        built = snapshot(tick, responses)
        tick.go_on()
    except LostError:
        return PollOutcome.LOST
    except BrokerError as error:
        return store_failure(tick, _failure(tick, error))
    except SealedError as error:
        return store_failure(tick, Failure("sealed", str(error)))
    row_id = store_snapshot(tick, built)
    if row_id is None:
        return PollOutcome.LOST
    previous_snapshots.hold(broker_id, row_id, built.frame, tick.tallies)
    return PollOutcome.STORED


def _failure(tick: PollContext, error: BrokerError) -> Failure:
    tick.calls += getattr(error, "measures", ())
    if tick.broker.poll_state.last_ok_ms is None:
        # What was entered may be another port of the broker's.
        error = wrong_listener_error(error, clients_of(tick.broker).entered, _PROBE_S)
    return Failure(str(error.kind), error.sentence, error.remedy)


def guarded(broker_id: int, token: str) -> PollOutcome:
    """Poll as `poll` does, and turn a fault of our own into the broker's state instead of raising it."""
    try:
        return poll(broker_id, token)
    except DatabaseError as error:
        # No row can be written now: the claim ends by itself, and the next tick tries again.
        logger.error("Broker %s: the poll could not be stored: %s", broker_id, error)
        unstored(broker_id, token, error, now_ms())
        return PollOutcome.LOST
    except Exception as error:
        logger.exception("Broker %s: the poll failed with an internal error", broker_id)
        broker = Broker.objects.select_related("poll_state").filter(id=broker_id).first()
        if broker is None:
            return PollOutcome.LOST
        tick = PollContext(broker, token, now_ms(), time.thread_time())
        sentence = f"Polling {broker.name} failed with an internal error ({type(error).__name__})."
        return store_failure(tick, Failure("fault", sentence, "Check the worker's log for details."))
