"""The management address that a person entered does not answer: since when, and which node is asked in its place."""

from __future__ import annotations

import msgspec

from brokers.registry.models import Broker


class UnreachableAddress(msgspec.Struct, frozen=True):
    """`sentence` says why it does not answer; `node` is the node that does not, where that is known.

    `url` is the management address of another node of the cluster, which is asked meanwhile, and `instead` that node's
    name; both are empty where none can be asked. Times in Unix milliseconds of our clock.
    """

    since_ms: int
    sentence: str
    node: str = ""
    url: str = ""
    instead: str = ""
    # When the entered address, or another node, was last tried.
    tried_ms: int = 0


def unreachable_address_of(broker: Broker) -> UnreachableAddress | None:
    """Return how a broker's entered address is away, None where it answers."""
    if not broker.away:
        return None
    try:
        return msgspec.convert(broker.away, UnreachableAddress)
    except msgspec.ValidationError:
        return None  # of another version of ours


def note(broker: Broker, away: UnreachableAddress | None) -> None:
    """Write it down, unless the broker was edited meanwhile: then it is about an address of before."""
    stored = {} if away is None else msgspec.to_builtins(away)
    if stored == broker.away:
        return
    broker.away = stored
    Broker.objects.filter(id=broker.id, revision=broker.revision).update(away=stored)
