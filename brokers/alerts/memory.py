"""What the rules of one broker remember from moment to moment, as bytes in its `Watch`."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
import numpy as np

from brokers.alerts.machine import ActiveObjects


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
Memory = Mapping[tuple[int, int], ActiveObjects]
# In the order of the fields of both `_Stored` and `ActiveObjects`.
_COLUMNS = {"slots": np.uint32, "stages": np.int8, "lasted_ms": np.int64, "known_ms": np.int64, "peak": np.float64}


def encode(memory: Memory) -> bytes:
    """Return what is remembered as bytes."""
    rows = [
        _Stored(*key, active.at_ms, *(getattr(active, name).tobytes() for name in _COLUMNS))
        for key, active in memory.items()
    ]
    return msgspec.msgpack.encode(rows)


def decode(data: bytes) -> dict[tuple[int, int], ActiveObjects]:
    """Return what `encode` was given. Raises MsgspecError or ValueError where it can't be read."""
    if not data:
        return {}
    return {
        (row.rule_id, row.revision): ActiveObjects(
            row.at_ms, *(np.frombuffer(getattr(row, name), dtype).copy() for name, dtype in _COLUMNS.items())
        )
        for row in msgspec.msgpack.decode(data, type=list[_Stored])
    }
