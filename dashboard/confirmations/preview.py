"""What an action would destroy, as it is shown before the action runs. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from brokers.registry.models import Broker

_LISTED: Final = 12


class Destructive(StrEnum):
    """The actions that need a confirmation. tests/confirmations/test_race.py fails if one has no case."""

    OPERATION = "operation"
    BULK_OPERATION = "bulk operation"
    UNDO = "undo"
    IMPORT = "import"
    DELETE_DEAD_LETTERS = "delete dead letters"
    REPLAY = "replay"
    DELETE_ARCHIVED = "delete archived messages"
    REMOVE_BROKER = "remove broker"
    ACCESS_PLAN = "access plan"


@dataclass(frozen=True, slots=True)
class Loss:
    """The most messages that an action destroys in one queue, or in whatever else holds them. None is unknown.

    `consumers` is the number of consumers that it cancels. `detail` explains the numbers: "120 ready, 3 unacked".
    """

    broker: str
    vhost: str
    name: str
    messages: int | None
    consumers: int | None = 0
    detail: str = ""
    kind: str = "queue"

    @property
    def key(self) -> str:
        """Identifies the queue across previews."""
        return json.dumps([self.broker, self.vhost, self.kind, self.name])


@dataclass(frozen=True, slots=True)
class Preview:
    """An action and what it would destroy now.

    `request` is JSON with everything that decides what the action does. A confirmation is valid only for the same
    kind, brokers and request. `title` is the action without a question mark: "Purge orders". `typed` is what a user
    types on a page to confirm. `notes` describe other effects, and `undo` says what can be undone. With `always`, the
    action needs a confirmation even if it destroys nothing. `vhost` is set if the action is limited to one.
    """

    kind: Destructive
    brokers: tuple[Broker, ...]
    request: Any
    title: str
    losses: tuple[Loss, ...] = ()
    typed: str = ""
    notes: tuple[str, ...] = ()
    undo: str = ""
    always: bool = False
    vhost: str = ""

    @property
    def messages(self) -> int | None:
        """The most messages that the action destroys, or None if any count is unknown."""
        return None if any(loss.messages is None for loss in self.losses) else self.known_messages

    @property
    def known_messages(self) -> int:
        """The sum of the counts that are known."""
        return sum(loss.messages or 0 for loss in self.losses)

    @property
    def needs_confirmation(self) -> bool:
        """The action must not run without one."""
        return self.always or any(loss.messages != 0 or loss.consumers != 0 for loss in self.losses)

    @property
    def broker_names(self) -> str:
        """The names of the brokers, separated by commas."""
        return ", ".join(broker.name for broker in self.brokers)

    @property
    def shown_vhost(self) -> str:
        """The vhost that a dialog names: the action's, or else the one that all losses are in."""
        vhosts = {loss.vhost for loss in self.losses}
        return self.vhost or (vhosts.pop() if len(vhosts) == 1 else "")

    @property
    def summary(self) -> str:
        """One sentence with the total and the broker."""
        where = f" on {self.broker_names}" if self.brokers else ""
        if self.brokers and {loss.kind for loss in self.losses} == {"archive"}:
            where = f" from Warren’s archive of {self.broker_names}"
        if self.messages == 0:
            return f"No messages will be deleted{where}."
        if self.messages is not None:
            return f"Up to {describe_messages(self.messages)} will be deleted{where}."
        known = f"{describe_messages(self.known_messages)} and " if self.known_messages else ""
        return f"{known}{'an' if known else 'An'} unknown number of messages will be deleted{where}."

    @property
    def listed(self) -> list[Loss]:
        """The losses that a page lists: unknown ones first, then the largest."""
        return _by_size(self.losses)[:_LISTED]

    @property
    def unlisted(self) -> list[Loss]:
        """The other losses."""
        return _by_size(self.losses)[_LISTED:]

    def digest(self) -> str:
        """Return a digest of the request. Editing a broker's settings changes it, since its URL may have changed."""
        brokers = [(broker.pk, broker.revision) for broker in self.brokers]
        return hashlib.sha256(json.dumps([self.kind, brokers, self.request], sort_keys=True).encode()).hexdigest()


def describe_messages(count: int | None) -> str:
    """Return "1 message", "1,200 messages" or "an unknown number of messages"."""
    return "an unknown number of messages" if count is None else f"{count:,} message{'' if count == 1 else 's'}"


def _by_size(losses: Iterable[Loss]) -> list[Loss]:
    return sorted(losses, key=lambda loss: (loss.messages is not None, -(loss.messages or 0), -(loss.consumers or 0)))
