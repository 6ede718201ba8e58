"""Previews of the messages and consumers that an action would destroy."""

import hashlib
import json
from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final

from brokers.core.units.plurals import format_count_with_noun, format_message_count, pluralize
from brokers.registry.models import Broker
from brokers.teams.ownership import load_owners

_LISTED: Final = 12
_LISTED_IN_ERRORS: Final = 3
# The kind of loss that deletes nothing at once: the queue drops the messages that it would have dead-lettered.
DEAD_LETTER_ROUTE: Final = "dead-letter route"
_OWNED_KINDS: Final = frozenset({"queue", "archive", DEAD_LETTER_ROUTE})


class DestructiveAction(StrEnum):
    """A type of action that the user must confirm.

    Each type must have a test case in tests/common/confirmations/test_race.py.
    """

    OPERATION = "operation"
    BULK_OPERATION = "bulk operation"
    UNDO = "undo"
    IMPORT = "import"
    DELETE_DEAD_LETTERS = "delete dead letters"
    REPLAY = "replay"
    PUBLISH = "publish"
    DELETE_ARCHIVED = "delete archived messages"
    REMOVE_BROKER = "remove broker"
    ACCESS_PLAN = "access plan"


@dataclass(frozen=True, slots=True)
class Loss:
    """The number of messages and consumers that an action would remove from one queue or message archive.

    Each count is an upper bound, or None if it is unknown. `detail` breaks the message count down for display, such as
    "120 ready, 3 unacked".
    """

    broker: str
    vhost: str
    name: str
    messages: int | None
    consumers: int | None = 0
    detail: str = ""
    kind: str = "queue"
    # The action itself deletes nothing, but exposes the messages to a delivery limit.
    is_at_next_requeue: bool = False
    # The request doesn't name these messages, so every interface needs a confirmation.
    is_side_effect: bool = False

    @property
    def is_route(self) -> bool:
        return self.kind == DEAD_LETTER_ROUTE

    @property
    def is_harmful(self) -> bool:
        return self.is_route or self.messages != 0 or self.consumers != 0

    @property
    def key(self) -> str:
        """A unique key for the queue, used to compare its counts between two previews."""
        return json.dumps([self.broker, self.vhost, self.kind, self.name])


