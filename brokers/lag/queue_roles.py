"""What a queue is for, as far as its figures are to be read by it: flags by slot, from the definitions."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.rabbitmq.policy import in_effect
from brokers.registry.slots import Directory
from brokers.series.current import aligner
from brokers.series.metrics import Kind

Flags = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class QueueRoles:
    """Of some queues, in the order asked for: dead-letter queues, those whose messages wait for their time, streams.

    `defined`: the broker told what it is; of others nobody knows. `counted`: RabbitMQ counts by queue what all its
    consumers take; `other`: it does not. Neither: not told. `vhosts`: the slot of each queue's vhost, -1 where it has
    none. `expires_s`: how long messages live in it, infinite where that is unknown.
    """

    letters: Flags
    waits: Flags
    streams: Flags
    counted: Flags
    other: Flags
    defined: Flags
    vhosts: NDArray[np.int64]
    expires_s: NDArray[np.float64]


class _Definition(msgspec.Struct, frozen=True):
    type: str | None = None
    dead_letters_of: tuple[str, ...] = ()
    named_like_dlq: bool = False
    waits: bool = False
    consumers_counted: bool | None = None
    arguments: dict[str, Any] = {}
    effective_policy: dict[str, Any] = {}


_LETTERS, _WAITS, _STREAM, _COUNTED, _OTHER, _DEFINED = 1, 2, 4, 8, 16, 32
_decoder = msgspec.json.Decoder(_Definition)


@dataclass(slots=True)
class RoleCache:
    """The flags of one broker's queues, read again where the registry's directory has changed."""

    _revision: int = -1
    _directory: Directory | None = None
    # Of the queues in `_slots`, ascending.
    _slots: NDArray[np.uint32] = field(default_factory=lambda: np.zeros(0, dtype=np.uint32))
    _codes: NDArray[np.uint8] = field(default_factory=lambda: np.zeros(0, dtype=np.uint8))
    _vhosts: NDArray[np.int64] = field(default_factory=lambda: np.zeros(0, dtype=np.int64))
    _expires_s: NDArray[np.float64] = field(default_factory=lambda: np.zeros(0))
    _known: dict[int, tuple[bytes, int, float]] = field(default_factory=dict)

    def of(self, directory: Directory, slots: NDArray[np.uint32]) -> QueueRoles:
        """Return the roles of the queues in these slots; of what has no definition yet nothing is known: no flag."""
        if self._revision != directory.revision or self._directory is not directory:
            self._read(directory)
        align = aligner(self._slots, slots)
        codes, vhosts = align(self._codes, 0).astype(np.uint8), align(self._vhosts, -1).astype(np.int64)
        expires_s = align(self._expires_s, np.inf)
        letters, waits, streams, counted, other, defined = (
            (codes & code) > 0 for code in (_LETTERS, _WAITS, _STREAM, _COUNTED, _OTHER, _DEFINED)
        )
        return QueueRoles(letters, waits, streams, counted, other, defined, vhosts, expires_s)

    def _read(self, directory: Directory) -> None:
        queues = directory.by_slot.get(Kind.QUEUE, {})
        traits: dict[int, tuple[bytes, int, float]] = {}
        for slot, queue in sorted(queues.items()):
            cached = self._known.get(slot)
            if cached is None or cached[0] is not queue.detail:
                cached = (queue.detail, *_traits(queue.detail))
            traits[slot] = cached
        self._slots = np.array(list(traits), dtype=np.uint32)
        self._codes = np.array([code for _, code, _ in traits.values()], dtype=np.uint8)
        self._expires_s = np.array([seconds for _, _, seconds in traits.values()], dtype=np.float64)
        vhosts = {name.name: slot for name, slot in directory.by_name.get(Kind.VHOST, {}).items()}
        self._vhosts = np.array([vhosts.get(queues[slot].vhost, -1) for slot in traits], dtype=np.int64)
        self._known, self._revision, self._directory = traits, directory.revision, directory


def _traits(detail: bytes) -> tuple[int, float]:
    """Return a queue's flags, and how many seconds messages live in it."""
    try:
        definition = _decoder.decode(detail or b"{}")
    except msgspec.MsgspecError:  # written by a later version: nothing is known of it
        return 0, math.inf
    letters = _LETTERS if definition.dead_letters_of or definition.named_like_dlq else 0
    consumers = {None: 0, True: _COUNTED, False: _OTHER}[definition.consumers_counted]
    defined = _DEFINED if definition.type is not None else 0
    flags = (
        letters
        | consumers
        | defined
        | (_WAITS if definition.waits else 0)
        | (_STREAM if definition.type == "stream" else 0)
    )
    ttl_ms = in_effect("message-ttl", definition.arguments, definition.effective_policy, definition.type)
    return flags, ttl_ms / 1000 if isinstance(ttl_ms, int) and definition.type != "stream" else math.inf


_caches = ByBroker(lambda _: RoleCache())


def roles_of(directory: Directory, slots: NDArray[np.uint32]) -> QueueRoles:
    """Return the roles of a broker's queues in these slots; `directory` is refreshed by its owner."""
    return _caches[directory.broker_id].of(directory, slots)
