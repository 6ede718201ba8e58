"""Builds a graph of a vhost's exchanges and queues and the routes between them."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from brokers.rabbitmq.management.links import Link
from brokers.rabbitmq.own_queues import is_replay_exchange
from brokers.rabbitmq.routing.header_bindings import get_arguments_to_match
from brokers.rabbitmq.routing.simulation import DEFAULT_EXCHANGE, Destination
from brokers.topology.clients import Client
from brokers.topology.existing_retries import ExistingRetry, find_existing_retry_setups
from brokers.topology.name_groups import Group, group_names_by_prefix
from brokers.topology.reading import Topology

# The maximum numbers of exchanges and queues that are drawn individually.
_EXCHANGES, _QUEUES = 30, 45
# A lower limit for queues that are bound only to the default exchange, since they show little about message flow.
_UNBOUND = 8


class Kind(StrEnum):
    """The type of a graph node."""

    EXCHANGE = "exchange"
    QUEUE = "queue"
    MISSING = "missing"  # a dead-letter exchange that does not exist
    RETRY = "retry"  # all exchanges and queues of a retry setup
    ELSEWHERE = "elsewhere"  # another vhost or broker
    PUBLISHER = "publisher"  # all connections with the same client name
    CONSUMER = "consumer"
    # a placeholder between publishers and exchanges if the broker doesn't report which exchanges they use
    UNREPORTED = "unreported"


class Way(StrEnum):
    """The kind of route that an edge represents."""

    BINDING = "binding"
    DEAD = "dead"  # a queue dead-letters messages
    RETRY = "retry"  # a delay queue releases messages after their TTL
    ALTERNATE = "alternate"  # an exchange passes on messages that match no binding
    SHOVEL = "shovel"  # a shovel or federation link moves messages
    CLIENT = "client"  # a client publishes or consumes messages


@dataclass(frozen=True, slots=True)
class Node:
    """A node in the topology graph: one exchange, queue or other object, or a group of them if `group` is set."""

    kind: Kind
    name: str
    group: Group | None = None


@dataclass(frozen=True, slots=True)
class Edge:
    """A route between two nodes. `keys` holds its labels: binding keys, delays in milliseconds or shovel names."""

    source: Node
    target: Node
    way: Way
    keys: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Graph:
    """A graph of a vhost's exchanges and queues.

    - `members`: maps each node to the exchanges or queues that it stands for, since a node can be a group.
    - `dead`: the nodes that receive only dead-lettered messages.
    """

    nodes: tuple[Node, ...]
    edges: tuple[Edge, ...]
    members: Mapping[Node, tuple[str, ...]]
    dead: frozenset[Node] = frozenset()
    hidden: int = 0


@dataclass(slots=True)
class _EdgeSet:
    """The edges between individual queues, exchanges and clients, before they are grouped for display."""

    keys: dict[tuple[tuple[Kind, str], tuple[Kind, str], Way], dict[str, None]] = field(default_factory=dict)

    def add(self, source: tuple[Kind, str], target: tuple[Kind, str], way: Way, key: str = "") -> None:
        self.keys.setdefault((source, target, way), {})[key] = None


def get_cached_graph(
    topology: Topology,
    around: str,
    open_groups: Sequence[str],
    shovels: Sequence[Link],
    clients: Collection[Client],
    overrides: Mapping[str, bool],
) -> Graph:
    """Reuse the previous graph if the inputs are unchanged, because an open page requests it every 5 seconds."""
    ends = [(link.name, link.begins, link.ends, link.source_uri, link.target_uri) for link in shovels]
    client_routes = [(client.name, set(client.publishes), client.queues) for client in clients]
    key = (around, open_groups, ends, overrides, client_routes)
    last_key, graph = topology.memo.get("graph", (None, None))
    if last_key != key or not isinstance(graph, Graph):
        graph = build_graph(topology, around, open_groups, shovels=shovels, clients=clients, overrides=overrides)
        topology.memo["graph"] = key, graph
    return graph


def build_graph(
    topology: Topology,
    around: str = "",
    open_groups: Collection[str] = (),
    *,
    folded: bool = True,
    shovels: Iterable[Link] = (),
    clients: Collection[Client] = (),
    overrides: Mapping[str, bool] | None = None,
) -> Graph:
    """Build the graph of a vhost's exchanges and queues.

    - `around`: a search text. If given, only the objects with a matching name, and the objects connected to them, are
      included.
    - `folded`: whether to simplify the graph by drawing similarly named objects, and each retry setup, as one node.
    - `open_groups`: the groups to draw in full anyway, identified by their name prefix.
    - `overrides`: the queues that users have marked as being, or not being, dead-letter queues.
    """
    links, routes = _EdgeSet(), topology.dead_letter_routes
    _add_binding_edges(topology, links)
    _add_dead_letter_edges(topology, links, routes.waiting)
    _add_shovel_edges(topology, links, shovels)
    _add_publisher_edges(topology, links, clients)
    retries = {
        name: retry
        for name, retry in find_existing_retry_setups(topology).items()
        if folded and name not in open_groups
    }
    links, inside = _collapse_retry_setups_into_nodes(topology, links, retries)
    linked = {end for source, target, _ in links.keys if not is_replay_exchange(source[1]) for end in (source, target)}
    unbound = topology.queues.keys() - {name for kind, name in linked | inside if kind is Kind.QUEUE}
    for name in sorted(unbound):
        links.add((Kind.EXCHANGE, DEFAULT_EXCHANGE), (Kind.QUEUE, name), Way.BINDING, name)
    for client in clients:
        for name in sorted(client.queues):
            if name in topology.queues and (Kind.QUEUE, name) not in inside:
                links.add((Kind.QUEUE, name), (Kind.CONSUMER, client.name), Way.CLIENT)
    linked |= {end for source, target, _ in links.keys for end in (source, target)}
    # Include unconnected exchanges, except for the built-in ones, which most vhosts never use.
    linked |= {(Kind.EXCHANGE, name) for name in topology.exchanges if name and not name.startswith("amq.")} - inside
    kept = _find_matching_and_connected_objects(links, linked, around) if around else linked
    named: dict[tuple[Kind, str], Node] = {}
    parts = [(kind, _EXCHANGES, {name for its_kind, name in kept if its_kind is kind}) for kind in Kind]
    queues = {name for kind, name in kept if kind is Kind.QUEUE}
    parts = [part for part in parts if part[0] is not Kind.QUEUE]
    parts += [(Kind.QUEUE, _QUEUES, queues - unbound), (Kind.QUEUE, _UNBOUND, queues & unbound)]
    for kind, most, unsorted in parts:
        names = sorted(unsorted)
        for name, group in group_names_by_prefix(names, most if folded else len(names), open_groups).items():
            named[kind, name] = Node(kind, group.prefix if group else name, group)
    members: dict[Node, list[str]] = {}
    for (_, name), node in sorted(named.items()):
        members.setdefault(node, []).append(name)
    edges: dict[tuple[Node, Node, Way], dict[str, None]] = {}
    for (source, target, way), keys in links.keys.items():
        if source in named and target in named:
            edges.setdefault((named[source], named[target], way), {}).update(keys)
    dead_letter_queues = topology.get_dead_letter_queues(overrides or {})
    dead = {(Kind.QUEUE, name) for name in dead_letter_queues}
    dead |= {(Kind.EXCHANGE, name) for name in _find_exchanges_routing_only_to_dlqs(topology, dead_letter_queues)}
    alive = {node for end, node in named.items() if end not in dead}
    return Graph(
        tuple(members),
        tuple(Edge(*ends, tuple(filter(None, keys))) for ends, keys in edges.items()),
        {node: tuple(names) for node, names in members.items()},
        frozenset(members.keys() - alive),
        len(linked) - len(kept),
    )


def _add_publisher_edges(topology: Topology, links: _EdgeSet, clients: Iterable[Client]) -> None:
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


def format_binding_label(binding: Destination, exchange_type: str) -> str:
    """Return a binding's label, which is its routing key or the headers that it matches."""
    if exchange_type == "headers":
        return ", ".join(f"{name}={value}" for name, value in get_arguments_to_match(binding.arguments).items())
    return "" if exchange_type == "fanout" else binding.key


