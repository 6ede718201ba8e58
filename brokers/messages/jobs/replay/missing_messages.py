"""Describes the messages that left a queue before its replay reached them."""

from brokers.messages.jobs.sources.queue_source import QueueSource
from brokers.messages.ledger.state import ReplayState


class MissingMessages:
    """The messages that a replay attempt expected but never received."""

    def __init__(self) -> None:
        self.count = 0
        # The number of in-doubt messages that were assumed to be redeliveries.
        self.assumed_redeliveries = 0
        self._reasons: list[str] = []

    def record_reasons(self, source: QueueSource, archived: int, *, has_restarted: bool) -> None:
        self._reasons = []
        if archived:
            self._reasons.append(f"{archived:,} {'was' if archived == 1 else 'were'} archived in the meantime.")
        if has_restarted:
            self._reasons.append(
                "RabbitMQ restarted in the meantime, which loses messages that were not yet written to disk."
            )
        if source.info.facts.expires_ms is not None:
            self._reasons.append("Messages in this queue have a TTL and may have expired.")
        if source.info.facts.consumers:
            self._reasons.append("The queue has consumers, which may have received the messages.")

    def describe(self, state: ReplayState) -> str:
        """Describe the messages that disappeared from the queue during the replay, or return an empty string."""
        if self.count <= 0:
            return ""
        messages, were, are = f"{self.count:,} messages are", "they were", "are"
        if self.count == 1:
            messages, were, are = "1 message is", "it was", "is"
        detail = f"{messages} missing: {were} in the queue when the replay started, but {are} no longer there"
        # A redelivered message can't be distinguished from an identical one that was never sent.
        places = []
        if self.assumed_redeliveries:
            places.append("the messages in doubt")
        if state.has_copied_redeliveries:
            places.append("the archived copies")
        if places:
            detail = f"Up to {detail}, or {are} among {' or '.join(places)}"
        return " ".join(["", f"{detail}.", *self._reasons])
