"""Which queues of a vhost a message reaches. Pure; as measured on 3.10, 4.0 and 4.3.

`Router.route` answers for one message exactly, and `Router.trace` tells on which way. `Router.possible` answers for a
message of which only the outline of the key is known, and none of its headers: where it may get to.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.header_bindings import as_api_json, lets_in
from brokers.rabbitmq.policy import version_numbers
from brokers.rabbitmq.routing_keys import ANY_KEY, Key, StepBudget, TopicIndex, exact, topic
from brokers.rabbitmq.structs import Binding, Exchange, Policy

DEFAULT_EXCHANGE = ""
# Under this name permissions and the management API know the default exchange; a message can't be sent to it by it.
_DEFAULT_BY_NAME = "amq.default"


def amqp_exchange_name(name: str) -> str:
    """Return the AMQP name of an exchange that a user entered: `amq.default` is the default exchange."""
    return DEFAULT_EXCHANGE if name == _DEFAULT_BY_NAME else name


@dataclass(frozen=True, slots=True)
class Destination:
    """Where a binding leads, and the binding's own key and arguments."""

    name: str
    is_queue: bool
    key: str = ""
    arguments: Mapping[str, Any] = field(default_factory=dict, hash=False, compare=False)


@dataclass(frozen=True, slots=True)
class Hop:
    """One step of a message out of an exchange, and what is known of its key there.

    `alternate`: no binding let it in, and it goes to the alternate exchange.
    """

    exchange: str
    place: Destination
    key: Key
    alternate: bool = False


@dataclass(slots=True)
class _ExchangeBindings:
    """What is bound to one exchange, for the way in which its type looks it up."""

    type: str
    by_key: dict[str, list[Destination]] = field(default_factory=dict)
    topics: TopicIndex[Destination] = field(default_factory=TopicIndex)
    everything: list[Destination] = field(default_factory=list)
    patterned: bool = False


