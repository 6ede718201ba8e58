"""Finds the dead-letter queues that have no scan, or more messages than their scan."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from brokers import clock
from brokers.messages.models import Scan
from brokers.messages.scans.index import get_mask_of_remaining_messages
from dashboard.accounts.rights import Power, Rights
from dashboard.lists.dead_letters.listing import DEAD_LETTERS, LettersQuery
from dashboard.queries.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.queries.queues.urls import build_dead_letters_url


@dataclass(frozen=True, slots=True)
class UnscannedQueue:
    """A queue with its depth at the last poll. `scanned` counts the messages in its scan, if it has one."""

    broker: VisibleBrokerState
    vhost: str
    name: str
    messages: float
    scanned: int | None

    @property
    def url(self) -> str:
        return build_dead_letters_url(self.broker.id, self.vhost, self.name)


def list_unscanned_queues(
    rights: Rights, broker_id: int | None, vhost: str, scans: Iterable[Scan]
) -> list[UnscannedQueue]:
    """Return the dead-letter queues with unscanned messages that the user is allowed to scan, largest first."""
    brokers = {
        facts.id: facts
        for facts in list_broker_states(rights, clock.now_ms(), None if broker_id is None else [broker_id])
    }
    scanned = {
        (scan.broker_id, scan.vhost, scan.queue): int(get_mask_of_remaining_messages(scan).sum()) for scan in scans
    }
    rows = DEAD_LETTERS.load_rows(rights, list(brokers.values()))
    ordered = DEAD_LETTERS.filter_and_sort_rows(rows, LettersQuery(vhost=vhost)).ordered
    queues = []
    for line in DEAD_LETTERS.get_row_data(rows, ordered):
        queue, depth = line.queue, line.get_metric("total")
        count = scanned.get((line.broker_id, queue.vhost, queue.name))
        if (count is None or depth > count) and rights.has_permission(Power.LOOK, line.broker_id, queue.vhost):
            queues.append(UnscannedQueue(brokers[line.broker_id], queue.vhost, queue.name, depth, count))
    return queues
