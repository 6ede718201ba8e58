"""Models for archived messages, replay ledgers, failure groups, scans and queue locks."""

# The import order registers the models, which sets the order of cascading deletes.
# isort: off
from brokers.messages.models.replays import LedgerBatch, RepeatFailure
from brokers.messages.models.archive import (
    EXPIRY,
    WITH_CONTENT,
    ArchiveKey,
    ArchiveSegment,
    ArchiveSettings,
    ArchivedMessage,
    DroppedCopies,
    Place,
    Reason,
)
from brokers.messages.models.failure_groups import MAX_NOTE, FailureGroup, GroupEvent, GroupState, ScanBaseline
from brokers.messages.models.scans import NEVER_MS, Scan, ScanChunk, ScanGroup, ScanKind
from brokers.messages.models.locks import MemoryReservation, QueueHold, TapSlot
from brokers.messages.models.unlimited_queues import LimitProblem, UnlimitedQueue
from brokers.messages.models.protocols import (
    ProtocolQuestion,
    QueueProtocol,
    describe_protocol_question,
    load_queue_protocol,
)
from brokers.messages.models.refusals import RefusedPublishes
# isort: on

__all__ = [
    "EXPIRY",
    "MAX_NOTE",
    "NEVER_MS",
    "WITH_CONTENT",
    "ArchiveKey",
    "ArchiveSegment",
    "ArchiveSettings",
    "ArchivedMessage",
    "DroppedCopies",
    "FailureGroup",
    "GroupEvent",
    "GroupState",
    "LedgerBatch",
    "LimitProblem",
    "MemoryReservation",
    "Place",
    "ProtocolQuestion",
    "QueueHold",
    "QueueProtocol",
    "Reason",
    "RefusedPublishes",
    "RepeatFailure",
    "Scan",
    "ScanBaseline",
    "ScanChunk",
    "ScanGroup",
    "ScanKind",
    "TapSlot",
    "UnlimitedQueue",
    "describe_protocol_question",
    "load_queue_protocol",
]
