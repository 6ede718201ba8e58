"""What requeuing does to a quorum queue's messages on each RabbitMQ version.

`tests/brokers/messages/test_requeue_contract.py` measures every version in this table.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from brokers.rabbitmq.versions import parse_major_minor_version


class DeadLetteredCount(Enum):
    """What happens to a message's delivery count when it is dead-lettered into a quorum queue."""

    RESET = auto()
    STALE = auto()  # it is reset, but the first delivery still shows the source queue's count
    CARRIED = auto()  # it counts toward the dead-letter queue's limit


@dataclass(frozen=True, slots=True)
class RequeueRules:
    """One version's behavior. On all versions, a reject, a closed channel and a lost connection count as a delivery."""

    dead_lettered_count: DeadLetteredCount
    is_nack_free: bool = False
    is_measured: bool = True

    @property
    def carries_count(self) -> bool:
        """Whether a dead-lettered message can arrive with its redeliveries already used up."""
        return self.dead_lettered_count is DeadLetteredCount.CARRIED


_MEASURED: Final[dict[tuple[int, ...], RequeueRules]] = {
    (3, 10): RequeueRules(DeadLetteredCount.RESET),
    (3, 12): RequeueRules(DeadLetteredCount.RESET),
    (3, 13): RequeueRules(DeadLetteredCount.RESET),
    (4, 0): RequeueRules(DeadLetteredCount.STALE),
    (4, 1): RequeueRules(DeadLetteredCount.STALE),
    (4, 2): RequeueRules(DeadLetteredCount.STALE),
    (4, 3): RequeueRules(DeadLetteredCount.CARRIED, is_nack_free=True),
}
_OTHER_BEFORE_4: Final = RequeueRules(DeadLetteredCount.RESET, is_measured=False)
_WORST_CASE: Final = RequeueRules(DeadLetteredCount.CARRIED, is_measured=False)


def get_requeue_rules(version: str) -> RequeueRules:
    """Return a version's rules, assuming the worst for a newer or unknown version."""
    release = parse_major_minor_version(version)
    return _MEASURED.get(release, _OTHER_BEFORE_4 if () < release < (4, 0) else _WORST_CASE)
