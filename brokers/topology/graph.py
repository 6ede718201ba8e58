"""The topology of a vhost as a graph: exchanges and queues, and how messages get from one to another. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from brokers.rabbitmq.header_bindings import compared
from brokers.rabbitmq.links import Link
from brokers.rabbitmq.routing import DEFAULT_EXCHANGE, Destination
from brokers.topology.clients import Client
from brokers.topology.existing_retries import ExistingRetry, existing_retries
from brokers.topology.name_groups import Group, fold
from brokers.topology.reading import Topology

# So many exchanges and queues are drawn one by one.
_EXCHANGES, _QUEUES = 30, 45
# Of queues that only the default exchange leads to, fewer: they tell nothing of how messages flow.
_UNBOUND = 8


class Kind(StrEnum):
    """What a node is."""

    EXCHANGE = "exchange"
    QUEUE = "queue"
    MISSING = "missing"  # a dead-letter exchange that does not exist
    RETRY = "retry"  # all exchanges and queues of a retry
    ELSEWHERE = "elsewhere"  # another vhost or broker
    PUBLISHER = "publisher"  # all connections of a client name
    CONSUMER = "consumer"
    UNREPORTED = "unreported"  # stands between publishers and exchanges where the broker doesn't say who uses which


class Way(StrEnum):
    """The kind of route that an edge represents."""

    BINDING = "binding"
    DEAD = "dead"  # when they die in the queue
    RETRY = "retry"  # when they have waited in the queue
    ALTERNATE = "alternate"  # when no binding of the exchange lets them in
    SHOVEL = "shovel"  # by a shovel or a federation link
    CLIENT = "client"  # a client publishes or consumes them


@dataclass(frozen=True, slots=True)
class Node:
    """An exchange or a queue, or several of them (`group`)."""

    kind: Kind
    name: str
    group: Group | None = None


@dataclass(frozen=True, slots=True)
class Edge:
    """`keys` are those of the bindings between the two, how long messages wait (`30000` ms), or names of shovels."""

    source: Node
    target: Node
    way: Way
    keys: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Graph:
    """`members` has the names that stand in each node. `dead`: nodes that only dead letters reach."""

    nodes: tuple[Node, ...]
    edges: tuple[Edge, ...]
    members: Mapping[Node, tuple[str, ...]]
    dead: frozenset[Node] = frozenset()
    hidden: int = 0


@dataclass(slots=True)
class _Links:
    """All edges between single objects, named by (kind, name)."""

    keys: dict[tuple[tuple[Kind, str], tuple[Kind, str], Way], dict[str, None]] = field(default_factory=dict)

    def add(self, source: tuple[Kind, str], target: tuple[Kind, str], way: Way, key: str = "") -> None:
        self.keys.setdefault((source, target, way), {})[key] = None


def draw_again(
    topology: Topology, around: str, open_groups: Sequence[str], shovels: Sequence[Link], clients: Collection[Client]
) -> Graph:
    """Return what `draw` does. The topology keeps its last graph, since an open page asks for it every 5 s."""
    ends = [(link.name, link.begins, link.ends, link.source_uri, link.target_uri) for link in shovels]
    key = around, open_groups, ends, [(client.name, set(client.publishes), client.queues) for client in clients]
    last_key, graph = topology.memo.get("graph", (None, None))
    if last_key != key or not isinstance(graph, Graph):
        graph = draw(topology, around, open_groups, shovels=shovels, clients=clients)
        topology.memo["graph"] = key, graph
    return graph


def draw(
    topology: Topology,
    around: str = "",
    open_groups: Collection[str] = (),
    *,
    folded: bool = True,
    shovels: Iterable[Link] = (),
    clients: Collection[Client] = (),
) -> Graph:
    """Return the graph, `folded` to a size that can be read: a retry is then one node.

    `around`: only what is connected with exchanges and queues in whose names this text is. `open_groups`: beginnings of
    names whose groups are opened.
    """
    links, letters = _Links(), topology.letter_routes
    _bindings(topology, links)
    _deaths(topology, links, letters.waiting)
    _shovels(topology, links, shovels)
    _publishers(topology, links, clients)
    retries = {name: retry for name, retry in existing_retries(topology).items() if folded and name not in open_groups}
    links, inside = _with_retries(topology, links, retries)
    linked = {end for source, target, _ in links.keys for end in (source, target)}
    unbound = topology.queues.keys() - {name for kind, name in linked | inside if kind is Kind.QUEUE}
    for name in sorted(unbound):
        links.add((Kind.EXCHANGE, DEFAULT_EXCHANGE), (Kind.QUEUE, name), Way.BINDING, name)
    for client in clients:
        for name in sorted(client.queues):
            if name in topology.queues and (Kind.QUEUE, name) not in inside:
                links.add((Kind.QUEUE, name), (Kind.CONSUMER, client.name), Way.CLIENT)
    linked |= {end for source, target, _ in links.keys for end in (source, target)}
    # Each vhost has exchanges of its own that most leave alone.
    linked |= {(Kind.EXCHANGE, name) for name in topology.exchanges if name and not name.startswith("amq.")} - inside
    kept = _around(links, linked, around) if around else linked
    named: dict[tuple[Kind, str], Node] = {}
    parts = [(kind, _EXCHANGES, {name for its_kind, name in kept if its_kind is kind}) for kind in Kind]
    queues = {name for kind, name in kept if kind is Kind.QUEUE}
    parts = [part for part in parts if part[0] is not Kind.QUEUE]
    parts += [(Kind.QUEUE, _QUEUES, queues - unbound), (Kind.QUEUE, _UNBOUND, queues & unbound)]
    for kind, most, unsorted in parts:
        names = sorted(unsorted)
        for name, group in fold(names, most if folded else len(names), open_groups).items():
            named[kind, name] = Node(kind, group.prefix if group else name, group)
    members: dict[Node, list[str]] = {}
    for (_, name), node in sorted(named.items()):
        members.setdefault(node, []).append(name)
    edges: dict[tuple[Node, Node, Way], dict[str, None]] = {}
    for (source, target, way), keys in links.keys.items():
        if source in named and target in named:
            edges.setdefault((named[source], named[target], way), {}).update(keys)
    dead = {(Kind.QUEUE, name) for name in letters.dead_letter_queues}
    dead |= {(Kind.EXCHANGE, name) for name in _of_letters(topology, letters.dead_letter_queues)}
    alive = {node for end, node in named.items() if end not in dead}
    return Graph(
        tuple(members),
        tuple(Edge(*ends, tuple(filter(None, keys))) for ends, keys in edges.items()),
        {node: tuple(names) for node, names in members.items()},
        frozenset(members.keys() - alive),
        len(linked) - len(kept),
    )


def _publishers(topology: Topology, links: _Links, clients: Iterable[Client]) -> None:
    unreported, needed = (Kind.UNREPORTED, "Unknown"), False
    for client in clients:
        for name in client.publishes:
            needed |= name is None
            if name is None or name in topology.exchanges:
                target = unreported if name is None else (Kind.EXCHANGE, name)
                links.add((Kind.PUBLISHER, client.name), target, Way.CLIENT)
    for name, exchange in topology.exchanges.items():
        if needed and exchange.stats.publish_in:
            links.add(unreported, (Kind.EXCHANGE, name), Way.CLIENT)


def binding_key(binding: Destination, exchange_type: str) -> str:
    """Return the label of a binding: its routing key, or the headers that it matches."""
    if exchange_type == "headers":
        return ", ".join(f"{name}={value}" for name, value in compared(binding.arguments).items())
    return "" if exchange_type == "fanout" else binding.key


def _bindings(topology: Topology, links: _Links) -> None:
    router = topology.router
    for exchange in topology.exchanges:
        source = (Kind.EXCHANGE, exchange)
        routes_by = router.type_of(exchange)
        for place in router.bound(exchange):
            kind = Kind.QUEUE if place.is_queue else Kind.EXCHANGE
            links.add(source, (kind, place.name), Way.BINDING, binding_key(place, routes_by))
        alternate = router.alternate_of(exchange)
        if alternate in topology.exchanges and alternate:
            links.add(source, (Kind.EXCHANGE, alternate), Way.ALTERNATE)


def _deaths(topology: Topology, links: _Links, waiting: Collection[str]) -> None:
    for name, dying in topology.dead_lettering.items():
        if dying.exchange is None:
            continue
        way = Way.RETRY if name in waiting else Way.DEAD
        wait = str(dying.ttl_ms) if way is Way.RETRY and dying.ttl_ms is not None else ""
        if dying.exchange != DEFAULT_EXCHANGE:
            kind = Kind.EXCHANGE if dying.exchange in topology.exchanges else Kind.MISSING
            links.add((Kind.QUEUE, name), (kind, dying.exchange), way, wait)
        elif dying.key is not None and dying.key in topology.queues:
            links.add((Kind.QUEUE, name), (Kind.QUEUE, dying.key), way, wait)


def _shovels(topology: Topology, links: _Links, shovels: Iterable[Link]) -> None:
    for shovel in shovels:
        begins = shovel.begins or (Kind.ELSEWHERE, shovel.source_uri or "another vhost")
        ends = shovel.ends or (Kind.ELSEWHERE, shovel.target_uri or "another vhost")
        places = [(Kind(kind), name) for kind, name in (begins, ends)]
        if all(kind is Kind.ELSEWHERE or name in _names(topology, kind) for kind, name in places):
            links.add(places[0], places[1], Way.SHOVEL, shovel.name)


def _names(topology: Topology, kind: Kind) -> Collection[str]:
    return topology.queues if kind is Kind.QUEUE else topology.exchanges


def _with_retries(
    topology: Topology, links: _Links, retries: Mapping[str, ExistingRetry]
) -> tuple[_Links, set[tuple[Kind, str]]]:
    """Return the edges with each retry as one end, and what is inside of them."""
    parts = {(Kind.EXCHANGE, part): name for name, retry in retries.items() for part in retry.exchanges}
    parts |= {(Kind.QUEUE, part): name for name, retry in retries.items() for part in retry.rooms}
    if not parts:
        return links, set()
    folded = _Links()
    for (source, target, way), keys in links.keys.items():
        ends = [(Kind.RETRY, parts[end]) if end in parts else end for end in (source, target)]
        if source in parts and ends[0] == ends[1]:
            continue
        if source in parts and retries[parts[source]].queue in {"", target[1]}:
            for wait in sorted(topology.dead_lettering[room].ttl_ms or 0 for room in retries[parts[source]].rooms):
                folded.add(ends[0], ends[1], Way.RETRY, str(wait))
        elif source in parts:
            folded.add(ends[0], ends[1], Way.DEAD)
        else:
            for key in keys:
                folded.add(ends[0], ends[1], way, key)
    return folded, set(parts)


def _of_letters(topology: Topology, dead: Collection[str]) -> Iterable[str]:
    """Yield exchanges that lead to dead-letter queues alone."""
    for exchange in topology.exchanges:
        places = topology.router.bound(exchange)
        if places and all(place.is_queue and place.name in dead for place in places):
            yield exchange


def _around(links: _Links, everything: Collection[tuple[Kind, str]], text: str) -> set[tuple[Kind, str]]:
    """Return what has the text in its name, what leads there, and where it leads."""
    matches = {end for end in everything if text.lower() in end[1].lower()}
    onward: dict[tuple[Kind, str], list[tuple[Kind, str]]] = {}
    back: dict[tuple[Kind, str], list[tuple[Kind, str]]] = {}
    for source, target, _ in links.keys:
        onward.setdefault(source, []).append(target)
        back.setdefault(target, []).append(source)
    kept = set(matches)
    for ways in (onward, back):
        stack, visited = list(matches), set(matches)
        while stack:
            for following in ways.get(stack.pop(), ()):
                if following not in visited:
                    visited.add(following)
                    stack.append(following)
        kept |= visited
    return kept
