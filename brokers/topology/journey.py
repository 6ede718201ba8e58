"""Where a message would go: the queues that get it, and what becomes of it if it dies there, to the end. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.dead_letter_routes import DeadLettering, Reason
from brokers.rabbitmq.routing import Hop, copies
from brokers.topology.missed_bindings import Miss, misses
from brokers.topology.reading import Topology

# A message can be followed through so many queues. A fan-out of dead letters may have thousands.
_MOST_DEATHS = 500


class End(StrEnum):
    """The outcome for a message that a queue dead-letters."""

    GOES_ON = "goes_on"  # its dead-letter exchange leads to other queues
    DROPPED = "dropped"  # the queue has no dead-letter exchange
    NO_EXCHANGE = "no_exchange"  # its dead-letter exchange does not exist: dropped
    NO_ROUTE = "no_route"  # its dead-letter exchange leads this message to no queue: dropped
    NEVER = "never"  # messages don't die in a stream


@dataclass(frozen=True, slots=True)
class Death:
    """What becomes of the message if it dies in `queue`, where its key is `key`.

    `reasons`: for which it can die there. `exchange` and `onward_key`: where it goes then; `queues` get it there, of
    which it has been in those of `again` before. `ttl_ms`: how long it can wait in the queue, None for ever.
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
class Journey:
    """Every step of one message. `queues` get it; none: it is unroutable. `deaths` begin with those in these queues.

    `near` are bindings that did not match, those that lack least first. `chooses`: exchanges on its way whose type
    sends each message to one of their bindings, so that only one of the queues behind them gets it.
    """

    exchange: str
    key: str
    hops: tuple[Hop, ...]
    queues: tuple[str, ...]
    deaths: tuple[Death, ...] = ()
    near: tuple[Miss, ...] = ()
    chooses: tuple[str, ...] = ()


def follow(topology: Topology, exchange: str, key: str, headers: Table = ()) -> Journey:
    """Follow a message from its exchange to its end."""
    router = topology.router
    keys = (key, *copies(headers))
    hops = tuple(router.trace(exchange, keys, headers))
    queues = _queues(hops)
    walked = [exchange, *(hop.place.name for hop in hops if not hop.place.is_queue)]
    return Journey(
        exchange,
        key,
        hops,
        queues,
        _deaths(topology, queues, keys, headers),
        misses(topology, dict.fromkeys(walked), keys, headers, hops),
        tuple(name for name in dict.fromkeys(walked) if router.type_of(name) in _CHOOSING),
    )


_CHOOSING = frozenset({"x-consistent-hash", "x-modulus-hash", "x-random", "x-local-random"})


def _queues(hops: Iterable[Hop]) -> tuple[str, ...]:
    return tuple(sorted({hop.place.name for hop in hops if hop.place.is_queue}))


def _deaths(topology: Topology, queues: Iterable[str], keys: tuple[str, ...], headers: Table) -> tuple[Death, ...]:
    deaths: list[Death] = []
    waiting = [(queue, keys, headers, frozenset({queue})) for queue in queues]
    visited = {(queue, keys) for queue in queues}
    for queue, own, head, before in waiting:
        if len(deaths) == _MOST_DEATHS:
            break
        dying = topology.dead_lettering[queue]
        onward = own if dying.key is None else (dying.key,)
        marked = head if dying.exchange is None else _marked(head, dying, topology.router.old)
        death = _death(topology, dying, own[0], onward, marked, before)
        deaths.append(death)
        for name in death.queues:
            if (name, onward) not in visited:
                visited.add((name, onward))
                waiting.append((name, onward, marked, before | {name}))
    return tuple(deaths)


def _death(
    topology: Topology, dying: DeadLettering, key: str, onward: tuple[str, ...], headers: Table, before: frozenset[str]
) -> Death:
    end, hops = End.DROPPED, list[Hop]()
    if topology.queues[dying.name].type == "stream":
        end = End.NEVER
    elif dying.exchange is not None and dying.exchange not in topology.router:
        end = End.NO_EXCHANGE
    elif dying.exchange is not None:
        hops = topology.router.trace(dying.exchange, onward, headers)
        end = End.GOES_ON if _queues(hops) else End.NO_ROUTE
    queues = _queues(hops)
    return Death(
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


def _marked(headers: Table, dying: DeadLettering, old: bool) -> Table:
    """Return the headers with those that the broker adds to a dead letter and a headers exchange can compare."""
    reason = dying.reasons[0] if dying.reasons else Reason.REJECTED
    death_fields = {b"queue": dying.name.encode(), b"reason": reason.encode()}
    present = {name for name, _ in headers}
    first = tuple((b"x-first-death-" + name, Field("S", value)) for name, value in death_fields.items())
    last = () if old else tuple((b"x-last-death-" + name, Field("S", value)) for name, value in death_fields.items())
    kept = tuple(entry for entry in headers if not entry[0].startswith(b"x-last-death-"))
    return (*kept, *(entry for entry in first if entry[0] not in present), *last)
