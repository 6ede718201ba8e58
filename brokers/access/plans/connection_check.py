"""Closes the connections that lose access by a change, and checks which of the affected connections are still open."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from brokers.access.models import Plan, PlanStep, StepOutcome
from brokers.access.plans.connections import (
    AffectedConnection,
    fetch_affected_connections,
    fetch_connections,
    list_revoking_steps,
)
from brokers.access.plans.steps import PlannedChange
from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

# How long clients get to confirm a close.
_PATIENCE_S: Final = 2.0
# RabbitMQ lists a new consumer after up to 5 seconds.
_LISTED_WITHIN_S: Final = 6.0
_ERRORS_NAMED: Final = 3


@dataclass(slots=True)
class CloseResult:
    """The names of the connections that RabbitMQ agreed to close, and why others were left open."""

    closed: set[str] = field(default_factory=set)
    errors: list[str] = field(default_factory=list)

    def add_error(self, error: str) -> None:
        if error not in self.errors and len(self.errors) < _ERRORS_NAMED:
            self.errors.append(error)

    def add(self, other: CloseResult) -> None:
        self.closed |= other.closed
        for error in other.errors:
            self.add_error(error)


# Closes the connections, and calls its second argument before each one.
Closer = Callable[[Sequence[AffectedConnection], Callable[[], object]], CloseResult]


class ConnectionCheck(msgspec.Struct, frozen=True):
    """The affected connections right after a change.

    - `closed`: how many connections Warren closed.
    - `still_open`: the connections that keep their old access, or None if they couldn't be listed.
    - `error`: why they couldn't be listed or closed.
    """

    at_ms: int
    closed: int = 0
    still_open: tuple[AffectedConnection, ...] | None = None
    error: str = ""

    @property
    def summary(self) -> str:
        """The result in a few sentences, or "" if no connection was affected."""
        parts = [f"Closed {format_count_with_noun(self.closed, 'connection')}."] if self.closed else []
        if self.still_open is None:
            parts.append("Open connections could not be checked.")
        elif count := len(self.still_open):
            parts.append(f"{format_count_with_noun(count, 'connection')} stayed open with the old access.")
        return " ".join((*parts, self.error)).strip()


def check_connections(
    broker: Broker,
    steps: Iterable[PlannedChange],
    close: Closer,
    renew_lease: Callable[[], object] = lambda: None,
    *,
    closes_all: bool = False,
) -> ConnectionCheck | None:
    """Pass the connections that applied steps have revoked to `close`, and see which affected connections remain.

    The list is made after the change, so that no client can connect unnoticed with the old permissions. Return None if
    the steps revoke nothing.
    """
    if not (steps := list_revoking_steps(steps)):
        return None
    result = CloseResult()
    try:
        api = get_api_as_management_user(broker)
        listed_at = clock.monotonic() + _LISTED_WITHIN_S
        affected = fetch_affected_connections(broker, steps, exact=True)
        chosen = [one for one in affected if one.is_revoked or (closes_all and not one.is_closed_by_broker)]
        result.add(close(chosen, renew_lease))
        if doubtful := {one.name for one in affected if one.may_consume} - result.closed:
            clock.sleep(max(0, listed_at - clock.monotonic()))
            later = fetch_affected_connections(broker, steps, exact=True, assumes_worst=True)
            result.add(close([one for one in later if one.is_revoked and one.name in doubtful], renew_lease))
        closing = [one for one in affected if one.is_closed_by_broker or one.name in result.closed]
        ended = {one.name for one in closing} - {one.name for one in wait_until_closed(api, closing)}
    except BrokerError as error:
        return ConnectionCheck(clock.now_ms(), len(result.closed), None, f"{error.detail} {error.remedy}".strip())
    still_open = tuple(one for one in affected if one.name not in ended)
    return ConnectionCheck(clock.now_ms(), len(result.closed & ended), still_open, " ".join(result.errors))


def load_connection_check(plan: Plan) -> ConnectionCheck | None:
    return msgspec.convert(plan.connection_check, ConnectionCheck) if plan.connection_check else None


def fetch_connections_left_open(plan: Plan) -> list[AffectedConnection]:
    """Return the connections that stayed open after a plan and still are, unless it was undone. Raises BrokerError."""
    check = load_connection_check(plan)
    if check is None or not check.still_open:
        return []
    undone = PlanStep.objects.filter(plan__undo_of=plan, outcome=StepOutcome.DONE)
    restored = set(undone.values_list("user", "vhost"))
    revoked = [one for one in check.still_open if (one.user, one.vhost) not in restored]
    return _fetch_still_open(get_api_as_management_user(plan.broker), revoked)


def wait_until_closed(api: Management, connections: Sequence[AffectedConnection]) -> list[AffectedConnection]:
    """Wait for connections that RabbitMQ is closing, and return those that remain usable. Raises BrokerError."""
    ends = clock.monotonic() + _PATIENCE_S
    while (connections := _fetch_still_open(api, connections)) and clock.monotonic() < ends:
        clock.sleep(_PATIENCE_S / 4)
    # RabbitMQ ends the channels at once, but lists the connection until the client confirms or times out.
    with_channels = {channel.connection for channel in api.list_client_channels()} if connections else set()
    return [one for one in connections if one.name in with_channels]


def _fetch_still_open(api: Management, connections: Sequence[AffectedConnection]) -> list[AffectedConnection]:
    if not connections:
        return []
    current = {(one.name, one.user) for one in fetch_connections(api, {one.user for one in connections})}
    return [one for one in connections if (one.name, one.user) in current]