@dataclass(frozen=True, slots=True)
class Preview:
    """A description of a destructive action, which the user sees before confirming it.

    - `request`: the action's parameters. If they, `kind` or `brokers` change, the user must confirm again.
    - `title`: the action's name, such as "Purge orders".
    - `typed`: the text that the user must type to confirm.
    - `notes`: descriptions of the action's side effects.
    - `undo`: an explanation of what can be undone.
    - `always`: whether to ask for confirmation even if nothing would be destroyed.
    - `vhost`: the vhost's name, if the action affects only one.
    - `warning`: how the action affects messages that the user did not select.
    - `leftovers`: the objects that stay on the broker. Pages collapse them, so that the losses remain in view.
    - `is_explicit`: whether the request names what it deletes, so that a script needs to confirm only side effects.
    - `queue`: the queue that the messages came from, if `losses` doesn't name it.
    """

    kind: DestructiveAction
    brokers: tuple[Broker, ...]
    request: Any
    title: str
    losses: tuple[Loss, ...] = ()
    typed: str = ""
    notes: tuple[str, ...] = ()
    undo: str = ""
    always: bool = False
    vhost: str = ""
    warning: str = ""
    leftovers: tuple[str, ...] = ()
    is_explicit: bool = False
    queue: str = ""

    @property
    def owners(self) -> list[str]:
        """The names of the teams that own the affected queues, or else the vhost."""
        owners = load_owners()
        if not owners.teams:
            return []
        brokers = Broker.objects.in_bulk(field_name="name")
        places = [(loss.broker, loss.vhost, loss.name) for loss in self.losses if loss.kind in _OWNED_KINDS]
        if self.queue:
            places.append((self.brokers[0].name, self.vhost, self.queue))
        queues = [(brokers[broker], vhost, name) for broker, vhost, name in places if broker in brokers]
        teams = [find(*queue) for queue in queues for find in (owners.get_team, owners.get_team_with_access)]
        if self.vhost and not places:
            teams = [owners.get_vhost_ownership(broker, self.vhost).team for broker in self.brokers]
        return sorted({team.name for team in teams if team})

    @property
    def owner_note(self) -> str:
        owners = self.owners
        return f"Owned by {pluralize('team', len(owners))} {', '.join(owners)}." if owners else ""

    @property
    def lost_message_count(self) -> int | None:
        """The maximum number of messages that the action would destroy, or None if any queue's count is unknown."""
        return None if any(loss.messages is None for loss in self.losses) else self.known_message_count

    @property
    def known_message_count(self) -> int:
        """The number of messages that the action would destroy, ignoring queues whose count is unknown.

        A removed dead-letter route counts as at least one message, so that expecting no loss never confirms it.
        """
        return sum(loss.messages or int(loss.is_route) for loss in self.losses)

    @property
    def lost_routes(self) -> list[Loss]:
        return [loss for loss in self.losses if loss.is_route]

    @property
    def needs_confirmation(self) -> bool:
        return self.always or any(loss.is_harmful for loss in self.losses)

    @property
    def is_at_next_requeue(self) -> bool:
        return bool(self.losses) and all(loss.is_at_next_requeue for loss in self.losses)

    @property
    def broker_names(self) -> str:
        return ", ".join(broker.name for broker in self.brokers)

    @property
    def display_vhost(self) -> str:
        """The vhost to show in the confirmation dialog, if the action affects only one."""
        if self.kind is DestructiveAction.REMOVE_BROKER:
            return ""
        if self.kind is DestructiveAction.IMPORT:
            return self.vhost
        vhosts = {loss.vhost for loss in self.losses}
        return self.vhost or (vhosts.pop() if len(vhosts) == 1 else "")

    @property
    def summary(self) -> str:
        """Text that states how many messages will be deleted or lose their dead-letter route, and on which broker."""
        if not (routes := self.lost_routes):
            return self._describe_deletions()
        others = replace(self, losses=tuple(loss for loss in self.losses if not loss.is_route))
        deletions = "" if others.lost_message_count == 0 else f"{others.summary} "
        return (
            f"{deletions}{format_count_with_noun(len(routes), 'queue')} on {self.broker_names} will lose a "
            "dead-letter route, and drop rejected and expired messages."
        )

    def describe_losses(self) -> str:
        """Return text that names the queues with the largest losses, and the cause of each."""
        harmful = sort_by_message_count(loss for loss in self.losses if loss.is_harmful)
        named = [
            f"“{loss.name}”: {loss.detail or f'{format_message_count(loss.messages)}.'}"
            for loss in harmful[:_LISTED_IN_ERRORS]
        ]
        if len(harmful) > len(named):
            named.append(f"And {len(harmful) - len(named):,} more.")
        return " ".join(named)

    def _describe_deletions(self) -> str:
        where = f" on {self.broker_names}" if self.brokers else ""
        if self.brokers and {loss.kind for loss in self.losses} == {"archive"}:
            where = f" from Warren’s archive of {self.broker_names}"
        if {loss.kind for loss in self.losses} == {"copies"}:
            where = " from Warren’s database"
        if self.lost_message_count == 0:
            return f"No messages will be deleted{where}."
        if self.lost_message_count is not None and self.is_at_next_requeue:
            return f"The next requeue can destroy up to {format_message_count(self.lost_message_count)}{where}."
        if self.lost_message_count is not None:
            return f"Up to {format_message_count(self.lost_message_count)} will be deleted{where}."
        known = f"{format_message_count(self.known_message_count)} and " if self.known_message_count else ""
        return f"{known}{'an' if known else 'An'} unknown number of messages will be deleted{where}."

    @property
    def largest_losses(self) -> list[Loss]:
        """The queues to list on the confirmation page: those with an unknown count first, and then the largest."""
        return sort_by_message_count(self.losses)[:_LISTED]

    @property
    def unlisted_losses(self) -> list[Loss]:
        """The affected queues that don't fit in the list on the confirmation page."""
        return sort_by_message_count(self.losses)[_LISTED:]

    def compute_digest(self) -> str:
        """Return a hash that identifies the requested action.

        The hash changes if a broker's settings are edited, because the settings might then point to a different server.
        """
        brokers = [(broker.pk, broker.revision) for broker in self.brokers]
        return hashlib.sha256(json.dumps([self.kind, brokers, self.request], sort_keys=True).encode()).hexdigest()


def sort_by_message_count(losses: Iterable[Loss]) -> list[Loss]:
    return sorted(losses, key=lambda loss: (loss.messages is not None, -(loss.messages or 0), -(loss.consumers or 0)))
