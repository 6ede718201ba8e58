"""When a tick shows that the definitions are out of date, and how soon they are read again."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

import numpy as np

from brokers.by_broker import ByBroker
from brokers.collect.answers.families import VHOST_STATUS
from brokers.collect.answers.types import Scrape
from brokers.collect.frame.build import BuiltSnapshot
from brokers.collect.frame.labels import LabelCache
from brokers.series.metrics import Kind

# After a change they are read with each tick for so long: a broker tells of it bit by bit.
RESTLESS_MS = 20_000
# So many readings come whatever they cost, and one more each five minutes: things may change all the time.
_FREE, _FREE_EVERY_MS = 3, 300_000


@dataclass(frozen=True, slots=True)
class DefinitionSigns:
    """What of a tick hangs on definitions: where it changed, they are other ones.

    Nodes that run, queues that several nodes tell of, those that nobody does, and vhosts that were deleted.
    """

    running: frozenset[str]
    contested: tuple[int, ...]
    untold: bytes
    deleted: tuple[int, ...]


def signs(built: BuiltSnapshot, answers: Scrape, labels: LabelCache) -> DefinitionSigns:
    """Return the signs of a tick."""
    queues = built.frame.table(Kind.QUEUE)
    untold = queues.slots[np.isnan(queues.column("ready"))]
    running = frozenset(name for name, node in built.facts.nodes.items() if node.running)
    return DefinitionSigns(running, built.contested, untold.tobytes(), _deleted(answers, labels))


def _deleted(answers: Scrape, labels: LabelCache) -> tuple[int, ...]:
    """Return the slots of vhosts that the definitions have and the nodes have no more."""
    by_node = [families[VHOST_STATUS][0] for families in (answers.exposed or {}).values() if VHOST_STATUS in families]
    if not any(by_node):  # no version is without vhosts: it does not report
        return ()
    existing = set(labels.slots(Kind.VHOST, max(by_node, key=len)).tolist())
    vhosts = labels.directory.by_slot.get(Kind.VHOST, {})
    return tuple(sorted(slot for slot, vhost in vhosts.items() if vhost.gone_ms is None and slot not in existing))


class RefreshUrgency(StrEnum):
    """How soon definitions are read again."""

    NONE = "none"
    # As soon as what they cost allows.
    SOON = "soon"
    # Whatever they cost.
    AT_ONCE = "at once"


@dataclass(frozen=True, slots=True)
class _Restlessness:
    """The signs of a broker's last tick in this process, until when it is restless, and how many readings are free."""

    signs: DefinitionSigns
    until_ms: int = 0
    free: float = _FREE
    free_ms: int = 0


_by_broker: ByBroker[_Restlessness] = ByBroker()


def refresh_urgency(broker_id: int, now: DefinitionSigns, at_ms: int) -> RefreshUrgency:
    """Tell how soon the definitions are to be read: the signs changed, in this tick or a moment ago."""
    before = _by_broker.get(broker_id, _Restlessness(now))
    if before.signs == now:
        _by_broker[broker_id] = before
        return RefreshUrgency.SOON if 0 < before.until_ms - at_ms <= RESTLESS_MS else RefreshUrgency.NONE
    free = min(_FREE, before.free + max(0, at_ms - before.free_ms) / _FREE_EVERY_MS)
    _by_broker[broker_id] = _Restlessness(now, at_ms + RESTLESS_MS, free - 1 if free >= 1 else free, at_ms)
    return RefreshUrgency.AT_ONCE if free >= 1 else RefreshUrgency.SOON
