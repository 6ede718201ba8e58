"""Selects the bindings that a tap can copy without changing how any message is routed.

A copy is safe if every message that matches it already reaches an application's queue. Otherwise, it would stop
returns or the alternate exchange.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple, Protocol

from brokers.rabbitmq.management.structs import Binding, Exchange
from brokers.rabbitmq.own_queues import is_own_queue, is_replay_exchange
from brokers.rabbitmq.routing.header_bindings import get_arguments_to_match, must_match_all_headers
from brokers.rabbitmq.routing.keys import ANY_KEY, Key, StepBudget, TopicIndex
from brokers.rabbitmq.routing.simulation import get_key_pattern_for_binding, get_routing_type

# Each binding is a write to the cluster's metadata store.
MAX_COPIES: Final = 200
# Each downstream exchange costs one request per check.
MAX_DOWNSTREAM: Final = 20
# These types deliver to every matching binding. A plugin's exchange may pick one, and could pick the tap.
_COPYING_TYPES: Final = frozenset({"direct", "fanout", "topic", "headers"})
_SHARING_TYPES: Final = frozenset({"x-consistent-hash", "x-modulus-hash", "x-random"})


class SkipReason(StrEnum):
    """Why a binding is not copied."""

    EXCHANGE_TYPE = "On this exchange type, a tap could take messages from your queues."
    AUTO_DELETE = "A tap would keep an auto-delete exchange alive."
    # Unbinding crashes on 3.10, and even the exclusive queue then stays on the broker.
    NO_UNBIND = "The exchange was imported without auto_delete, so this RabbitMQ version couldn’t unbind a tap."
    INEXACT = "The management API doesn’t report the binding’s key or arguments exactly."
    NO_QUEUE = "The binding leads to another exchange, which may not route every message. Watch that exchange."
    CYCLE = "RabbitMQ would drop messages that at-least-once dead-lettering is holding in a cycle."
    TOO_MANY = f"A tap copies at most {MAX_COPIES} bindings."
    FORBIDDEN = "Warren’s management user has no permission to bind there."
    ALTERNATE = "If the binding is removed, a tap would take messages from the alternate exchange."
    TEMPORARY = "The binding leads to a temporary queue, which disappears when its client restarts."


class BindingCopy(NamedTuple):
    exchange: str
    key: str
    arguments: tuple[tuple[str, str | int | bool], ...] = ()


class Route(NamedTuple):
    """Every message that matches `copy` is routed, so long as `queue` stays bound."""

    copy: BindingCopy
    queue: str
    exchange_type: str
    is_indirect: bool = False


class Skipped(NamedTuple):
    reason: SkipReason
    exchange: str
    key: str


@dataclass(frozen=True, slots=True)
class BindingSelection:
    copies: tuple[BindingCopy, ...] = ()
    skipped: tuple[Skipped, ...] = ()
    routes: frozenset[Route] = frozenset()


class Exchanges(Protocol):
    def find_exchange(self, name: str) -> Exchange | None: ...

    def list_bindings_from(self, name: str) -> Sequence[Binding]: ...


def select_bindings(
    bindings: Iterable[Binding],
    exchanges: Exchanges,
    cycles: frozenset[tuple[str, str]] = frozenset(),
    previous: Iterable[Route] = (),
    find_risk: Callable[[Exchange, list[str]], SkipReason | None] = lambda *_: None,
) -> BindingSelection:
    """Split a queue's or exchange's bindings. `cycles` has the (exchange, key) pairs that must not be copied.

    The `previous` routes are checked even if others now cover them. `find_risk` gets a binding's source and queues.
    """
    downstream = _Routes(exchanges)
    followed = {route.copy for route in previous if route.is_indirect}
    routes: set[Route] = set()
    copies: dict[BindingCopy, None] = {}
    skipped: dict[Skipped, None] = {}
    # Queues come first, because they need no further requests.
    for binding in sorted(filter(is_application_binding, bindings), key=_leads_to_exchange):
        exchange = exchanges.find_exchange(binding.source)
        if exchange is None:
            continue
        kind = get_routing_type(exchange)
        copy = _copy_binding(binding, kind)
        reason = _check_exchange(exchange)
        if reason or copy is None:
            key = copy.key if copy else binding.routing_key
            skipped[Skipped(reason or SkipReason.INEXACT, binding.source, key)] = None
            continue
        is_indirect = _leads_to_exchange(binding)
        is_full = len(copies) >= MAX_COPIES
        queues = []
        if not is_indirect or copy in followed or not (is_full or copy in copies):
            queues = downstream.find_queues(binding, get_key_pattern_for_binding(kind, copy.key))
            routes.update(Route(copy, queue, kind, is_indirect) for queue in queues)
        if copy in copies:
            continue
        if (binding.source, binding.routing_key) in cycles:
            reason = SkipReason.CYCLE
        elif is_full:
            reason = SkipReason.TOO_MANY
        else:
            reason = find_risk(exchange, queues) if queues else SkipReason.NO_QUEUE
        if reason:
            skipped[Skipped(reason, binding.source, copy.key)] = None
        else:
            copies[copy] = None
    covered = {(copy.exchange, copy.key) for copy in copies if not copy.arguments}
    uncovered = tuple(one for one in skipped if (one.exchange, one.key) not in covered)
    return BindingSelection(tuple(copies), uncovered, frozenset(routes))


def is_application_binding(binding: Binding) -> bool:
    """Exclude implicit bindings and Warren's own. Two taps would otherwise keep each other's bindings alive."""
    if not binding.source or is_replay_exchange(binding.source):
        return False
    return not is_own_queue(binding.destination)


def _leads_to_exchange(binding: Binding) -> bool:
    return binding.destination_type != "queue"


def _check_exchange(exchange: Exchange) -> SkipReason | None:
    if get_routing_type(exchange) not in _COPYING_TYPES:
        return SkipReason.EXCHANGE_TYPE
    if exchange.auto_delete is None:
        return SkipReason.NO_UNBIND
    return SkipReason.AUTO_DELETE if exchange.auto_delete else None


def _copy_binding(binding: Binding, exchange_type: str) -> BindingCopy | None:
    """Return the parts of a binding that affect routing, or None if they aren't known exactly."""
    if exchange_type in {"direct", "topic"}:
        return BindingCopy(binding.source, binding.routing_key) if _is_exact_text(binding.routing_key) else None
    if exchange_type != "headers":
        return BindingCopy(binding.source, "")
    declared = binding.declared_arguments
    arguments = get_arguments_to_match(declared) | {"x-match": declared.get("x-match", "all")}
    if not all(_is_exact_text(name) and _is_exact_value(value) for name, value in arguments.items()):
        return None
    return BindingCopy(binding.source, "", tuple(sorted(arguments.items())))


