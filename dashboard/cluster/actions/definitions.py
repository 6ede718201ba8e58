"""Exports and compares broker definitions, subject to the user's permissions."""

from collections.abc import Mapping
from typing import Any, Final

from brokers.core.text_encoding import FileError, read_json
from brokers.rabbitmq.definitions.comparison import Comparison, Target, compare_definitions
from brokers.rabbitmq.definitions.document import DefinitionsError, validate_document
from brokers.rabbitmq.definitions.export import export_definitions, fetch_default_queue_type
from brokers.registry.connections import get_management_user_client
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.topology import definition_backups
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.common import failures

MAX_FILE_BYTES: Final = 64_000_000


def parse_definitions_file(data: bytes) -> dict[str, Any]:
    """Parse and validate a definitions file. Raises DefinitionsError if it is invalid or too large.

    Callers that limit how much they read must read one byte more than MAX_FILE_BYTES, or the size check can't trigger.
    """
    if len(data) > MAX_FILE_BYTES:
        raise DefinitionsError(f"The file is larger than {MAX_FILE_BYTES // 1_000_000} MB. Import one vhost at a time.")
    try:
        return validate_document(read_json(data))
    except FileError as error:
        raise DefinitionsError(str(error)) from error


def get_definitions(actor: Actor, broker: Broker, vhost: str) -> dict[str, Any]:
    """Return the definitions of a vhost, or of the whole broker if `vhost` is empty.

    Requires the administrator role on that vhost or broker. Raises RefusedError (403) and ActionRefusedError.
    """
    require_role(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    with failures.convert_broker_errors(actor.rights, broker):
        document = fetch_broker_definitions(broker, vhost)
    # The URIs of shovels and upstreams have passwords, which may be valid beyond the vhost.
    if not actor.rights.has_role(Role.ADMINISTRATOR, broker.pk):
        document.pop("parameters", None)
        document.pop("limits", None)
    return document


def compare_file_with_live_definitions(
    actor: Actor, broker: Broker, vhost: str, document: Mapping[str, Any], from_vhost: str = ""
) -> Comparison:
    """Compare a definitions file with the live definitions of a vhost, or of the broker if `vhost` is empty.

    Requires the administrator role on that vhost or broker. Raises RefusedError (403), ActionRefusedError and
    VhostChoiceError.
    """
    require_role(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    with failures.convert_broker_errors(actor.rights, broker):
        target = fetch_definitions_for_comparison(
            broker, vhost, parameters=actor.rights.has_role(Role.ADMINISTRATOR, broker.pk)
        )
    return compare_definitions(document, target, from_vhost or None)


def load_backup(actor: Actor, broker: Broker, backup_id: int | None) -> dict[str, Any]:
    """Return a backup's definitions, or the latest's for None. Raises RefusedError (403) and ActionRefusedError."""
    require_role(actor.rights, Role.ADMINISTRATOR, broker)
    backups = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk")
    backup = (backups if backup_id is None else backups.filter(pk=backup_id)).first()
    if backup is None:
        raise ActionRefusedError(f"{broker.name} has no {'backup yet' if backup_id is None else 'such backup'}.")
    try:
        return definition_backups.decrypt_backup(backup)
    except DecryptionError as error:
        raise ActionRefusedError(str(error)) from error


def fetch_broker_definitions(broker: Broker, vhost: str) -> dict[str, Any]:
    """Return a broker's definitions without a permission check. Raises BrokerError."""
    if vhost:
        return export_definitions(get_management_user_client(broker), vhost)
    return definition_backups.export_broker_definitions(broker)


def fetch_definitions_for_comparison(broker: Broker, vhost: str, *, parameters: bool = True) -> Target:
    """Fetch a broker's current definitions without a permission check. Raises BrokerError."""
    return Target(
        fetch_broker_definitions(broker, vhost),
        vhost or None,
        default_queue_type=fetch_default_queue_type(get_management_user_client(broker)),
        own_users=frozenset({broker.username, broker.acting_username}),
        parameters=parameters,
    )
