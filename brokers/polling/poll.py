"""Fetches and stores the metrics of one broker, for `brokers.tasks.poll`."""

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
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
from brokers.polling.steps.fetch import PollResponses, fetch_metrics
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


class Poll:
    """One poll of a broker that this worker has claimed. Call `fetch` and `store` within `record_errors`."""

    _context: PollContext

    def __init__(self, broker_id: int, token: str) -> None:
        self._broker_id = broker_id
        self._token = token
        self.outcome = PollOutcome.LOST

    def fetch(self) -> PollResponses:
        self._context = self._renew_claim()
        return fetch_metrics(self._context)

    def store(self, responses: PollResponses) -> None:
        context = self._context
        if reason := clock_reset.explain_polling_pause_after_clock_reset(
            context.broker.poll_state, responses.answers.at_ms, context.effective_interval_ms
        ):
            self._give_up(clock_reset.ERROR_KIND, reason, clock_reset.REMEDY)
            return
        record_capabilities(context, responses)
        context.renew_claim_if_needed()
        built = build_poll_snapshot(context, responses)
        context.renew_claim_if_needed()
        row_id = store_snapshot(context, built)
        if row_id is not None:
            previous_snapshots.cache_snapshot_for_next_poll(self._broker_id, row_id, built.frame, context.tallies)
            self.outcome = PollOutcome.STORED

    @contextmanager
    def record_errors(self) -> Iterator[None]:
        """Record a broker's error in its `PollState`, and Warren's own error as a failure of the task too."""
        try:
            try:
                yield
            except BrokerError as error:
                self.outcome = store_failure(self._context, _build_poll_failure(self._context, error))
            except DecryptionError as error:
                self.outcome = store_failure(self._context, PollFailure("sealed", str(error)))
        except ClaimLostError:
            self.outcome = PollOutcome.LOST
        except DatabaseError as error:
            # Nothing can be written now. The claim will expire, and the next poll will retry.
            logger.error("Broker %s: the poll could not be stored: %s", self._broker_id, error)
            record_failure(error)
            record_disk_full_error(self._broker_id, self._token, error, clock.now_ms())
        except Exception as error:
            logger.exception("Broker %s: the poll failed with an internal error", self._broker_id)
            record_failure(error)
            detail = f"Polling failed with an internal error ({type(error).__name__})."
            self._give_up(INTERNAL_ERROR, detail, "Check the worker's log for details.")

    def _renew_claim(self) -> PollContext:
        began_ms = clock.now_ms()
        broker = _build_broker_query().filter(id=self._broker_id).first()
        if broker is None or not hasattr(broker, "poll_state"):
            by_broker.clear_broker_caches(self._broker_id)
            raise ClaimLostError
        held_ms = broker.poll_state.claimed_until_ms - POLL_SPAN_MS
        if broker.paused or broker.poll_state.claim != self._token or not 0 <= began_ms - held_ms <= _FRESH_CLAIM_MS:
            # Most of the claim may have elapsed while the task waited for a worker.
            if not extend_claim(self._broker_id, self._token, began_ms, POLL_SPAN_MS):
                raise ClaimLostError
            held_ms = began_ms
        return PollContext(broker, self._token, began_ms, time.thread_time(), held_ms)

    def _give_up(self, kind: str, detail: str, remedy: str) -> None:
        release_claim_after_own_error(self._broker_id, self._token, clock.now_ms(), kind, detail, remedy)
        self.outcome = PollOutcome.FAILED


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
