"""The states that a queue can be in, and the badge of each."""

from dataclasses import dataclass
from enum import StrEnum

from dashboard.core.cell_markup import TONES


class State(StrEnum):
    """A queue's state, as used in URLs and the API."""

    DOWN = "down"
    MINORITY = "minority"
    LOSING = "losing"
    FAILING = "failing"
    LOOP = "redelivery_loop"
    EXPIRING = "expiring"
    STOPPED = "stopped"
    STALLED = "stalled"
    STARVED = "starved"
    BEHIND = "behind"
    PROBLEM = "problem"
    PAUSED = "paused"
    FLOW = "flow"
    HOLDING = "holding"
    STALE = "stale"
    UNKNOWN = "unknown"
    NEW = "new"
    WAITING = "waiting"
    OK = "ok"
    IDLE = "idle"


@dataclass(frozen=True, slots=True)
class Badge:
    icon: str
    word: str
    says: str
    edge: str = ""

    @property
    def tone(self) -> str:
        """The color of the icon."""
        return TONES[self.icon]


STATE_BADGES: dict[State, Badge] = {
    State.DOWN: Badge("critical", "Down", "RabbitMQ reports that the queue is not running.", "critical"),
    State.MINORITY: Badge("critical", "No majority", "Most of the queue’s replicas are offline.", "critical"),
    State.LOSING: Badge("critical", "Losing messages", "The queue is losing messages.", "critical"),
    State.FAILING: Badge("warning", "Failing", "Consumers are failing to process messages.", "warning"),
    State.LOOP: Badge("warning", "Redelivery loop", "The same messages keep being redelivered.", "warning"),
    State.EXPIRING: Badge("warning", "Messages expiring", "Messages are expiring before they are consumed.", "warning"),
    State.STOPPED: Badge("stopped", "No consumers", "Messages are waiting, but the queue has no consumers.", "warning"),
    State.STALLED: Badge("stalled", "Stalled", "The queue has consumers, but they are not acking.", "warning"),
    State.STARVED: Badge("behind", "Limited by prefetch", "Consumers are slowed down by their prefetch limit."),
    State.BEHIND: Badge("behind", "Falling behind", "Messages are arriving faster than they are consumed.", "warning"),
    State.PROBLEM: Badge("warning", "Other problem", "The queue has an open problem.", "warning"),
    State.PAUSED: Badge("notice", "Paused", "The queue won’t deliver messages until it is resumed."),
    State.FLOW: Badge("notice", "Flow control", "RabbitMQ is throttling publishers."),
    State.HOLDING: Badge("dead", "Has dead letters", "This dead-letter queue contains messages."),
    State.STALE: Badge("stale", "Stale", "The broker isn’t sending new data. These are the last known values."),
    State.UNKNOWN: Badge("unknown", "Unknown", "The broker doesn’t report enough metrics for this queue."),
    State.NEW: Badge("unknown", "Waiting for data", "Consumer rates aren’t available yet."),
    State.WAITING: Badge("queued", "Delayed", "This queue holds messages until their delay expires."),
    State.OK: Badge("ok", "Keeping up", "Consumers are keeping up with incoming messages."),
    State.IDLE: Badge("idle", "Idle", "The queue is empty and has no traffic."),
}
