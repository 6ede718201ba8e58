"""Detects from poll results that definitions are out of date, and decides how soon to refresh them.

Temporary queues come and go all day, so they wait for the next regular refresh.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

import numpy as np

from brokers.core.by_broker import BrokerCache
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.families import VHOST_STATUS
from brokers.polling.responses.types import Scrape
from brokers.polling.snapshot.build import BuiltSnapshot
from brokers.polling.snapshot.labels import LabelCache
from brokers.rabbitmq.libraries.generated_names import NameOrigin, find_name_origin
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.registry.slots import UNDEFINED, KnownObject, ObjectIndex, ObjectName
from brokers.registry.temporary_queues import is_known_as_temporary

# After a change, keep refreshing for this long, because the broker reports changes gradually.
RESTLESS_MS = 20_000
# A vhost's new queues are presumed to be temporary for this long after one with an ordinary name turned out to be.
_CHURN_MS = 600_000
# A token bucket for immediate refreshes: three at most, plus one every five minutes. Changes may be continuous.
_FREE, _FREE_EVERY_MS = 3, 300_000


@dataclass(frozen=True, slots=True)
class DefinitionsFingerprint:
    """The running nodes, duplicated or missing queues and deleted vhosts. Polls compare these to detect changes."""

    running: frozenset[str]
    contested: tuple[int, ...]
    untold: bytes
    deleted: tuple[int, ...]


def build_definitions_fingerprint(built: BuiltSnapshot, answers: Scrape, labels: LabelCache) -> DefinitionsFingerprint:
    queues = built.frame.table(Kind.QUEUE)
    untold = labels.select_lasting_queue_ids(queues.slots[np.isnan(queues.column("ready"))])
    running = frozenset(name for name, node in built.facts.nodes.items() if node.running)
    return DefinitionsFingerprint(running, built.contested, untold.tobytes(), _find_deleted_vhosts(answers, labels))


def _find_deleted_vhosts(answers: Scrape, labels: LabelCache) -> tuple[int, ...]:
    """Return the IDs of the vhosts that are in the stored definitions but are no longer reported."""
    by_node = [families[VHOST_STATUS][0] for families in (answers.exposed or {}).values() if VHOST_STATUS in families]
    if not any(by_node):  # a broker always has vhosts, so this family is not reported
        return ()
    existing = set(labels.resolve_slots(Kind.VHOST, max(by_node, key=len)).tolist())
    vhosts = labels.directory.by_slot.get(Kind.VHOST, {})
    return tuple(sorted(slot for slot, vhost in vhosts.items() if vhost.gone_ms is None and slot not in existing))


def has_new_lasting_object(new: Mapping[Kind, set[ObjectName]], directory: ObjectIndex, now_ms: int) -> bool:
    """Return whether any new object is likely to last. Until the next refresh, only its name is known."""
    if new[Kind.NODE] or new[Kind.VHOST]:
        return True
    slots = (directory.get_object_id(Kind.QUEUE, *name) for name in new[Kind.QUEUE])
    queues = directory.by_slot.get(Kind.QUEUE, {})
    names: list[KnownObject | ObjectName] = [
        *(queues[slot] for slot in slots if slot is not None and not is_known_as_temporary(queues[slot])),
        *new[Kind.EXCHANGE],
    ]
    vhosts = {one.vhost for one in names if find_name_origin(one.name) is NameOrigin.CHOSEN}
    return bool(vhosts and vhosts - {one.vhost for one in queues.values() if _was_mistaken_for_lasting(one, now_ms)})


def _was_mistaken_for_lasting(queue: KnownObject, now_ms: int) -> bool:
    if now_ms - queue.first_seen_ms > _CHURN_MS or is_own_queue(queue.name):
        return False
    is_gone_unread = queue.detail == UNDEFINED and queue.gone_ms is not None
    return (is_gone_unread or is_known_as_temporary(queue)) and find_name_origin(queue.name) is NameOrigin.CHOSEN


class RefreshUrgency(StrEnum):
    NONE = "none"
    # As soon as the polling budget allows.
    SOON = "soon"
    # Immediately, regardless of the budget.
    AT_ONCE = "at once"


@dataclass(frozen=True, slots=True)
class _RefreshState:
    """A change triggers an immediate refresh, within a token bucket's limit, and then frequent ones for a while."""

    signs: DefinitionsFingerprint
    until_ms: int = 0
    free: float = _FREE
    free_ms: int = 0


_by_broker: BrokerCache[_RefreshState] = BrokerCache()


def determine_refresh_urgency(broker_id: int, now: DefinitionsFingerprint, at_ms: int) -> RefreshUrgency:
    """Return how soon to refetch a broker's definitions, based on recent signs that they changed."""
    before = _by_broker.get(broker_id, _RefreshState(now))
    if before.signs == now:
        _by_broker[broker_id] = before
        return RefreshUrgency.SOON if 0 < before.until_ms - at_ms <= RESTLESS_MS else RefreshUrgency.NONE
    free = min(_FREE, before.free + max(0, at_ms - before.free_ms) / _FREE_EVERY_MS)
    _by_broker[broker_id] = _RefreshState(now, at_ms + RESTLESS_MS, free - 1 if free >= 1 else free, at_ms)
    return RefreshUrgency.AT_ONCE if free >= 1 else RefreshUrgency.SOON
