"""Closes the connections that keep revoked access."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from brokers.access.live_reading import fetch_live_access
from brokers.access.models import Plan
from brokers.access.plans.connection_check import (
    CloseResult,
    ConnectionCheck,
    fetch_connections_left_open,
    wait_until_closed,
)
from brokers.access.plans.connections import AffectedConnection
from brokers.access.state import get_management_api
from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.connections.close import close_connection
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.permissions.findings import format_name_list
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker
from dashboard.access.queries.permission_cache import get_cached_permission_index
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import RefusedError, require_role
from dashboard.accounts.rights import Role
from dashboard.common import failures
from dashboard.common.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.operations.actions.operations import audit_operation, require_permission
from dashboard.operations.queries.losses import find_queues_lost_by_disconnect
from dashboard.operations.queries.queue_counter import QueueCounter

_CLOSE: Final = OPERATIONS["connection.close"]
# The audit log lists this many connections, and a result this many errors.
_AUDITED_NAMES, _ERRORS_NAMED = 500, 3


def count_queues_lost(broker: Broker, connections: Iterable[AffectedConnection], *, patient: bool) -> tuple[Loss, ...]:
    """Return every queue, even an empty one, that closing these connections would delete. Raises BrokerError."""
    with QueueCounter(broker, patient=patient) as counter:
        return tuple(
            loss
            for vhost, own in _group_by(connections, lambda one: one.vhost).items()
            for loss, _ in find_queues_lost_by_disconnect(counter, vhost, {one.name for one in own})
        )


def close_connections(
    actor: Actor,
    broker: Broker,
    allowance: Allowance,
    cause: str,
    connections: Sequence[AffectedConnection],
    before_each: Callable[[], object] = lambda: None,
) -> CloseResult:
    """Close connections, with an audit log entry for each user and vhost. `cause` tells why, such as "plan 12".

    A connection stays open if closing it would delete a queue or more messages than `allowance` covers.
    """
    result = CloseResult()
    for vhost, in_vhost in _group_by(connections, lambda one: one.vhost).items():
        try:
            at_risk = [] if allowance.unlimited else _list_queues_at_risk(broker, vhost, in_vhost)
            spared = _find_connections_to_spare(allowance, at_risk, result)
            for own in _group_by((one for one in in_vhost if one.name not in spared), lambda one: one.user).values():
                names = {one.name for one in own}
                lost = [loss for loss, holders in at_risk if holders & names and not holders & spared]
                _close_user_connections(actor, broker, allowance, cause, before_each, own, lost, result)
        except BrokerError as error:
            result.errors.append(failures.explain_broker_error(actor.rights, broker, error))
        except (ActionRefusedError, RefusedError) as error:
            result.errors.append(str(error))
    result.errors = list(dict.fromkeys(result.errors))[:_ERRORS_NAMED]
    return result


def fetch_connections_left_by_plan(actor: Actor, plan: Plan) -> list[AffectedConnection]:
    """Return the connections that stayed open after a plan, and still are.

    Raises RefusedError (403) and ActionRefusedError.
    """
    require_role(actor.rights, Role.OPERATOR, plan.broker)
    with failures.convert_broker_errors(actor.rights, plan.broker):
        return fetch_connections_left_open(plan)


def fetch_revoked_connections(actor: Actor, broker: Broker, user: str, vhost: str) -> list[AffectedConnection]:
    """Return a user's connections to a vhost that its current permissions would refuse.

    Raises RefusedError (403) and ActionRefusedError.
    """
    require_role(actor.rights, Role.OPERATOR, broker, vhost)
    with failures.convert_broker_errors(actor.rights, broker):
        live = fetch_live_access(broker, get_cached_permission_index(broker).value.access)
    client = live.clients.get((user, vhost))
    if client is None and live.error:
        shown = live if actor.rights.can_see_whole_broker(broker.pk) else live.restrict_to_vhosts(())
        raise ActionRefusedError(shown.note)
    connections = () if client is None or client.is_external else client.connections
    return [AffectedConnection(one.name, user, vhost, one.label) for one in connections]


def close_remaining_connections(
    actor: Actor, broker: Broker, connections: Sequence[AffectedConnection], cause: str, consent: Consent
) -> ConnectionCheck:
    """Close connections after a revocation, once the member has confirmed, and check that they have ended.

    Raises RefusedError (403), ConfirmationRequiredError and ActionRefusedError.
    """
    vhosts, users = sorted({one.vhost for one in connections}), sorted({one.user for one in connections})
    for vhost in vhosts:
        require_permission(actor, broker, _CLOSE.name, _CLOSE, {"vhost": vhost})
    with failures.convert_broker_errors(actor.rights, broker):
        preview = Preview(
            DestructiveAction.BULK_OPERATION,
            (broker,),
            [_CLOSE.name, cause],
            f"Close {format_count_with_noun(len(connections), 'connection')}",
            count_queues_lost(broker, connections, patient=bool(consent.token)),
            notes=(
                f"Connections of {format_name_list(users)}: {format_name_list([one.label for one in connections])}.",
                "Unacked messages are requeued. A client that reconnects gets only its current permissions.",
            ),
            always=True,
            vhost=vhosts[0] if len(vhosts) == 1 else "",
        )
        allowance = require_confirmation(actor, preview, consent)
        result = close_connections(actor, broker, allowance, cause, connections)
        closing = [one for one in connections if one.name in result.closed]
        ended = result.closed - {one.name for one in wait_until_closed(get_management_api(broker), closing)}
    still_open = tuple(one for one in connections if one.name not in ended)
    return ConnectionCheck(clock.now_ms(), len(ended), still_open, " ".join(result.errors))


def _list_queues_at_risk(
    broker: Broker, vhost: str, connections: Iterable[AffectedConnection]
) -> list[tuple[Loss, set[str]]]:
    with QueueCounter(broker, patient=True) as counter:
        return list(find_queues_lost_by_disconnect(counter, vhost, {one.name for one in connections}))


def _find_connections_to_spare(
    allowance: Allowance, at_risk: Iterable[tuple[Loss, set[str]]], result: CloseResult
) -> set[str]:
    """Return the connections whose queues the member didn't agree to lose, and add the reasons to `result`."""
    spared: set[str] = set()
    for loss, holders in at_risk:
        try:
            allowance.check_losses_within_limits([loss])
            if loss.key not in allowance.limits:
                raise MoreThanConfirmedError(f"Closing would delete “{loss.name}”, which the preview didn’t show.")
        except MoreThanConfirmedError as error:
            spared |= holders
            result.errors.append(str(error))
    return spared


