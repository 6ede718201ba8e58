"""Letters in doubt that are found at their target after a crash, so that nobody has to decide on them.

Only queues that can be read without harm are looked at: they have no consumer, and their messages can be returned as
often as one likes. What is not found there stays in doubt, since somebody may have taken it.
"""

from __future__ import annotations

import logging
from collections import defaultdict

from brokers.messages import look
from brokers.messages.look import FoundLetter, LookRefusedError
from brokers.messages.look_plan import Guard, Method, QueueFacts, WayToLook
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.replay import ledger
from brokers.messages.replay.dead_lettered_again import token_of
from brokers.messages.replay.ledger import LedgerLine, LetterOutcome
from brokers.messages.replay.outgoing import key_of
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.registry.models import Broker
from brokers.topology.reading import read_topology

logger = logging.getLogger(__name__)

# The letters stand at the end of their queue, so that all of it is read.
_READ_AT_MOST = 20_000


def recognise(job_id: int, token: str, target: Broker, vhost: str) -> int:
    """Note which of a replay's letters in doubt have arrived, and return how many. Raises UnreachableError.

    `token` is that of the replay: its letters bear it.
    """
    doubts = list(ledger.lines(job_id, {LetterOutcome.DOUBT}))
    arrived: dict[tuple[int, int], LetterOutcome] = {}
    try:
        for queue, lines in _by_queue(doubts, target, vhost).items():
            arrived |= dict.fromkeys(_found_in(queue, lines, token, target, vhost), LetterOutcome.FOUND)
    except UnreachableError:
        raise
    except (BrokerError, LookRefusedError, QueueBusyError) as error:
        logger.info("Messages of job %s remain in doubt: %s", job_id, error.sentence)
    ledger.mark(job_id, arrived)
    return len(arrived)


def _by_queue(doubts: list[LedgerLine], target: Broker, vhost: str) -> dict[str, list[LedgerLine]]:
    """Return letters by the queue that they went to; those that went to several are left out."""
    by_queue: defaultdict[str, list[LedgerLine]] = defaultdict(list)
    router = read_topology(target, vhost).router if any(line.entry.exchange for line in doubts) else None
    for line in doubts:
        exchange, key = line.entry.exchange.decode(errors="replace"), line.entry.routing_key.decode(errors="replace")
        queues = list(router.route(exchange, key)) if router and exchange in router else [key]
        if len(queues) == 1 and queues[0]:
            by_queue[queues[0]].append(line)
    return by_queue


def _found_in(queue: str, lines: list[LedgerLine], token: str, target: Broker, vhost: str) -> list[tuple[int, int]]:
    """Return the places in the ledger of the letters that are in a queue."""
    facts, plan = look.plan_look(target, vhost, queue, _READ_AT_MOST)
    if not _is_harmless(facts, plan):
        return []
    places: defaultdict[bytes, list[tuple[int, int]]] = defaultdict(list)
    for line in lines:
        places[line.entry.key].append((line.page, line.place))
    arrived: list[tuple[int, int]] = []

    def check(message: FoundLetter) -> None:
        properties = message.letter.properties
        if token_of(properties) == token and places.get(key_of(properties)):
            arrived.append(places[key_of(properties)].pop())

    look.look(target, vhost, queue, _READ_AT_MOST, each=check)
    return arrived


def _is_harmless(facts: QueueFacts, plan: WayToLook) -> bool:
    free = facts.delivery_limit is None or not plan.changes.delivery_count
    returned = plan.method is Method.RETURN and plan.guard is Guard.NONE and plan.changes.order
    return returned and free and not facts.consumers and (facts.ready or 0) < _READ_AT_MOST
