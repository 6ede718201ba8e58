"""Finding brokers, vhosts, queues, exchanges and nodes by name, in what a person sees. From memory; bounded."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from heapq import nsmallest
from typing import NamedTuple
from urllib.parse import urlencode

from django.urls import reverse

from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.formats import visible
from dashboard.queries.connections.addresses import client_url
from dashboard.queries.connections.reading import CONNECTED
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.find.name_match import LONGEST, Nearness, answers
from dashboard.queries.queues.addresses import exchange_url, queue_url, queues_url

# Hits shown of a kind; of the rest the number is told.
SHOWN = 10
# Hits that are suggested while somebody types.
SUGGESTED = 8


class Match(NamedTuple):
    """A name that answers, before it is known whether it is shown. `where` is what tells it from others of its name."""

    nearness: Nearness
    name: str
    where: tuple[str, ...]
    broker_id: int

    @property
    def order(self) -> tuple[bool, int, int, str, tuple[str, ...]]:
        """What matches are ordered by; exchanges that every vhost has (`amq.…`) stand last."""
        return (self.name.startswith("amq."), self.nearness, len(self.name), self.name.casefold(), self.where)


@dataclass(frozen=True, slots=True)
class Hit:
    """One thing found, as a page shows it."""

    name: str
    url: str
    where: tuple[str, ...]
    nearness: Nearness

    @property
    def word(self) -> str:
        """Its name as a link's text."""
        return visible(self.name)


@dataclass(frozen=True, slots=True)
class HitGroup:
    """The hits of one kind, best first; `total` is how many there are, `more_url` a page that shows all, or empty."""

    title: str
    icon: str
    hits: tuple[Hit, ...]
    total: int
    more_url: str = ""

    @property
    def more(self) -> int:
        """Hits that are not shown."""
        return self.total - len(self.hits)

    @property
    def number(self) -> str:
        """How many there are, as a page shows it."""
        return formats.count(self.total)


@dataclass(frozen=True, slots=True)
class SearchResults:
    """The groups in which something was found, and the one queue that is exactly meant, where nothing else is."""

    search: str
    groups: tuple[HitGroup, ...]
    meant_url: str = ""

    @property
    def total(self) -> int:
        """All hits."""
        return sum(group.total for group in self.groups)

    @property
    def best(self) -> list[tuple[HitGroup, Hit]]:
        """The few that are suggested while somebody types, with their groups."""
        hits = [(group, hit) for group in self.groups for hit in group.hits]
        return sorted(hits, key=lambda pair: pair[1].nearness)[:SUGGESTED]


def find(rights: Rights, search: str, now_ms: int) -> SearchResults:
    """Return what answers a question among what the person sees: two queries, and one a broker."""
    search = search[:LONGEST].encode("utf-8", "replace").decode().strip()
    if not search:
        return SearchResults("", ())
    all_facts = facts_of(rights, now_ms)
    only_broker = all_facts[0].id if len(all_facts) == 1 else None
    # The list of queues looks for the text as a whole, and in names alone.
    more = "" if len(search.split()) > 1 else queues_url(only_broker, name=search)
    brokers = [(facts.name, (), facts.id) for facts in all_facts]
    vhosts = [(vhost.name, (facts.name,), facts.id) for facts in all_facts for vhost in facts.vhosts]
    # The facts of people who are limited to vhosts have no nodes.
    nodes = [(node.name, (facts.name,), facts.id) for facts in all_facts for node in facts.nodes]
    groups = [
        _group("Queues", "queue", _in_vhosts(rights, all_facts, Kind.QUEUE), search, _queue, more),
        _group("Brokers", "broker", brokers, search, _broker),
        _group("Vhosts", "fleet", vhosts, search, _vhost),
        _group("Exchanges", "exchange", _in_vhosts(rights, all_facts, Kind.EXCHANGE), search, _exchange),
        _group("Clients", "conn", _clients(rights, all_facts), search, _client),
        _group("Nodes", "pulse", nodes, search, _node),
    ]
    exact = [hit for group in groups for hit in group.hits if hit.nearness is Nearness.EXACT]
    meant = exact[0].url if len(exact) == 1 and exact[0] in groups[0].hits else ""
    with_hits = [group for group in groups if group.total]
    # The kind with the best hit stands first.
    with_hits.sort(key=lambda group: group.hits[0].nearness)
    return SearchResults(search, tuple(with_hits), meant)


# A name, where it is, and the id of its broker.
_Candidate = tuple[str, tuple[str, ...], int]


def _group(
    title: str, icon: str, among: Iterable[_Candidate], search: str, url: Callable[[Match], str], more_url: str = ""
) -> HitGroup:
    matches = [
        Match(near, name, where, broker_id)
        for name, where, broker_id in among
        if (near := answers(name, where, search)) is not None
    ]
    best = nsmallest(SHOWN, matches, key=lambda match: match.order)
    hits = tuple(Hit(match.name, url(match), match.where, match.nearness) for match in best)
    return HitGroup(title, icon, hits, len(matches), more_url)


def _in_vhosts(rights: Rights, all_facts: Iterable[BrokerFacts], kind: Kind) -> Iterator[_Candidate]:
    for facts in all_facts:
        sees = cache(rights.vhost_test(facts.id))
        for entry in facts.snapshot.table(kind).objects if facts.snapshot else ():
            if sees(entry.vhost):
                yield entry.name, (entry.vhost, facts.name), facts.id


def _clients(rights: Rights, all_facts: Iterable[BrokerFacts]) -> Iterator[_Candidate]:
    """Yield the clients that are known already: a search as you type doesn't wait for a broker."""
    fresh = {facts.id: facts for facts in all_facts if facts.fresh}
    for broker_id, reading in CONNECTED.cached(fresh).items():
        sees = cache(rights.vhost_test(broker_id))
        for name in {connection.client for connection in reading.connections if sees(connection.vhost)}:
            yield name, (fresh[broker_id].name,), broker_id


def _queue(match: Match) -> str:
    return queue_url(match.broker_id, match.where[0], match.name)


def _exchange(match: Match) -> str:
    return exchange_url(match.broker_id, match.where[0], match.name)


def _client(match: Match) -> str:
    return client_url(match.broker_id, match.name)


def _vhost(match: Match) -> str:
    return queues_url(match.broker_id, vhost=match.name)


def _node(match: Match) -> str:
    return f"{reverse('pages:node', args=[match.broker_id])}?{urlencode({'name': match.name})}"


def _broker(match: Match) -> str:
    return reverse("pages:broker", args=[match.broker_id])
