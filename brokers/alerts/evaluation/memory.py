"""Serializes the evaluation state of a broker's rules for storage in `Watch.memory`."""

from collections.abc import Mapping
from typing import Any

import msgspec
import numpy as np

from brokers.alerts.evaluation.state_machine import ActiveAlerts, DataGaps


class _StoredState(msgspec.Struct, array_like=True):
    rule_id: int
    revision: int
    at_ms: int
    slots: bytes
    stages: bytes
    lasted_ms: bytes
    known_ms: bytes
    peak: bytes
    value: bytes
    missing: bytes
    gap_slots: bytes
    gap_lasted_ms: bytes
    last_matches: dict[str, int]


# Keyed by rule ID and revision.
Memory = Mapping[tuple[int, int], ActiveAlerts]
# In the order of the fields of `_StoredState`.
COLUMNS = "slots", "stages", "lasted_ms", "known_ms", "peak", "value", "missing"


def encode_evaluation_state(memory: Memory) -> bytes:
    return msgspec.msgpack.encode([_encode_rule_state(key, active) for key, active in memory.items()])


def _encode_rule_state(key: tuple[int, int], active: ActiveAlerts) -> _StoredState:
    arrays = *(getattr(active, name) for name in COLUMNS), active.gaps.slots, active.gaps.lasted_ms
    columns: list[Any] = [array.tobytes() for array in arrays]
    columns.append(active.last_matches)
    return _StoredState(*key, active.at_ms, *columns)


def decode_evaluation_state(data: bytes) -> dict[tuple[int, int], ActiveAlerts]:
    """Deserialize the evaluation state. Raises MsgspecError or ValueError if the data is corrupt."""
    if not data:
        return {}
    rows = msgspec.msgpack.decode(data, type=list[_StoredState])
    return {(row.rule_id, row.revision): _decode_rule_state(row) for row in rows}


def _decode_rule_state(row: _StoredState) -> ActiveAlerts:
    return ActiveAlerts(
        row.at_ms,
        np.frombuffer(row.slots, np.uint32),
        np.frombuffer(row.stages, np.int8),
        np.frombuffer(row.lasted_ms, np.int64),
        np.frombuffer(row.known_ms, np.int64),
        np.frombuffer(row.peak),
        np.frombuffer(row.value),
        np.frombuffer(row.missing, np.int8),
        DataGaps(np.frombuffer(row.gap_slots, np.uint32), np.frombuffer(row.gap_lasted_ms, np.int64)),
        row.last_matches,
    )
