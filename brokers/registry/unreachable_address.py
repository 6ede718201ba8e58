"""Tracks when a broker's configured management URL is unreachable, and which node is used instead."""

import msgspec

from brokers.registry.models import Broker


class UnreachableAddress(msgspec.Struct, frozen=True):
    """Records that a broker's management URL is unreachable, and which node Warren uses instead.

    - `detail`: the error message.
    - `node`: the name of the unreachable node, if known.
    - `instead`: the name of the fallback node, if there is one.
    - `url`: the management URL of the fallback node.

    Times are Unix milliseconds on Warren's clock.
    """

    since_ms: int
    detail: str = msgspec.field(name="sentence")
    node: str = ""
    url: str = ""
    instead: str = ""
    # When the configured URL or another node was last tried.
    tried_ms: int = 0


def get_unreachable_status(broker: Broker) -> UnreachableAddress | None:
    """Return the status of a broker's unreachable management URL, or None if the URL is reachable."""
    if not broker.away:
        return None
    try:
        return msgspec.convert(broker.away, UnreachableAddress)
    except msgspec.ValidationError:
        return None  # written by a different version of Warren


def save_unreachable_status(broker: Broker, away: UnreachableAddress | None) -> None:
    """Save the status, or clear it with None. Nothing is saved if the broker was edited after `broker` was loaded."""
    stored = {} if away is None else msgspec.to_builtins(away)
    if stored == broker.away:
        return
    broker.away = stored
    Broker.objects.filter(id=broker.id, revision=broker.revision).update(away=stored)
