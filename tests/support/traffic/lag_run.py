"""Polls brokers in the test's own process, as a worker would."""

import threading
import time
from collections.abc import Callable, Sequence

from django.db import connection

from brokers.core.clock import now_ms
from brokers.polling import claims, poll
from brokers.polling.definitions import refresh as definitions
from brokers.polling.models import PollState
from tests.support.traffic.lag_judge import POLL_S
from tests.support.warren.polls import fetch_and_store


def run_poll_now(broker_id: int) -> poll.PollOutcome:
    """Poll a broker once, even if no poll is due."""
    PollState.objects.filter(broker_id=broker_id).update(next_due_ms=0)
    claimed = claims.claim_poll(broker_id, now_ms())
    return poll.PollOutcome.LOST if claimed is None else fetch_and_store(broker_id, claimed.token)


def read_definitions(broker_id: int) -> None:
    """Read a broker's definitions now."""
    PollState.objects.filter(broker_id=broker_id).update(definitions_due_ms=0)
    claimed = claims.claim_poll(broker_id, now_ms(), claims.PollType.DEFINITIONS)
    if claimed is not None:
        definitions.refresh_definitions(broker_id, claimed.token)


def poll_for(broker_ids: Sequence[int], seconds: float, also: Callable[[], None] = lambda: None) -> None:
    """Poll each broker every five seconds in its own thread, for `seconds`."""
    end = time.monotonic() + seconds

    def poll_until_deadline(broker_id: int) -> None:
        due = time.monotonic()
        while due < end:
            time.sleep(max(0.0, due - time.monotonic()))
            run_poll_now(broker_id)
            due += POLL_S
        connection.close()

    threads = [threading.Thread(target=poll_until_deadline, args=(broker_id,)) for broker_id in broker_ids]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    also()