def _close_user_connections(
    actor: Actor,
    broker: Broker,
    allowance: Allowance,
    cause: str,
    before_each: Callable[[], object],
    connections: Sequence[AffectedConnection],
    lost: Sequence[Loss],
    result: CloseResult,
) -> None:
    user, vhost = connections[0].user, connections[0].vhost
    subject = f"{format_count_with_noun(len(connections), 'connection')} of user {user}"
    intent = {"names": [one.label for one in connections[:_AUDITED_NAMES]], **allowance.to_audit_log_details()}
    with audit_operation(actor, broker, _CLOSE.name, _CLOSE, {"vhost": vhost, "name": subject}, **intent) as done:
        for one in connections:
            before_each()
            # A client that has disconnected in the meantime needs no closing.
            with suppress(NotFoundError):
                close_connection(
                    get_management_user_client(broker), one.name, f"Access revoked in Warren by {actor.who}"
                )
            result.closed.add(one.name)
        done.detail = f"Closed {subject} in vhost {vhost}, after {cause}."
        if lost:
            queues = format_count_with_noun(len(lost), "temporary queue")
            done.detail += f" Confirmed the deletion of {queues}: {format_name_list(sorted(one.name for one in lost))}."


def _group_by(
    connections: Iterable[AffectedConnection], get_key: Callable[[AffectedConnection], str]
) -> dict[str, list[AffectedConnection]]:
    groups = defaultdict(list)
    for connection in connections:
        groups[get_key(connection)].append(connection)
    return groups
