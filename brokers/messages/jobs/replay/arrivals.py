"""Checks whether messages that were unconfirmed when a replay crashed reached their target queue.

A queue is searched only if it has no consumers and its messages can be requeued safely. A message that is not found may
have arrived and been consumed, so its outcome stays unknown.
"""

import logging
from collections import defaultdict

from brokers.messages.content.replay_headers import read_publish_id
from brokers.messages.ledger import ledger
from brokers.messages.ledger.doubt_log import TargetSearchResult
from brokers.messages.ledger.ledger import LoggedMessage, MessageOutcome, Repeat
from brokers.messages.reading.consuming.memory_budget import count_messages_that_fit
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.reading.queue_lock import QueueBusyError
from brokers.messages.reading.queues.counts import fetch_live_counts
from brokers.messages.reading.read_decision import PeekRefusedError, decide_read
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology

logger = logging.getLogger(__name__)

# The messages are at the tail of the queue, so the whole queue must be read.
_READ_AT_MOST = 20_000


def search_target_queues(job_id: int, target: Broker, vhost: str) -> dict[tuple[int, int], TargetSearchResult]:
    """Search the target queues for a replay's unconfirmed messages, and mark those found as arrived.

    The returned dict explains why each remaining message was not found, and is keyed by (batch number, index in
    batch). Raises UnreachableError.
    """
    logged = ledger.iter_logged_messages(job_id, {MessageOutcome.DOUBT})
    doubts = [line for line in logged if line.entry.publish_id and line.entry.repeat is Repeat.NO]
    results = {line.position: TargetSearchResult.FAILED for line in doubts}
    arrived: set[tuple[int, int]] = set()
    try:
        for queues, lines in _group_by_target_queues(doubts, target, vhost).items():
            result = _find_reason_to_skip_search(target, vhost, queues)
            if result is None:
                found, result = _search_queue(queues[0], lines, target, vhost)
                arrived.update(found)
            results |= {line.position: result for line in lines}
    except UnreachableError:
        raise
    except (BrokerError, PeekRefusedError, QueueBusyError) as error:
        logger.info("Messages of job %s remain in doubt: %s", job_id, error.detail)
    ledger.update_message_outcomes(job_id, dict.fromkeys(arrived, MessageOutcome.FOUND))
    return {place: result for place, result in results.items() if place not in arrived}


def _group_by_target_queues(
    doubts: list[LoggedMessage], target: Broker, vhost: str
) -> dict[tuple[str, ...], list[LoggedMessage]]:
    by_queues: defaultdict[tuple[str, ...], list[LoggedMessage]] = defaultdict(list)
    router = fetch_topology(target, vhost).router if any(line.entry.exchange for line in doubts) else None
    for line in doubts:
        exchange, key = line.entry.exchange.decode(errors="replace"), line.entry.routing_key.decode(errors="replace")
        if exchange:
            queues = tuple(router.find_destination_queues(exchange, key)) if router and exchange in router else ()
        else:
            queues = (key,) if key else ()
        by_queues[queues].append(line)
    return by_queues


def _search_queue(
    queue: str, lines: list[LoggedMessage], target: Broker, vhost: str
) -> tuple[list[tuple[int, int]], TargetSearchResult]:
    """Return (batch number, index in batch) for each replayed message in a queue, and the result for the others."""
    places = {line.entry.publish_id: line.position for line in lines}
    arrived: list[tuple[int, int]] = []

    def record_message_if_expected(message: PeekedMessage) -> None:
        if place := places.pop(read_publish_id(message.raw.properties), None):
            arrived.append(place)

    report = peeking.peek_queue(target, vhost, queue, _READ_AT_MOST, each=record_message_if_expected)
    return arrived, TargetSearchResult.TOO_LONG if report.fewer else TargetSearchResult.NOT_FOUND


def _find_reason_to_skip_search(target: Broker, vhost: str, queues: tuple[str, ...]) -> TargetSearchResult | None:
    if len(queues) != 1:
        return TargetSearchResult.SEVERAL_QUEUES if queues else TargetSearchResult.NO_QUEUE
    [queue] = queues
    decision = decide_read(target, vhost, queue, _READ_AT_MOST)
    info = decision.info
    # The management API reports a consumer seconds late, and "not found" only counts if there is none.
    facts = fetch_live_counts(target, vhost, queue, info).facts
    if facts.consumers:
        return TargetSearchResult.HAS_CONSUMERS
    if not decision.is_free:
        return TargetSearchResult.UNSAFE
    ready = facts.ready or 0
    fits = ready < _READ_AT_MOST and count_messages_that_fit(target, info, ready) == ready
    return None if fits else TargetSearchResult.TOO_LONG
