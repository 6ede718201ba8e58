"""How much a confirmed action may destroy. Pure, and JSON, so that a job can store it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Self

import msgspec

from dashboard.accounts.audit import ActRefusedError
from dashboard.confirmations.preview import Loss, describe_messages


class MoreThanConfirmedError(ActRefusedError):
    """An action would now destroy more than was confirmed."""


class Allowance(msgspec.Struct):
    """The confirmed messages and consumers by `Loss.key`. None was confirmed as unknown, and has no limit.

    `spare` is the number of further messages that may go, in any of these queues. With `unlimited` nothing is checked.
    """

    limits: dict[str, tuple[int | None, int | None]] = {}
    spare: int = 0
    unlimited: bool = False

    @classmethod
    def of(cls, losses: Iterable[Loss]) -> Self:
        """Return an allowance for exactly these losses."""
        return cls({loss.key: (loss.messages, loss.consumers) for loss in losses})

    @classmethod
    def from_json(cls, stored: Any) -> Self:
        """Return what `as_json` stored."""
        return msgspec.convert(stored, cls)

    def as_json(self) -> Any:
        """Return the allowance for a JSON field."""
        return msgspec.json.decode(msgspec.json.encode(self))

    def for_audit(self) -> dict[str, Any]:
        """Return the confirmed total for an audit entry's intent."""
        if self.unlimited:
            return {"confirmed_messages": "any number"}
        counts = [messages for messages, _ in self.limits.values()]
        total = "unknown" if None in counts else sum(filter(None, counts)) + self.spare
        return {"confirmed_messages": total} if counts else {}

    def restricted_to(self, losses: Iterable[Loss]) -> Self:
        """Return the part of this allowance that covers the queues of some losses."""
        keys = {loss.key for loss in losses}
        return type(self)({key: self.limits[key] for key in keys & self.limits.keys()}, unlimited=self.unlimited)

    def limit_for(self, loss: Loss) -> int | None:
        """Return how many messages may go in the place that a loss names, or None for any number."""
        messages, _ = self.limits.get(loss.key, (0, 0))
        return None if self.unlimited or messages is None else messages + self.spare

    def check(self, losses: Iterable[Loss]) -> None:
        """Raise MoreThanConfirmedError unless these losses were confirmed. What they exceed is taken from `spare`."""
        if self.unlimited:
            return
        for loss in losses:
            messages, consumers = self.limits.get(loss.key, (0, 0))
            if messages is not None and (loss.messages is None or loss.messages > messages + self.spare):
                raise MoreThanConfirmedError(
                    f"“{loss.name}” would now lose {describe_messages(loss.messages)}, "
                    f"but only {messages + self.spare:,} {'was' if messages + self.spare == 1 else 'were'} confirmed."
                )
            if consumers is not None and (loss.consumers is None or loss.consumers > consumers):
                raise MoreThanConfirmedError(f"“{loss.name}” has more consumers now than the confirmation showed.")
            if messages is not None and loss.messages is not None and loss.messages > messages:
                self.spare -= loss.messages - messages
                self.limits[loss.key] = (loss.messages, consumers)
