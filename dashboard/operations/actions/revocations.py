"""Closes the connections that keep revoked access, because RabbitMQ doesn't recheck a running client."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Final

from brokers.access.member_changes import record_member_changes
from brokers.access.plans.connection_check import CloseResult, ConnectionCheck, check_connections
from brokers.access.plans.connections import AffectedConnection
from brokers.access.plans.steps import PlannedChange
from brokers.access.records import Records, diff_records
from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.connections.close import close_connection
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionSource, Actor, act, get_startup_actor
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import load_rights
from dashboard.common import failures
from dashboard.operations.queries.revocations import fetch_permissions, list_permission_keys

_AUDITED_NAMES: Final = 500


def load_entry_actor(entry_id: int | None) -> Actor:
    """Return who started an audited action, for a step that has no request."""
    entry = AuditEntry.objects.select_related("user").filter(pk=entry_id or 0).first()
    if entry is None:
        return get_startup_actor()
    actor = replace(get_startup_actor(), who=entry.who, via=ActionSource(entry.via), address=entry.address)
    return replace(actor, rights=load_rights(entry.user)) if entry.user else actor


@contextmanager
def change_access(
    broker: Broker, steps: Sequence[Step], entry_id: int, report: Callable[[str], None], *, author: str = ""
) -> Iterator[None]:
    """Run `steps` in this block, as part of an audited action. Raises BrokerError only before it.

    The access history gets their changes. If they revoked the access of connections, `report` gets a summary.
    """
    before = fetch_permissions(broker, list_permission_keys(steps))
    try:
        with record_member_changes(broker, steps, entry_id, author=author):
            yield
    finally:
        # A request that failed may still have changed some of them.
        if before and (check := _close_revoked_connections(broker, before, entry_id)) and check.summary:
            report(check.summary)


def _close_revoked_connections(broker: Broker, before: Records, entry_id: int) -> ConnectionCheck | None:
    try:
        changes = diff_records(before, fetch_permissions(broker, before))
    except BrokerError as error:
        return ConnectionCheck(clock.now_ms(), error=error.detail)
    close = partial(close_connections, load_entry_actor(entry_id), broker, f"audit entry {entry_id}")
    return check_connections(broker, [PlannedChange(change) for change in changes], close)


def close_connections(
    actor: Actor,
    broker: Broker,
    cause: str,
    connections: Sequence[AffectedConnection],
    before_each: Callable[[], object] = lambda: None,
) -> CloseResult:
    """Close connections, with an audit log entry for each user and vhost. `cause` tells why, such as "plan 12".

    The caller has checked the permission, which for a revocation is the one to change permissions.
    """
    result = CloseResult()
    groups = defaultdict(list)
    for connection in connections:
        groups[connection.user, connection.vhost].append(connection)
    for (user, vhost), own in groups.items():
        subject = f"{format_count_with_noun(len(own), 'connection')} of user {user}"
        intent = {"names": [one.label for one in own[:_AUDITED_NAMES]]}
        try:
            with act(
                actor, "connection.close", needs=None, broker=broker, vhost=vhost, subject=subject, intent=intent
            ) as done:
                for one in own:
                    before_each()
                    # A client that has disconnected in the meantime needs no closing.
                    with suppress(NotFoundError):
                        reason = f"Access revoked in Warren by {actor.who}"
                        close_connection(get_management_user_client(broker), one.name, reason)
                    result.closed.add(one.name)
                done.detail = f"Closed {subject} in vhost {vhost}, after {cause}."
        except BrokerError as error:
            result.add_error(failures.explain_broker_error(actor.rights, broker, error))
    return result
