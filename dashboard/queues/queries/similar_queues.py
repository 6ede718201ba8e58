"""Suggests queues with similar names when a queue doesn't exist or is hidden from the user."""

import heapq
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache

from brokers.core.text.queue_links import build_queue_url
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import VisibleBrokerState

SHOWN = 5
# Names with a lower similarity than this are not suggested.
_LEAST = 0.3


@dataclass(frozen=True, slots=True)
class SimilarQueue:
    vhost: str
    name: str
    url: str


def suggest_similar_queues(
    rights: Rights, facts: VisibleBrokerState, vhost: str, name: str
) -> tuple[SimilarQueue, ...]:
    """Return the visible queues with the most similar names, preferring the same vhost."""
    if facts.snapshot is None:
        return ()
    sees = cache(rights.build_vhost_predicate_for_role(facts.id))
    objects = facts.snapshot.table(Kind.QUEUE).objects
    names = ((queue.vhost, queue.name) for queue in objects if sees(queue.vhost))
    return tuple(
        SimilarQueue(*place, build_queue_url(facts.id, *place)) for place in find_closest_names(names, vhost, name)
    )


def find_closest_names(names: Iterable[tuple[str, str]], vhost: str, name: str) -> list[tuple[str, str]]:
    """Return the (vhost, name) pairs whose names are most similar to `name`, best match first."""
    trigrams = _extract_trigrams(name)
    scored = (
        (_compute_similarity(trigrams, _extract_trigrams(place[1])) + (0.05 if place[0] == vhost else 0.0), place)
        for place in names
    )
    best = heapq.nsmallest(SHOWN, (pair for pair in scored if pair[0] >= _LEAST), key=lambda pair: (-pair[0], pair[1]))
    return [place for _, place in best]


def _extract_trigrams(name: str) -> frozenset[str]:
    marked = f"  {name.casefold()[:300]} "
    return frozenset(marked[start : start + 3] for start in range(len(marked) - 2))


def _compute_similarity(first: frozenset[str], other: frozenset[str]) -> float:
    """Return the Dice coefficient of two sets, from 0 (disjoint) to 1 (equal)."""
    return 2 * len(first & other) / (len(first) + len(other))
