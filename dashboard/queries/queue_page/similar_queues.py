"""What a page says of a queue that is not there, or that the person may not see: the names that are nearest to it."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache

from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.addresses import queue_url

SHOWN = 5
# Names that have less in common than this share are not offered.
_LEAST = 0.3


@dataclass(frozen=True, slots=True)
class SimilarQueue:
    """A queue that the person may have meant."""

    vhost: str
    name: str
    url: str


def nearest(rights: Rights, facts: BrokerFacts, vhost: str, name: str) -> tuple[SimilarQueue, ...]:
    """Return the queues with the nearest names, of those that the person sees; the same vhost first where alike."""
    if facts.snapshot is None:
        return ()
    sees = cache(rights.vhost_test(facts.id))
    objects = facts.snapshot.table(Kind.QUEUE).objects
    names = ((queue.vhost, queue.name) for queue in objects if sees(queue.vhost))
    return tuple(SimilarQueue(*place, queue_url(facts.id, *place)) for place in closest(names, vhost, name))


def closest(names: Iterable[tuple[str, str]], vhost: str, name: str) -> list[tuple[str, str]]:
    """Return the (vhost, name) pairs whose names have most in common with a name, the nearest first. Pure."""
    trigrams = _trigrams(name)
    scored = ((_alike(trigrams, _trigrams(place[1])) + (0.05 if place[0] == vhost else 0.0), place) for place in names)
    best = heapq.nsmallest(SHOWN, (pair for pair in scored if pair[0] >= _LEAST), key=lambda pair: (-pair[0], pair[1]))
    return [place for _, place in best]


def _trigrams(name: str) -> frozenset[str]:
    """Return the runs of three characters in a name, its ends marked, without case."""
    marked = f"  {name.casefold()[:300]} "
    return frozenset(marked[start : start + 3] for start in range(len(marked) - 2))


def _alike(first: frozenset[str], other: frozenset[str]) -> float:
    """Return how much two sets have in common: 0 nothing, 1 everything."""
    return 2 * len(first & other) / (len(first) + len(other))
