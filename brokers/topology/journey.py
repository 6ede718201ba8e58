"""Works out which queues a message would reach, and where it would go from there if dead-lettered."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings, Reason
from brokers.rabbitmq.routing.simulation import Hop, get_cc_routing_keys
from brokers.topology.missed_bindings import NearMiss, find_almost_matching_bindings
from brokers.topology.reading import Topology

# The maximum number of queues to trace a message through. A dead-letter fan-out can have thousands.
_MOST_DEATHS = 500


class End(StrEnum):
    """The outcome for a message that a queue dead-letters."""

    GOES_ON = "goes_on"  # the dead-letter exchange routes the message to other queues
    DROPPED = "dropped"  # the queue has no dead-letter exchange
    NO_EXCHANGE = "no_exchange"  # dropped, because the dead-letter exchange does not exist
    NO_ROUTE = "no_route"  # dropped, because the dead-letter exchange routes the message to no queue
    NEVER = "never"  # streams don't dead-letter messages


@dataclass(frozen=True, slots=True)
class DeadLetterStep:
    """Where a message would go if it were dead-lettered from `queue`.

    - `key`: the message's routing key before it is dead-lettered.
    - `onward_key`: its routing key afterward.
    - `reasons`: the possible causes of dead-lettering, such as rejection or expiry.
    - `queues`: the queues that would receive the message next.
    - `again`: the receiving queues that the message has already been in. These indicate a loop.
    """

    queue: str
    key: str
    end: End
    reasons: tuple[Reason, ...] = ()
    ttl_ms: int | None = None
    exchange: str = ""
    onward_key: str = ""
    hops: tuple[Hop, ...] = ()
    queues: tuple[str, ...] = ()
    again: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class MessageTrace:
    """The route that a message would take if it were published.

    - `queues`: the queues that would receive the message. Empty if it is unroutable.
    - `deaths`: where the message would go if it were then dead-lettered.
    - `near`: the bindings that almost match the message, closest match first.
    - `chooses`: the exchanges on the route that pick just one of their bindings, by hash or at random.
    """

    exchange: str
    key: str
    hops: tuple[Hop, ...]
    queues: tuple[str, ...]
    deaths: tuple[DeadLetterStep, ...] = ()
    near: tuple[NearMiss, ...] = ()
    chooses: tuple[str, ...] = ()


def trace_message(topology: Topology, exchange: str, key: str, headers: Table = ()) -> MessageTrace:
    """Trace a message from an exchange through all routing and dead-letter steps."""
    router = topology.router
    keys = (key, *get_cc_routing_keys(headers))
    hops = tuple(router.trace_route(exchange, keys, headers))
    queues = _get_destination_queue_names(hops)
    walked = [exchange, *(hop.place.name for hop in hops if not hop.place.is_queue)]
    return MessageTrace(
        exchange,
        key,
        hops,
        queues,
        _trace_dead_letter_steps(topology, queues, keys, headers),
        find_almost_matching_bindings(topology, dict.fromkeys(walked), keys, headers, hops),
        tuple(name for name in dict.fromkeys(walked) if router.get_exchange_type(name) in _CHOOSING),
    )


_CHOOSING = frozenset({"x-consistent-hash", "x-modulus-hash", "x-random", "x-local-random"})


def _get_destination_queue_names(hops: Iterable[Hop]) -> tuple[str, ...]:
    return tuple(sorted({hop.place.name for hop in hops if hop.place.is_queue}))


def _trace_dead_letter_steps(
    topology: Topology, queues: Iterable[str], keys: tuple[str, ...], headers: Table
) -> tuple[DeadLetterStep, ...]:
    deaths: list[DeadLetterStep] = []
    waiting = [(queue, keys, headers, frozenset({queue})) for queue in queues]
    visited = {(queue, keys) for queue in queues}
    for queue, own, head, before in waiting:
        if len(deaths) == _MOST_DEATHS:
            break
        dying = topology.dead_letter_settings_by_queue[queue]
        onward = own if dying.key is None else (dying.key,)
        marked = head if dying.exchange is None else _add_first_and_last_death_headers(head, dying, topology.router.old)
        death = _build_dead_letter_step(topology, dying, own[0], onward, marked, before)
        deaths.append(death)
        for name in death.queues:
            if (name, onward) not in visited:
                visited.add((name, onward))
                waiting.append((name, onward, marked, before | {name}))
    return tuple(deaths)


def _build_dead_letter_step(
    topology: Topology,
    dying: DeadLetterSettings,
    key: str,
    onward: tuple[str, ...],
    headers: Table,
    before: frozenset[str],
) -> DeadLetterStep:
    end, hops = End.DROPPED, list[Hop]()
    if topology.queues[dying.name].type == "stream":
        end = End.NEVER
    elif dying.exchange is not None and dying.exchange not in topology.router:
        end = End.NO_EXCHANGE
    elif dying.exchange is not None:
        hops = topology.router.trace_route(dying.exchange, onward, headers)
        end = End.GOES_ON if _get_destination_queue_names(hops) else End.NO_ROUTE
    queues = _get_destination_queue_names(hops)
    return DeadLetterStep(
        dying.name,
        key,
        end,
        dying.reasons,
        dying.ttl_ms,
        dying.exchange or "",
        onward[0] if dying.exchange is not None else "",
        tuple(hops),
        queues,
        tuple(name for name in queues if name in before),
    )


def _add_first_and_last_death_headers(headers: Table, dying: DeadLetterSettings, old: bool) -> Table:
    """Add the x-first-death and x-last-death headers that the broker would set."""
    reason = dying.reasons[0] if dying.reasons else Reason.REJECTED
    death_fields = {b"queue": dying.name.encode(), b"reason": reason.encode()}
    present = {name for name, _ in headers}
    first = tuple((b"x-first-death-" + name, Field("S", value)) for name, value in death_fields.items())
    last = () if old else tuple((b"x-last-death-" + name, Field("S", value)) for name, value in death_fields.items())
    kept = tuple(entry for entry in headers if not entry[0].startswith(b"x-last-death-"))
    return (*kept, *(entry for entry in first if entry[0] not in present), *last)