class Router:
    """Routing in one vhost: bindings are indexed by exchange and key, so that a message costs what it reaches.

    `queues` are the names of the vhost's queues, all of them bound to the default exchange by their name.
    `version` is the broker's: up to 3.12 a whole number in a header equals a float of the same value (`old`).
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
        self.old = version_numbers(version) < (3, 13) if version else False
        self._alternates: dict[str, str] = {}
        self._bound: dict[str, _ExchangeBindings] = {}
        self._internal: set[str] = set()
        definitions = {policy.name: policy.keys for policy in policies}
        for exchange in exchanges:
            self._bound[exchange.name] = _ExchangeBindings(_type(exchange))
            if exchange.internal is True:
                self._internal.add(exchange.name)
            by_policy = definitions.get(exchange.policy or "", {}).get("alternate-exchange")
            alternate = exchange.declared.get("alternate-exchange", by_policy)
            if isinstance(alternate, str):
                self._alternates[exchange.name] = alternate
        for binding in bindings:
            self._bind(binding)

    def __contains__(self, exchange: str) -> bool:
        return exchange == DEFAULT_EXCHANGE or exchange in self._bound

    def bindings_to(self, budget: StepBudget | None = None) -> dict[str, list[Key]]:
        """Return by queue what is known of the keys of the messages that its bindings let in."""
        budget = budget or StepBudget()
        by_queue: dict[str, list[Key]] = {}
        for bound in self._bound.values():
            for key, places in bound.by_key.items():
                budget.spend(len(places))
                outline = _key_outline(bound.type, key)
                for place in places:
                    if place.is_queue:
                        by_queue.setdefault(place.name, []).append(outline)
        return by_queue

    # --- one message

    def route(self, exchange: str, key: str, headers: Table = ()) -> frozenset[str]:
        """Return the queues that a message reaches, each of which gets it once; none: it is unroutable.

        It also goes by the keys in its headers CC and BCC. Of an exchange whose type is a plugin's that chooses one of
        its bindings (consistent hash, random), all are returned: the message reaches one of them.
        """
        hops = self.trace(exchange, (key, *copies(headers)), headers)
        return frozenset(hop.place.name for hop in hops if hop.place.is_queue)

    def trace(self, exchange: str, keys: Iterable[str], headers: Table = ()) -> list[Hop]:
        """Return every step of a message that is published with these keys."""
        return self._walk(exchange, tuple(map(exact, keys)), as_api_json(headers, old=self.old), StepBudget())

    def bound(self, exchange: str) -> list[Destination]:
        """Return where the bindings of an exchange lead."""
        bound = self._bound.get(exchange)
        return bound.everything if bound is not None else []

    def is_internal(self, exchange: str) -> bool:
        """Tell whether clients can't publish to an exchange, but only other exchanges can."""
        return exchange in self._internal

    def type_of(self, exchange: str) -> str:
        """Return by which type an exchange routes, empty where there is none."""
        bound = self._bound.get(exchange)
        return "direct" if exchange == DEFAULT_EXCHANGE else bound.type if bound is not None else ""

    def alternate_of(self, exchange: str) -> str:
        """Return the alternate exchange that holds for an exchange; empty: none, or one that is not used."""
        alternate = self._alternates.get(exchange, "")
        return "" if alternate == _DEFAULT_BY_NAME else alternate

    # --- messages of which little is known

    def possible(self, exchange: str, key: Key, budget: StepBudget) -> frozenset[tuple[str, Key]]:
        """Return the queues that some message with such a key may reach, and what is known of its key there.

        A pattern says nothing of queues behind the default exchange: any name would do. Raises BudgetSpentError.
        """
        hops = self._walk(exchange, (key,), None, budget)
        return frozenset((hop.place.name, hop.key) for hop in hops if hop.place.is_queue)

    def _walk(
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
            places = self._places(exchange, current_keys, headers, budget)
            ways: list[tuple[str, tuple[Key, ...]]] = []
            for place, key in places:
                if not place.is_queue:
                    # With headers known this is one message, which takes all of its keys along.
                    ways.append((place.name, current_keys if headers is not None else (key,)))
                elif place.name not in self.queues:
                    continue
                hops.append(Hop(exchange, place, key))
            if not places or (headers is None and any(key.pattern for key in current_keys)):
                alternate = self.alternate_of(exchange)
                if alternate and alternate in self._bound:
                    hops.append(Hop(exchange, Destination(alternate, is_queue=False), current_keys[0], alternate=True))
                    ways.append((alternate, current_keys))
            for way in ways:
                if way not in visited and way[0] in self._bound:
                    visited.add(way)
                    stack.append(way)
        return hops

    def _places(
        self, exchange: str, keys: tuple[Key, ...], headers: Mapping[str, Any] | None, budget: StepBudget
    ) -> list[tuple[Destination, Key]]:
        bound = self._bound.get(exchange)
        if bound is None:
            return []
        matches: list[tuple[Destination, Key]] = []
        if bound.type == "headers":
            budget.spend(len(bound.everything))
            key = keys[0]
            return [(place, key) for place in bound.everything if lets_in(place.arguments, headers, old=self.old)]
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
                    (place, key.narrowed(_key_outline(bound.type, pattern)) if is_topic else exact(pattern))
                    for pattern, place in self._topics(bound).matching(key, budget)
                ]
        return matches

    def _topics(self, bound: _ExchangeBindings) -> TopicIndex[Destination]:
        """Return the index by words, built when it is first needed (a direct exchange seldom needs it)."""
        if not bound.patterned:
            for key, places in bound.by_key.items():
                for place in places:
                    bound.topics.add(key, place, literal=bound.type == "direct")
            bound.patterned = True
        return bound.topics

    def _bind(self, binding: Binding) -> None:
        if binding.source == DEFAULT_EXCHANGE:
            return  # every queue is bound to it, by its name and in no other way
        bound = self._bound.get(binding.source)
        if bound is None:
            return
        place = Destination(
            binding.destination, binding.destination_type == "queue", binding.routing_key, binding.declared
        )
        bound.by_key.setdefault(binding.routing_key, []).append(place)
        bound.everything.append(place)


def copies(headers: Table) -> tuple[str, ...]:
    """Return the keys that a message goes by beside its own: those in its headers CC and BCC."""
    return tuple(
        key.value.decode(errors="replace")
        for name, field in headers
        if name in {b"CC", b"BCC"} and field.tag == "A"
        for key in field.value
        if key.tag == "S"
    )


def _type(exchange: Exchange) -> str:
    if exchange.type == "x-delayed-message":
        # It keeps messages for a while, then routes as the type that its argument names.
        delayed = exchange.declared.get("x-delayed-type")
        return delayed if isinstance(delayed, str) else exchange.type
    return exchange.type


def _key_outline(exchange_type: str, key: str) -> Key:
    """Return what is known of the key of a message that a binding let through."""
    if exchange_type == "direct":
        return exact(key)
    if exchange_type != "topic":
        return ANY_KEY
    return topic(key)
