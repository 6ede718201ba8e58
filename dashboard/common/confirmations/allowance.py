"""Limits a destructive action to the number of messages and consumers that the user confirmed.

The limits can be stored as JSON, so that background jobs can check them later.
"""

from collections.abc import Iterable
from typing import Any, Self

import msgspec

from brokers.core.units.plurals import format_message_count
from dashboard.accounts.audit import ActionRefusedError
from dashboard.common.confirmations.preview import Loss


class MoreThanConfirmedError(ActionRefusedError):
    """Raised if an action would destroy more messages or consumers than the user confirmed."""


class Allowance(msgspec.Struct):
    """The number of messages and consumers that the user agreed to lose in a destructive action.

    - `limits`: the maximum (messages, consumers) for each queue. None means no limit.
    - `spare`: how many messages may be lost beyond those limits, in total over all queues.
    - `unlimited`: whether any number of the messages that the request names may be deleted. This never covers side
      effects, or the queues in `limits`.
    """

    limits: dict[str, tuple[int | None, int | None]] = {}
    spare: int = 0
    unlimited: bool = False

    @classmethod
    def from_losses(cls, losses: Iterable[Loss]) -> Self:
        """Create an allowance that permits exactly the message and consumer counts in `losses`."""
        return cls({loss.key: (loss.messages, loss.consumers) for loss in losses})

    @classmethod
    def from_json(cls, stored: Any) -> Self:
        return msgspec.convert(stored, cls)

    def as_json(self) -> Any:
        """Return the limits as data that can be stored in a JSONField."""
        return msgspec.json.decode(msgspec.json.encode(self))

    def to_audit_log_details(self) -> dict[str, Any]:
        """Return the total number of messages that the user agreed to delete, as a dict for the audit log."""
        counts = [messages for messages, _ in self.limits.values()]
        total = "unknown" if None in counts else sum(filter(None, counts)) + self.spare
        return {"confirmed_messages": total} if counts else {}

    def restrict_to_queues(self, losses: Iterable[Loss]) -> Self:
        """Return a copy that covers only the queues in `losses`."""
        keys = {loss.key for loss in losses}
        return type(self)({key: self.limits[key] for key in keys & self.limits.keys()}, unlimited=self.unlimited)

    def get_confirmed_message_count(self, loss: Loss) -> int | None:
        """Return how many messages may be deleted from the queue in `loss`, or None if there is no limit."""
        messages, _ = self.limits.get(loss.key, (0, 0))
        return None if self._is_unlimited(loss) or messages is None else messages + self.spare

    def check_losses_within_limits(self, losses: Iterable[Loss]) -> None:
        """Raise MoreThanConfirmedError if an action would destroy more than the user confirmed."""
        for loss in losses:
            # The user agreed to remove the route, however many messages its queue holds by now.
            is_confirmed_route = loss.is_route and loss.key in self.limits
            if is_confirmed_route or self._is_unlimited(loss):
                continue
            if loss.is_route:
                raise MoreThanConfirmedError(f"“{loss.name}” would now lose its dead-letter route too.")
            messages, consumers = self.limits.get(loss.key, (0, 0))
            if messages is not None and (loss.messages is None or loss.messages > messages + self.spare):
                raise MoreThanConfirmedError(
                    f"“{loss.name}” would now lose {format_message_count(loss.messages)}, "
                    f"but only {messages + self.spare:,} {'was' if messages + self.spare == 1 else 'were'} confirmed."
                )
            if consumers is not None and (loss.consumers is None or loss.consumers > consumers):
                raise MoreThanConfirmedError(f"“{loss.name}” has more consumers now than the confirmation showed.")
            if messages is not None and loss.messages is not None and loss.messages > messages:
                self.spare -= loss.messages - messages
                self.limits[loss.key] = (loss.messages, consumers)

    def _is_unlimited(self, loss: Loss) -> bool:
        return self.unlimited and not loss.is_side_effect and loss.key not in self.limits