def _is_exact_text(text: str) -> bool:
    return "\ufffd" not in text and not text.startswith("Not UTF-8")


def _is_exact_value(value: object) -> bool:
    """JSON shows a decimal like a float, and a void argument like the text "undefined"."""
    if isinstance(value, str):
        return value != "undefined" and _is_exact_text(value)
    return isinstance(value, int) and -(2**63) <= value < 2**63


class _Routes:
    """Follows exchange-to-exchange bindings."""

    def __init__(self, exchanges: Exchanges) -> None:
        self._exchanges = exchanges
        self._downstream: set[str] = set()

    def find_queues(self, binding: Binding, key: Key) -> list[str]:
        """Return the nearest queues, if every message with this key or pattern is sure to reach one of them."""
        pending = [binding]
        visited = {binding.source}
        while pending:
            if queues := [one.destination for one in pending if not _leads_to_exchange(one)]:
                return queues
            name = pending.pop().destination
            if name not in visited:
                visited.add(name)
                pending += self._list_certain_matches(name, key)
        return []

    def _list_certain_matches(self, name: str, key: Key) -> list[Binding]:
        if name not in self._downstream and len(self._downstream) >= MAX_DOWNSTREAM:
            return []
        self._downstream.add(name)
        exchange = self._exchanges.find_exchange(name)
        if exchange is None:
            return []
        bindings = list(filter(is_application_binding, self._exchanges.list_bindings_from(name)))
        if exchange.type in _SHARING_TYPES:
            return [] if any(map(_leads_to_exchange, bindings)) else bindings
        # The declared type counts here, because a delayed-message exchange returns mandatory messages.
        return [binding for binding in bindings if _matches_all(exchange.type, binding, key)]


def _matches_all(exchange_type: str, binding: Binding, key: Key) -> bool:
    if exchange_type == "headers":
        arguments = binding.declared_arguments
        return must_match_all_headers(arguments) and not get_arguments_to_match(arguments)
    if exchange_type not in _COPYING_TYPES:
        return False
    if get_key_pattern_for_binding(exchange_type, binding.routing_key) in {ANY_KEY, key}:
        return True
    if exchange_type != "topic" or key.pattern:
        return False
    index: TopicIndex[None] = TopicIndex()
    index.add(binding.routing_key, None)
    return any(index.find_matches(key, StepBudget()))