def _add_binding_edges(topology: Topology, links: _EdgeSet) -> None:
    router = topology.router
    for exchange in topology.exchanges:
        source = (Kind.EXCHANGE, exchange)
        routes_by = router.get_exchange_type(exchange)
        for place in router.get_destinations(exchange):
            kind = Kind.QUEUE if place.is_queue else Kind.EXCHANGE
            links.add(source, (kind, place.name), Way.BINDING, format_binding_label(place, routes_by))
        alternate = router.get_alternate_exchange(exchange)
        if alternate in topology.exchanges and alternate:
            links.add(source, (Kind.EXCHANGE, alternate), Way.ALTERNATE)


def _add_dead_letter_edges(topology: Topology, links: _EdgeSet, waiting: Collection[str]) -> None:
    for name, dying in topology.dead_letter_settings_by_queue.items():
        if dying.exchange is None:
            continue
        way = Way.RETRY if name in waiting else Way.DEAD
        wait = str(dying.ttl_ms) if way is Way.RETRY and dying.ttl_ms is not None else ""
        if dying.exchange != DEFAULT_EXCHANGE:
            kind = Kind.EXCHANGE if dying.exchange in topology.exchanges else Kind.MISSING
            links.add((Kind.QUEUE, name), (kind, dying.exchange), way, wait)
        elif dying.key is not None and dying.key in topology.queues:
            links.add((Kind.QUEUE, name), (Kind.QUEUE, dying.key), way, wait)


