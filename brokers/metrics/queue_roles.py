"""Classifies queues by their definitions, for example as streams or dead-letter queues."""

import math
from dataclasses import dataclass, field
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Flags
from brokers.core.by_broker import BrokerCache
from brokers.metrics.series.current import build_reorder_function
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.registry.slots import ObjectIndex


@dataclass(frozen=True, slots=True)
class QueueRoles:
    """The classification of a broker's queues. Every field is an array with one element per queue.

    - `dead_letters` marks dead-letter queues.
    - `waits` marks delay queues.
    - `defined` marks queues whose definition and role are known.
    - `counted` marks queues whose consumers are all known to use AMQP 0-9-1.
    - `other` marks queues that are known to have a consumer using another protocol.
    - `vhosts` holds the vhost IDs, or -1 if unknown.
    - `expires_s` holds the message TTLs in seconds, or infinity if there is none.
    """

    dead_letters: Flags
    waits: Flags
    streams: Flags
    counted: Flags
    other: Flags
    defined: Flags
    vhosts: NDArray[np.int64]
    expires_s: NDArray[np.float64]
    # Workers hold the messages unacked until they are due.
    worker_delays: Flags
    classic: Flags


class _Definition(msgspec.Struct, frozen=True):
    type: str | None = None
    dead_letters_of: tuple[str, ...] = ()
    named_like_dlq: bool = False
    dead_letter_override: bool | None = None
    delays_in_worker: bool = False
    waits: bool = False
    role_unknown: bool = False
    consumers_counted: bool | None = None
    arguments: dict[str, Any] = {}
    effective_policy: dict[str, Any] = {}


_MESSAGES, _WAITS, _STREAM, _COUNTED, _OTHER, _DEFINED, _WORKER_DELAYS, _CLASSIC = 1, 2, 4, 8, 16, 32, 64, 128
_decoder = msgspec.json.Decoder(_Definition)


@dataclass(slots=True)
class RoleCache:
    _revision: int = -1
    _directory: ObjectIndex | None = None
    # The arrays are ordered by `_slots`, which is ascending.
    _slots: NDArray[np.uint32] = field(default_factory=lambda: np.zeros(0, dtype=np.uint32))
    _codes: NDArray[np.uint8] = field(default_factory=lambda: np.zeros(0, dtype=np.uint8))
    _vhosts: NDArray[np.int64] = field(default_factory=lambda: np.zeros(0, dtype=np.int64))
    _expires_s: NDArray[np.float64] = field(default_factory=lambda: np.zeros(0))
    _known: dict[int, tuple[bytes, int, float]] = field(default_factory=dict)

    def get_roles(self, directory: ObjectIndex, slots: NDArray[np.uint32]) -> QueueRoles:
        if self._revision != directory.revision or self._directory is not directory:
            self._reload_definitions(directory)
        align = build_reorder_function(self._slots, slots)
        codes, vhosts = align(self._codes, 0).astype(np.uint8), align(self._vhosts, -1).astype(np.int64)
        expires_s = align(self._expires_s, np.inf)
        messages, waits, streams, counted, other, defined = (
            (codes & code) > 0 for code in (_MESSAGES, _WAITS, _STREAM, _COUNTED, _OTHER, _DEFINED)
        )
        worker_delays = (codes & _WORKER_DELAYS) > 0
        classic = (codes & _CLASSIC) > 0
        return QueueRoles(messages, waits, streams, counted, other, defined, vhosts, expires_s, worker_delays, classic)

    def _reload_definitions(self, directory: ObjectIndex) -> None:
        queues = directory.by_slot.get(Kind.QUEUE, {})
        traits: dict[int, tuple[bytes, int, float]] = {}
        for slot, queue in sorted(queues.items()):
            cached = self._known.get(slot)
            if cached is None or cached[0] is not queue.detail:
                cached = (queue.detail, *_decode_flags_and_ttl(queue.detail))
            traits[slot] = cached
        self._slots = np.array(list(traits), dtype=np.uint32)
        self._codes = np.array([code for _, code, _ in traits.values()], dtype=np.uint8)
        self._expires_s = np.array([seconds for _, _, seconds in traits.values()], dtype=np.float64)
        vhosts = {name.name: slot for name, slot in directory.by_name.get(Kind.VHOST, {}).items()}
        self._vhosts = np.array([vhosts.get(queues[slot].vhost, -1) for slot in traits], dtype=np.int64)
        self._known, self._revision, self._directory = traits, directory.revision, directory


def _decode_flags_and_ttl(detail: bytes) -> tuple[int, float]:
    """Return a queue's classification as bit flags, and its message TTL in seconds."""
    try:
        definition = _decoder.decode(detail or b"{}")
    except msgspec.MsgspecError:  # one damaged row must not stop the poll
        return 0, math.inf
    override = definition.dead_letter_override
    is_detected = bool(definition.dead_letters_of) or definition.named_like_dlq
    messages = _MESSAGES if (is_detected if override is None else override) else 0
    consumers = {None: 0, True: _COUNTED, False: _OTHER}[definition.consumers_counted]
    defined = _DEFINED if definition.type is not None and not definition.role_unknown else 0
    flags = (
        messages
        | consumers
        | defined
        | (_WORKER_DELAYS if definition.delays_in_worker else 0)
        | (_WAITS if definition.waits else 0)
        | (_STREAM if definition.type == "stream" else 0)
        | (_CLASSIC if definition.type == "classic" else 0)
    )
    ttl_ms = get_effective_value("message-ttl", definition.arguments, definition.effective_policy, definition.type)
    return flags, ttl_ms / 1000 if isinstance(ttl_ms, int) and definition.type != "stream" else math.inf


_caches = BrokerCache(lambda _: RoleCache())


def get_queue_roles(directory: ObjectIndex, slots: NDArray[np.uint32]) -> QueueRoles:
    """Classify the queues with these IDs. `directory` must be up to date, and a queue that it lacks gets no role."""
    return _caches[directory.broker_id].get_roles(directory, slots)
