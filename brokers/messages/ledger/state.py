"""The state that a replay needs to resume, as stored in its job's progress. Times are Unix milliseconds.

The same progress also holds the records of `doubt_log` and the `watch`, which have their own types.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import msgspec

from brokers.jobs.running_job import RunningJob


class ReplayState(msgspec.Struct):
    """A job's progress. A job resumes after an upgrade, so renaming a stored name needs a migration."""

    # What the first pass found. `total` is the number of messages that the replay covers, or None before that pass.
    total: int | None = None
    ready_at_start: int | None = msgspec.field(default=None, name="there")
    unacked_at_start: int = msgspec.field(default=0, name="held_at_start")
    counted_ms: int | None = None
    last_archive_id: int | None = msgspec.field(default=None, name="last")
    # See `crash_loss`.
    can_source_lose_messages: bool = False

    passes: int = 0
    # The broker has received the acks of all earlier batches. None if the job has never read its queue.
    first_unacked_batch: int | None = msgspec.field(default=None, name="heard")
    # When the last pass that read the whole queue began.
    read_whole_ms: int = 0
    # The batches whose confirms a resource alarm delayed.
    blocked_batches: list[int] = msgspec.field(default_factory=list, name="blocked_pages")
    # How many unselected messages an archive job had to archive at their delivery limit.
    archived_at_limit: int = msgspec.field(default=0, name="at_limit")
    # The exchanges and private keys that the replay declared.
    declared_exchanges: list[str] = []
    declared_bindings: list[str] = []
    # The target queues whose consumers could lose a retry, and those for which that is unknown.
    refused_queues: list[str] = []
    unanswered_queues: list[str] = []
    # The `RiskCode` of each risk that applied to the messages.
    risks: list[str] = []

    has_lost_connection: bool = msgspec.field(default=False, name="lost_connection")
    # Such a safety copy has no ledger entry, and can stand for an identical message that was never sent.
    has_copied_redeliveries: bool = False
    has_reordered: bool = msgspec.field(default=False, name="reordered")
    was_nacked: bool = msgspec.field(default=False, name="nacked")
    was_target_unavailable: bool = msgspec.field(default=False, name="target_unavailable")

    # The job paused because the target or the undo space can't take its next message.
    lacks_space: bool = False
    # Why the replay isn't sending right now, for display.
    stall_reason: str = msgspec.field(default="", name="waits_for")
    is_waiting_for_consumers: bool = msgspec.field(default=False, name="waits_for_consumers")

    @property
    def declared_objects(self) -> dict[str, list[str]]:
        """What the replay added to the broker, for the audit log."""
        declared = {"declared_exchanges": self.declared_exchanges, "declared_bindings": self.declared_bindings}
        return {kind: names for kind, names in declared.items() if names}


def load_state(progress: Mapping[str, Any]) -> ReplayState:
    return msgspec.convert(progress, ReplayState)


@contextmanager
def edit_state(running: RunningJob, *, durable: bool = False) -> Iterator[ReplayState]:
    """Save the fields that the `with` block changes. Only a `durable` change is sure to survive a crash."""
    state = load_state(running.progress)
    before = msgspec.to_builtins(state)
    yield state
    changes = {name: value for name, value in msgspec.to_builtins(state).items() if value != before[name]}
    if durable:
        running.persist_progress(changes)
    else:
        running.save_progress(progress=changes)


def report_stall(running: RunningJob, reason: str) -> None:
    if reason:
        running.paced.set()
    with edit_state(running) as state:
        state.stall_reason = reason
