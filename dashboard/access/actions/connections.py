"""Closes, on request, the connections that keep some of their old access."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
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
from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.permissions.findings import format_name_list
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker
from dashboard.access.queries.permission_cache import get_cached_permission_index
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.common import failures
from dashboard.common.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.operations.actions.operations import require_permission
from dashboard.operations.actions.revocations import close_connections
from dashboard.operations.queries.losses import find_queues_lost_by_disconnect
from dashboard.operations.queries.queue_counter import QueueCounter
from dashboard.operations.queries.revocations import count_queues_lost

_CLOSE: Final = OPERATIONS["connection.close"]


def close_within_allowance(
    actor: Actor,
    broker: Broker,
    allowance: Allowance,
    cause: str,
    connections: Sequence[AffectedConnection],
    before_each: Callable[[], object] = lambda: None,
) -> CloseResult:
    """Close the revoked connections, and those others whose queues and messages `allowance` covers."""
    result = close_connections(actor, broker, cause, [one for one in connections if one.is_revoked], before_each)
    others = [one for one in connections if not one.is_revoked]
    for vhost in sorted({one.vhost for one in others}):
        own = [one for one in others if one.vhost == vhost]
        try:
            at_risk = _list_queues_at_risk(broker, vhost, own)
        except BrokerError as error:
            result.add_error(failures.explain_broker_error(actor.rights, broker, error))
            continue
        spared = _find_connections_to_spare(allowance, at_risk, result)
        result.add(close_connections(actor, broker, cause, [one for one in own if one.name not in spared], before_each))
    return result


def fetch_connections_left_by_plan(actor: Actor, plan: Plan) -> list[AffectedConnection]:
    """Return the connections that are still open. Raises RefusedError (403) and ActionRefusedError."""
    require_role(actor.rights, Role.OPERATOR, plan.broker)
    with failures.convert_broker_errors(actor.rights, plan.broker):
        return fetch_connections_left_open(plan)


def fetch_revoked_connections(actor: Actor, broker: Broker, user: str, vhost: str) -> list[AffectedConnection]:
    """Return the connections that would now be refused. Raises RefusedError (403) and ActionRefusedError."""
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
        result = close_within_allowance(actor, broker, allowance, cause, connections)
        closing = [one for one in connections if one.name in result.closed]
        ended = result.closed - {one.name for one in wait_until_closed(get_api_as_management_user(broker), closing)}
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
            allowance.check_losses_within_limits([replace(loss, is_side_effect=loss.messages != 0)])
            if loss.key not in allowance.limits and not allowance.unlimited:
                raise MoreThanConfirmedError(f"Closing would delete “{loss.name}”, which the preview didn’t show.")
        except MoreThanConfirmedError as error:
            spared |= holders
            result.add_error(str(error))
    return spared
