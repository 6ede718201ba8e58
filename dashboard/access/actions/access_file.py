"""Exports a broker's access file, compares a file with the broker, and plans the difference."""

from dataclasses import dataclass

from brokers.access.access_file.difference import AccessDifference, build_edit, compare_access
from brokers.access.access_file.document import AccessFile, dump_access_file
from brokers.access.models import Plan
from brokers.access.plans.connections import fetch_connections
from brokers.access.plans.edits import EditError, parse_edits
from brokers.access.plans.plan_storage import create_access_plan
from brokers.access.plans.warnings import UNLISTED_CONNECTED, PlanWarning
from brokers.access.state import fetch_passwordless_users, fetch_records
from brokers.core.severity import Severity
from brokers.rabbitmq.permissions.findings import format_name_list
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker
from dashboard.access.actions.plans import convert_broker_and_plan_errors
from dashboard.accounts.audit import Actor
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.common.permission_changes import describe_change


@dataclass(frozen=True, slots=True)
class PlannedFile:
    """`plan` is None if nothing would change. `connected` has the unlisted, connected users that the plan prunes."""

    plan: Plan | None
    skipped: list[str]
    connected: list[str]


def export_file(actor: Actor, broker: Broker) -> str:
    """Return the broker's access file. Raises RefusedError (403) and ActionRefusedError."""
    require_role(actor.rights, Role.OPERATOR, broker)
    with convert_broker_and_plan_errors():
        return dump_access_file(_fetch_access(broker))


def list_drift(actor: Actor, broker: Broker, file: AccessFile) -> list[str]:
    """Describe each difference, as the change that would end it. Raises RefusedError (403) and ActionRefusedError."""
    require_role(actor.rights, Role.OPERATOR, broker)
    with convert_broker_and_plan_errors():
        difference = _compare_with_broker(broker, file, prune=True)
    return [str(describe_change(change)) for change in difference.changes] + _describe_skipped(difference)


def plan_file(actor: Actor, broker: Broker, file: AccessFile, *, prune: bool) -> PlannedFile:
    """Plan the difference, without changing the broker. Raises RefusedError (403), ActionRefusedError and EditError."""
    require_role(actor.rights, Role.ADMINISTRATOR, broker)
    with convert_broker_and_plan_errors():
        difference = _compare_with_broker(broker, file, prune=prune)
        if not difference.changes:
            return PlannedFile(None, _describe_skipped(difference), [])
        connected = _fetch_connected_users(broker, difference.unlisted)
        says = f"Connected users that are not in the file lose permissions: {format_name_list(connected)}."
        notes = [PlanWarning(UNLISTED_CONNECTED, Severity.CRITICAL, says)] if connected else []
        edits = [build_edit(change, file.passwordless) for change in difference.changes]
        try:
            plan = create_access_plan(broker, parse_edits(edits, max_edits=len(edits)), actor.who, notes=notes)
        except EditError as error:
            if not error.number:
                raise
            # The caller has never seen the numbered edits.
            what = describe_change(difference.changes[error.number - 1]).what
            raise EditError(f"{what}: {error.detail}") from error
    return PlannedFile(plan, _describe_skipped(difference), connected)


def _fetch_access(broker: Broker) -> AccessFile:
    return AccessFile(fetch_records(broker), fetch_passwordless_users(get_api_as_management_user(broker)))


def _compare_with_broker(broker: Broker, file: AccessFile, *, prune: bool) -> AccessDifference:
    # With token authentication, only the broker knows the user's name.
    own_users = {get_api_as_management_user(broker).whoami().name, broker.username, broker.prometheus_username}
    return compare_access(file, _fetch_access(broker), own_users - {""}, prune=prune)


def _fetch_connected_users(broker: Broker, users: set[str]) -> list[str]:
    if not users:
        return []
    connections = fetch_connections(get_api_as_management_user(broker), users, exact=True)
    return sorted(users & {connection.user for connection in connections})


def _describe_skipped(difference: AccessDifference) -> list[str]:
    return [f"{describe_change(change).what}: {reason}" for change, reason in difference.skipped]
