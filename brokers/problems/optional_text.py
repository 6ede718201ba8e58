"""Lists the texts that a notification can do without, and builds them so that none can hold it back."""

from collections.abc import Callable
from enum import StrEnum

from brokers.jobs.periodic.parts import run_part


class OptionalText(StrEnum):
    """The value is the label that users see if building the text fails."""

    DESCRIPTION = "Problem description"
    FIRING = "Notification details"
    RESOLUTION = "Resolution details"
    DETECTION = "Detected cause in notifications"
    CONSUMER_EXIT = "Consumer exit in notifications"
    AFFECTED_QUEUES = "Affected queues in notifications"
    CHANGES = "Recent changes in notifications"
    ADVICE = "Advice in notifications"
    OWNERS = "Owner and runbook in notifications"
    EXCEPTIONS = "Exception text in notifications"

    def build[D, T](self, broker_id: int, function: Callable[[], T], *, default: D) -> T | D:
        """Return the result of `function`, or `default` if it raises or is hanging."""
        return run_part(self.value, broker_id, function, default=default)
