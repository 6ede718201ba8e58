"""What the rules of one broker remember from moment to moment, as bytes in its `Watch`."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
import numpy as np

from brokers.alerts.machine import Watched


class _Stored(msgspec.Struct, array_like=True):
    rule_id: int
    revision: int
    at_ms: int
    slots: bytes
    stages: bytes
    lasted_ms: bytes
    known_ms: bytes
    peak: bytes


# By rule and revision: an edited rule begins anew.
Memory = Mapping[tuple[int, int], Watched]
_TYPES = (np.uint32, np.int8, np.int64, np.int64, np.float64)


def encode(memory: Memory) -> bytes:
    """Return what is remembered as bytes."""
    return msgspec.msgpack.encode(
        [
            _Stored(
                *key,
                active.at_ms,
                *(
                    column.tobytes()
                    for column in (active.slots, active.stages, active.lasted_ms, active.known_ms, active.peak)
                ),
            )
            for key, active in memory.items()
        ]
    )


def decode(data: bytes) -> dict[tuple[int, int], Watched]:
    """Return what `encode` was given. What can't be read counts as nothing remembered: open alerts are then found."""
    if not data:
        return {}
    return {
        (row.rule_id, row.revision): Watched(
            row.at_ms,
            *(
                np.frombuffer(column, dtype).copy()
                for column, dtype in zip(
                    (row.slots, row.stages, row.lasted_ms, row.known_ms, row.peak), _TYPES, strict=True
                )
            ),
        )
        for row in msgspec.msgpack.decode(data, type=list[_Stored])
    }