def _add_shovel_edges(topology: Topology, links: _EdgeSet, shovels: Iterable[Link]) -> None:
    for shovel in shovels:
        begins = shovel.begins or (Kind.ELSEWHERE, shovel.source_uri or "another vhost")
        ends = shovel.ends or (Kind.ELSEWHERE, shovel.target_uri or "another vhost")
        places = [(Kind(kind), name) for kind, name in (begins, ends)]
        if all(kind is Kind.ELSEWHERE or name in _get_object_names(topology, kind) for kind, name in places):
            links.add(places[0], places[1], Way.SHOVEL, shovel.name)


def _get_object_names(topology: Topology, kind: Kind) -> Collection[str]:
    return topology.queues if kind is Kind.QUEUE else topology.exchanges


def _collapse_retry_setups_into_nodes(
    topology: Topology, links: _EdgeSet, retries: Mapping[str, ExistingRetry]
) -> tuple[_EdgeSet, set[tuple[Kind, str]]]:
    """Replace each retry setup with one node. Return the new edges, and the exchanges and queues that were replaced."""
    parts = {(Kind.EXCHANGE, part): name for name, retry in retries.items() for part in retry.exchanges}
    parts |= {(Kind.QUEUE, part): name for name, retry in retries.items() for part in retry.rooms}
    if not parts:
        return links, set()
    folded = _EdgeSet()
    for (source, target, way), keys in links.keys.items():
        ends = [(Kind.RETRY, parts[end]) if end in parts else end for end in (source, target)]
        if source in parts and ends[0] == ends[1]:
            continue
        if source in parts and retries[parts[source]].queue in {"", target[1]}:
            for wait in sorted(
                topology.dead_letter_settings_by_queue[room].ttl_ms or 0 for room in retries[parts[source]].rooms
            ):
                folded.add(ends[0], ends[1], Way.RETRY, str(wait))
        elif source in parts:
            folded.add(ends[0], ends[1], Way.DEAD)
        else:
            for key in keys:
                folded.add(ends[0], ends[1], way, key)
    return folded, set(parts)


def _find_exchanges_routing_only_to_dlqs(topology: Topology, dead: Collection[str]) -> Iterable[str]:
    for exchange in topology.exchanges:
        places = topology.router.get_destinations(exchange)
        if places and all(place.is_queue and place.name in dead for place in places):
            yield exchange


def _find_matching_and_connected_objects(
    links: _EdgeSet, everything: Collection[tuple[Kind, str]], text: str
) -> set[tuple[Kind, str]]:
    """Return the objects whose names contain `text`, plus everything upstream and downstream of them."""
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
