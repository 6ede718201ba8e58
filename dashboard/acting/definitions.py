"""Exporting and comparing definitions with a user's permissions. Pages, the API and the command share this."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from brokers.rabbitmq.definitions.comparison import Comparison, Target, compare
from brokers.rabbitmq.definitions.document import DefinitionsError, check_document
from brokers.rabbitmq.definitions.export import export_definitions, read_default_queue_type
from brokers.registry.connections import acting_client
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from brokers.text_encoding import FileError, read_json
from brokers.topology import definition_copies
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.audit import Actor, ActRefusedError
from dashboard.accounts.guards import require
from dashboard.accounts.rights import Role
from dashboard.acting import failures

MAX_FILE_BYTES: Final = 64_000_000


def read_file(data: bytes) -> dict[str, Any]:
    """Return the document in a definitions file. Pass up to MAX_FILE_BYTES + 1 bytes. Raises DefinitionsError."""
    if len(data) > MAX_FILE_BYTES:
        raise DefinitionsError(f"The file is larger than {MAX_FILE_BYTES // 1_000_000} MB. Import one vhost at a time.")
    try:
        return check_document(read_json(data))
    except FileError as error:
        raise DefinitionsError(str(error)) from error


def export(actor: Actor, broker: Broker, vhost: str) -> dict[str, Any]:
    """Return the definitions of a vhost, or of the whole broker if `vhost` is empty.

    Requires the administrator role there. Raises RefusedError (403) and ActRefusedError.
    """
    require(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    with failures.as_refusal(actor.rights, broker):
        document = read_broker(broker, vhost)
    # The URIs of shovels and upstreams have passwords, which may be valid beyond the vhost.
    if not actor.rights.may(Role.ADMINISTRATOR, broker.pk):
        document.pop("parameters", None)
        document.pop("limits", None)
    return document


def diff(actor: Actor, broker: Broker, vhost: str, document: Mapping[str, Any], from_vhost: str = "") -> Comparison:
    """Compare a document with a vhost, or with the whole broker if `vhost` is empty.

    Requires the administrator role there. Raises RefusedError (403), ActRefusedError and VhostChoiceError.
    """
    require(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    with failures.as_refusal(actor.rights, broker):
        target = read_target(broker, vhost, parameters=actor.rights.may(Role.ADMINISTRATOR, broker.pk))
    return compare(document, target, from_vhost or None)


def open_backup(actor: Actor, broker: Broker, backup_id: int | None) -> dict[str, Any]:
    """Return a nightly backup, or with None the latest one. Raises RefusedError (403) and ActRefusedError."""
    require(actor.rights, Role.ADMINISTRATOR, broker)
    backups = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk")
    backup = (backups if backup_id is None else backups.filter(pk=backup_id)).first()
    if backup is None:
        raise ActRefusedError(f"{broker.name} has no {'backup yet' if backup_id is None else 'such backup'}.")
    try:
        return definition_copies.opened(backup)
    except SealedError as error:
        raise ActRefusedError(str(error)) from error


def read_broker(broker: Broker, vhost: str) -> dict[str, Any]:
    """Return a broker's definitions without a permission check. Raises BrokerError."""
    return export_definitions(acting_client(broker), vhost) if vhost else definition_copies.whole_definitions(broker)


def read_target(broker: Broker, vhost: str, *, parameters: bool = True) -> Target:
    """Return what a file is compared with, without a permission check. Raises BrokerError."""
    return Target(
        read_broker(broker, vhost),
        vhost or None,
        default_queue_type=read_default_queue_type(acting_client(broker)),
        own_users=frozenset({broker.username, broker.acting_username}),
        parameters=parameters,
    )
