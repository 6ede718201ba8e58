"""Names the steps that analyze a snapshot. One that raises or hangs costs only its own results."""

from enum import StrEnum


class Step(StrEnum):
    """The value is the label that users see if the step fails."""

    NODE_SUMMARY = "Node summary"
    VHOST_SUMMARY = "Vhost summary"
    DEAD_LETTER_SUMMARY = "Dead-letter summary"
    OWN_READS = "Peek and scan check"
    QUEUE_DOWN = "Queue availability check"
    MESSAGE_LOSS = "Message loss check"
    FILLING = "Queue capacity check"
    FAILING = "Failing queue check"
    CONSUMERS = "Consumer check"
    STUCK_CONSUMERS = "Stuck consumer check"
    DEAD_LETTERS = "Dead-letter queue check"
