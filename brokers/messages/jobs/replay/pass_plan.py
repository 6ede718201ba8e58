"""Computes how many messages one pass over a queue reads and sends."""

from dataclasses import dataclass

from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.state import ReplayState


@dataclass(frozen=True, slots=True)
class PassPlan:
    """Numbers of messages. None of them includes redeliveries."""

    # What the whole replay covers, and how many of those earlier passes have logged.
    total: int
    logged: int
    # The messages that the replay still expects to find in the queue.
    expected: int
    # The most that the replay may send before it ends or waits for a confirmation.
    to_send: int
    # This pass's part.
    to_send_now: int
    to_read_now: int


def count_covered_messages(spec: Spec, ready: int) -> int:
    """Return how many of a queue's ready messages a replay covers. A filter can match any of them."""
    if not spec.select.selects_all and spec.select.count is None:
        return ready
    return min(ready, spec.first or ready, spec.select.count or ready)


def plan_pass(spec: Spec, state: ReplayState, *, logged: int, is_confirmed: bool, max_per_pass: int) -> PassPlan:
    """Plan the next pass. `is_confirmed` is true once the user has accepted the test batch."""
    total = state.total or 0
    # With a selection, every message that was in the queue must be read.
    to_examine = total if spec.select.selects_all else state.ready_at_start or 0
    limits = [spec.first, spec.select.count]
    if not is_confirmed:
        limits.append(spec.canary)
    expected = to_examine - logged
    to_send = min([to_examine, *filter(None, limits)]) - logged
    to_send_now = min(to_send, max_per_pass)
    to_read_now = to_send_now if spec.select.selects_all else expected
    return PassPlan(total, logged, expected, to_send, to_send_now, to_read_now)
