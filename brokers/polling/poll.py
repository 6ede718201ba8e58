"""Runs one poll of one broker."""

import logging
import time
from functools import cache

from django.db import DatabaseError
from django.db.models import QuerySet

from brokers.core import by_broker, clock
from brokers.jobs.periodic.parts import record_failure
from brokers.polling import clock_reset, previous_snapshots
from brokers.polling.claims import POLL_SPAN_MS, extend_claim, release_claim_after_own_error
from brokers.polling.disk import record_disk_full_error
from brokers.polling.extra_metrics import build_source_annotations
from brokers.polling.outcome import PollFailure, PollOutcome, store_failure, store_snapshot
from brokers.polling.poll_context import ClaimLostError, PollContext
from brokers.polling.state import INTERNAL_ERROR
from brokers.polling.steps.fetch import fetch_metrics
from brokers.polling.steps.snapshot import build_poll_snapshot
from brokers.polling.steps.update_capabilities import record_capabilities
from brokers.rabbitmq.connect.listener_detection import diagnose_wrong_port_or_scheme
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.connections import get_http_clients as clients_of
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)
# The timeout in seconds for each attempt to identify the service at a URL that has never worked.
_PROBE_S = 0.5
# A claim this new needs no renewal before the poll.
_FRESH_CLAIM_MS = 250


def poll_broker(broker_id: int, token: str) -> PollOutcome:
    """Poll a broker that this worker has claimed, and store the result.

    Broker errors are recorded in the PollState. Database errors are raised.
    """
    began_ms = clock.now_ms()
    broker = _build_broker_query().filter(id=broker_id).first()
    if broker is None or not hasattr(broker, "poll_state"):
        by_broker.clear_broker_caches(broker_id)
        return PollOutcome.LOST
    held_ms = broker.poll_state.claimed_until_ms - POLL_SPAN_MS
    if broker.paused or broker.poll_state.claim != token or not 0 <= began_ms - held_ms <= _FRESH_CLAIM_MS:
        # Most of the claim may have elapsed while the task waited for a worker.
        if not extend_claim(broker_id, token, began_ms, POLL_SPAN_MS):
            return PollOutcome.LOST
        held_ms = began_ms
    poll = PollContext(broker, token, began_ms, time.thread_time(), held_ms)
    try:
        responses = fetch_metrics(poll)
        if reason := clock_reset.explain_polling_pause_after_clock_reset(
            broker.poll_state, responses.answers.at_ms, poll.effective_interval_ms
        ):
            release_claim_after_own_error(
                broker_id, token, clock.now_ms(), clock_reset.ERROR_KIND, reason, clock_reset.REMEDY
            )
            return PollOutcome.FAILED
        record_capabilities(poll, responses)
        poll.renew_claim_if_needed()
        built = build_poll_snapshot(poll, responses)
        poll.renew_claim_if_needed()
    except ClaimLostError:
        return PollOutcome.LOST
    except BrokerError as error:
        return store_failure(poll, _build_poll_failure(poll, error))
    except DecryptionError as error:
        return store_failure(poll, PollFailure("sealed", str(error)))
    row_id = store_snapshot(poll, built)
    if row_id is None:
        return PollOutcome.LOST
    previous_snapshots.cache_snapshot_for_next_poll(broker_id, row_id, built.frame, poll.tallies)
    return PollOutcome.STORED


@cache
def _build_broker_query() -> QuerySet[Broker]:
    """Building the subqueries costs more than running them."""
    brokers: QuerySet[Broker] = Broker.objects.select_related("poll_state").annotate(**build_source_annotations())
    return brokers


def _build_poll_failure(poll: PollContext, error: BrokerError) -> PollFailure:
    poll.calls += getattr(error, "measures", ())
    if poll.broker.poll_state.last_ok_ms is None:
        # The configured URL may point to one of the broker's other ports.
        error = diagnose_wrong_port_or_scheme(error, clients_of(poll.broker).entered, _PROBE_S)
    return PollFailure(str(error.kind), error.detail, error.remedy)


def poll_broker_and_log_errors(broker_id: int, token: str) -> PollOutcome:
    """Call `poll_broker`, logging and recording internal errors instead of raising them."""
    try:
        return poll_broker(broker_id, token)
    except DatabaseError as error:
        # Nothing can be written now. The claim will expire, and the next poll will retry.
        logger.error("Broker %s: the poll could not be stored: %s", broker_id, error)
        record_failure(error)
        record_disk_full_error(broker_id, token, error, clock.now_ms())
        return PollOutcome.LOST
    except Exception as error:
        logger.exception("Broker %s: the poll failed with an internal error", broker_id)
        record_failure(error)
        detail = f"Polling failed with an internal error ({type(error).__name__})."
        remedy = "Check the worker's log for details."
        release_claim_after_own_error(broker_id, token, clock.now_ms(), INTERNAL_ERROR, detail, remedy)
        return PollOutcome.FAILED
