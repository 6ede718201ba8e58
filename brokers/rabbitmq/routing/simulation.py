"""Simulates RabbitMQ's message routing within a vhost, based on tests of versions 3.10, 4.0 and 4.3.

Given a message, the router finds the exchanges that it passes through and the queues that it reaches. Given a routing
key pattern such as `orders.*`, it finds all queues that a matching message could reach.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.management.structs import Binding, Exchange, Policy
from brokers.rabbitmq.own_queues import is_replay_exchange
from brokers.rabbitmq.routing.header_bindings import does_binding_match_headers, headers_to_api_json
from brokers.rabbitmq.routing.keys import (
    ANY_KEY,
    Key,
    StepBudget,
    TopicIndex,
    parse_topic_binding_key,
)
from brokers.rabbitmq.versions import parse_version_numbers

DEFAULT_EXCHANGE = ""
# The default exchange's name in permissions and the management API. Messages can't be published to this name.
_DEFAULT_BY_NAME = "amq.default"


def to_amqp_exchange_name(name: str) -> str:
    """Return "" for `amq.default`, as AMQP requires, and any other exchange name unchanged."""
    return DEFAULT_EXCHANGE if name == _DEFAULT_BY_NAME else name


@dataclass(frozen=True, slots=True)
class Destination:
    name: str
    is_queue: bool
    key: str = ""
    arguments: Mapping[str, Any] = field(default_factory=dict, hash=False, compare=False)


@dataclass(frozen=True, slots=True)
class Hop:
    """One step in a message's route, from an exchange to a queue or another exchange.

    `key` is the routing key or key pattern being routed. `alternate` is true if the step leads to an alternate
    exchange.
    """

    exchange: str
    place: Destination
    key: Key
    alternate: bool = False


@dataclass
class _ExchangeBindings:
    """The bindings of one exchange, indexed by routing key and by topic pattern."""

    type: str
    by_key: dict[str, list[Destination]] = field(default_factory=dict)
    everything: list[Destination] = field(default_factory=list)

    @cached_property
    def topics(self) -> TopicIndex[Destination]:
        index: TopicIndex[Destination] = TopicIndex()
        for key, places in self.by_key.items():
            for place in places:
                index.add(key, place, literal=self.type == "direct")
        return index


class Router:
    """Simulates message routing in one vhost.

    `queues` holds the vhost's queue names. `version` is the RabbitMQ version, which is needed because headers exchanges
    compare values differently before 3.13.
    """

    def __init__(
        self,
        queues: Iterable[str],
        exchanges: Iterable[Exchange],
        bindings: Iterable[Binding],
        policies: Iterable[Policy] = (),
        version: str = "",
    ) -> None:
        self.queues = frozenset(queues)
        self.old = parse_version_numbers(version) < (3, 13) if version else False
        self._alternates: dict[str, str] = {}
        self._bound: dict[str, _ExchangeBindings] = {}
        self._internal: set[str] = set()
        definitions = {policy.name: policy.keys for policy in policies}
        for exchange in exchanges:
            self._bound[exchange.name] = _ExchangeBindings(get_routing_type(exchange))
            if exchange.internal is True:
                self._internal.add(exchange.name)
            by_policy = definitions.get(exchange.policy or "", {}).get("alternate-exchange")
            alternate = exchange.declared_arguments.get("alternate-exchange", by_policy)
            if isinstance(alternate, str):
                self._alternates[exchange.name] = alternate
        for binding in bindings:
            self._add_binding(binding)

    def __contains__(self, exchange: str) -> bool:
        return exchange == DEFAULT_EXCHANGE or exchange in self._bound

    @property
    def exchanges(self) -> Iterable[str]:
        """The exchange names, excluding the default exchange and Warren's replay exchanges."""
        return (name for name in self._bound if name != DEFAULT_EXCHANGE and not is_replay_exchange(name))

    def may_depend_on_headers(self, properties: bytes) -> bool:
        """Return whether to decode a message's headers to route it. A vhost's headers exchanges are rarely bound."""
        return self._has_header_bindings or b"CC" in properties

    @cached_property
    def _has_header_bindings(self) -> bool:
        return any(bound.type == "headers" and bound.everything for bound in self._bound.values())

    def get_binding_keys_by_queue(self, budget: StepBudget) -> dict[str, list[Key]]:
        """Return the routing keys and key patterns that each queue's bindings accept."""
        by_queue: dict[str, list[Key]] = {}
        for exchange in self.exchanges:
            bound = self._bound[exchange]
            for key, places in bound.by_key.items():
                budget.spend(len(places))
                outline = get_key_pattern_for_binding(bound.type, key)
                for place in places:
                    if place.is_queue:
                        by_queue.setdefault(place.name, []).append(outline)
        return by_queue

    # --- routing a specific message

    def find_destination_queues(self, exchange: str, key: str, headers: Table = ()) -> frozenset[str]:
        """Return the queues that a message reaches, or an empty set if it is unroutable.

        Any routing keys in the CC and BCC headers are used in addition to `key`.

        Consistent hash and random exchanges deliver each message to only one bound queue. The router can't predict
        which, so it returns all of them.
        """
        hops = self.trace_route(exchange, (key, *get_cc_routing_keys(headers)), headers)
        return frozenset(hop.place.name for hop in hops if hop.place.is_queue)

    def trace_route(self, exchange: str, keys: Iterable[str], headers: Table = ()) -> list[Hop]:
        """Return each step of the route that a message takes when published with these routing keys."""
        return self._walk_exchanges(
            exchange,
            tuple(map(Key, keys)),
            headers_to_api_json(headers, old=self.old),
            StepBudget(),
        )

    def get_destinations(self, exchange: str) -> list[Destination]:
        bound = self._bound.get(exchange)
        return bound.everything if bound is not None else []

    def is_internal(self, exchange: str) -> bool:
        """Return whether an exchange is internal, so that clients can't publish to it."""
        return exchange in self._internal

    def get_exchange_type(self, exchange: str) -> str:
        """Return an exchange's type, or "" if it is missing. A delayed message exchange has its `x-delayed-type`."""
        bound = self._bound.get(exchange)
        return "direct" if exchange == DEFAULT_EXCHANGE else bound.type if bound is not None else ""

    def get_alternate_exchange(self, exchange: str) -> str:
        """Return the alternate exchange that an exchange's argument or policy sets, or "" if there is none."""
        alternate = self._alternates.get(exchange, "")
        return "" if alternate == _DEFAULT_BY_NAME else alternate

    # --- routing by key pattern

    def find_possible_destinations(self, exchange: str, key: Key, budget: StepBudget) -> frozenset[tuple[str, Key]]:
        """Return the queues that a routing key or key pattern could reach, as (queue, key) pairs.

        The default exchange is only followed for exact keys, because a pattern could name any queue. Raises
        BudgetSpentError if the search takes too many steps.
        """
        hops = self.trace_possible_routes(exchange, key, budget)
        return frozenset((hop.place.name, hop.key) for hop in hops if hop.place.is_queue)

    def trace_possible_routes(self, exchange: str, key: Key, budget: StepBudget) -> list[Hop]:
        """Return each step that a message with a matching key could take. Raises BudgetSpentError."""
        return self._walk_exchanges(exchange, (key,), None, budget)

    def _walk_exchanges(
        self, start: str, keys: tuple[Key, ...], headers: Mapping[str, Any] | None, budget: StepBudget
    ) -> list[Hop]:
        hops: list[Hop] = []
        visited = {(start, keys)}
        stack = [(start, keys)]
        while stack:
            exchange, current_keys = stack.pop()
            budget.spend()
            if exchange == DEFAULT_EXCHANGE:
                named = (key for key in current_keys if not key.pattern and key.text in self.queues)
                hops += [Hop(exchange, Destination(key.text, is_queue=True, key=key.text), key) for key in named]
                continue
            places = self._match_bindings(exchange, current_keys, headers, budget)
            ways: list[tuple[str, tuple[Key, ...]]] = []
            for place, key in places:
                if not place.is_queue:
                    # If the headers are known, this is one specific message, which keeps all of its routing keys.
                    ways.append((place.name, current_keys if headers is not None else (key,)))
                elif place.name not in self.queues:
                    continue
                hops.append(Hop(exchange, place, key))
            if not places or (headers is None and any(key.pattern for key in current_keys)):
                alternate = self.get_alternate_exchange(exchange)
                if alternate and alternate in self._bound:
                    hops.append(Hop(exchange, Destination(alternate, is_queue=False), current_keys[0], alternate=True))
                    ways.append((alternate, current_keys))
            for way in ways:
                if way not in visited and way[0] in self._bound:
                    visited.add(way)
                    stack.append(way)
        return hops

    def _match_bindings(
        self, exchange: str, keys: tuple[Key, ...], headers: Mapping[str, Any] | None, budget: StepBudget
    ) -> list[tuple[Destination, Key]]:
        bound = self._bound.get(exchange)
        if bound is None:
            return []
        matches: list[tuple[Destination, Key]] = []
        if bound.type == "headers":
            budget.spend(len(bound.everything))
            key = keys[0]
            return [
                (place, key)
                for place in bound.everything
                if does_binding_match_headers(place.arguments, headers, old=self.old)
            ]
        for key in keys:
            if bound.type not in {"direct", "topic"}:
                budget.spend(len(bound.everything))
                matches += [(place, key) for place in bound.everything]
            elif bound.type == "direct" and not key.pattern:
                places = bound.by_key.get(key.text, [])
                budget.spend(len(places))
                matches += [(place, key) for place in places]
            else:
                is_topic = bound.type == "topic"
                matches += [
                    (
                        place,
                        key.pick_more_specific_key(get_key_pattern_for_binding(bound.type, pattern))
                        if is_topic
                        else Key(pattern),
                    )
                    for pattern, place in bound.topics.find_matches(key, budget)
                ]
        return matches

    def _add_binding(self, binding: Binding) -> None:
        if binding.source == DEFAULT_EXCHANGE:
            return  # queues are bound to the default exchange implicitly, and only by name
        bound = self._bound.get(binding.source)
        if bound is None:
            return
        place = Destination(
            binding.destination, binding.destination_type == "queue", binding.routing_key, binding.declared_arguments
        )
        bound.by_key.setdefault(binding.routing_key, []).append(place)
        bound.everything.append(place)


def get_cc_routing_keys(headers: Table) -> tuple[str, ...]:
    return tuple(
        key.value.decode(errors="replace")
        for name, field in headers
        if name in {b"CC", b"BCC"} and field.tag == "A"
        for key in field.value
        if key.tag == "S"
    )


def get_routing_type(exchange: Exchange) -> str:
    if exchange.type == "x-delayed-message":
        # This exchange delays messages, then routes them like the type named in its argument.
        delayed = exchange.declared_arguments.get("x-delayed-type")
        return delayed if isinstance(delayed, str) else exchange.type
    return exchange.type


def get_key_pattern_for_binding(exchange_type: str, key: str) -> Key:
    """Return the routing key or key pattern that a binding accepts, given the exchange type."""
    if exchange_type == "direct":
        return Key(key)
    if exchange_type != "topic":
        return ANY_KEY
    return parse_topic_binding_key(key)
