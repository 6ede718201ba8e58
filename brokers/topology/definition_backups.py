"""Takes nightly backups of each broker's definitions, storing a new one only if something changed."""

import hashlib
import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import zstandard
from cryptography.fernet import InvalidToken

from brokers.core import clock
from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.jobs.periodic import backup_results
from brokers.rabbitmq.definitions.comparison import Target, compare_definitions
from brokers.rabbitmq.definitions.export import export_definitions
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, NoVhostPermissionsError
from brokers.rabbitmq.hosting import NOT_ON_SHARED_PLANS
from brokers.registry.connections import get_management_user_client
from brokers.registry.credentials import DecryptionError, get_fernet
from brokers.registry.models import Broker
from brokers.topology.models import DefinitionsCopy

logger = logging.getLogger(__name__)

# The number of backups kept per broker.
MOST: Final = 30
# Backups are due at 02:00 UTC.
_AT_MS: Final = 2 * HOUR_MS


def export_broker_definitions(broker: Broker) -> dict[str, Any]:
    """Return the definitions of a whole broker, including its users. Raises BrokerError."""
    definitions = export_definitions(get_management_user_client(broker), None)
    if "users" not in definitions:
        raise ForbiddenError(
            f"{broker.name} requires the administrator tag to export users and permissions.",
            f"Enter a user with this tag in the broker's settings. {NOT_ON_SHARED_PLANS}",
            missing_tag="administrator",
        )
    return definitions


def run_nightly_backup(broker_id: int) -> bool:
    """Back up a broker unless it has a backup since 02:00 UTC. Return whether a backup was taken."""
    night = (clock.now_ms() - _AT_MS) // DAY_MS * DAY_MS + _AT_MS
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is None or DefinitionsCopy.objects.filter(broker=broker, checked_ms__gte=night).exists():
        return False
    try:
        save_backup(broker, export_broker_definitions(broker))
    except BrokerError as error:
        # Many installations give Warren only a monitoring user, on purpose.
        is_refused = isinstance(error, ForbiddenError | NoVhostPermissionsError)
        if is_refused and not backup_results.has_backup_succeeded(broker_id, broker.revision):
            backup_results.record_skipped_backup(broker_id, error.detail)
        elif Broker.objects.filter(pk=broker_id, poll_state__failures__gt=0).exists():
            # The outage is already a problem. It neither opens nor resolves one for the backup.
            if not backup_results.has_backup_failed(broker_id):
                backup_results.record_skipped_backup(broker_id, error.detail)
        else:
            logger.warning("Could not back up the definitions of %s: %s", broker.name, error.detail)
            backup_results.record_backup_failure(broker_id, error.detail)
        return False
    return True


def save_backup(broker: Broker, definitions: Mapping[str, Any]) -> DefinitionsCopy:
    """Save definitions as a new backup. If they equal the latest backup, update its `checked_ms` and return it."""
    copy = _store_if_changed(broker, definitions)
    backup_results.record_backup_success(broker.pk, broker.revision)
    return copy


def _store_if_changed(broker: Broker, definitions: Mapping[str, Any]) -> DefinitionsCopy:
    now = clock.now_ms()
    packed = _serialize_definitions(definitions)
    digest = hashlib.sha256(packed).hexdigest()
    last = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk").first()
    changes = None
    if last is not None:
        # If the latest backup can't be decrypted, a new one is saved, and its number of changes is unknown.
        with suppress(DecryptionError):
            previous = decrypt_backup(last)
            if last.digest == digest:
                last.checked_ms = now
                last.save(update_fields=["checked_ms"])
                return last
            changes = len(compare_definitions(definitions, Target(previous, None, is_broker=False)).differences)
    copy = DefinitionsCopy.objects.create(
        broker=broker,
        made_ms=now,
        checked_ms=now,
        changes=changes,
        digest=digest,
        sealed=get_fernet().encrypt(zstandard.compress(packed)),
    )
    kept = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk").values_list("pk", flat=True)[:MOST]
    DefinitionsCopy.objects.filter(broker=broker).exclude(pk__in=list(kept)).delete()
    return copy


def decrypt_backup(copy: DefinitionsCopy) -> dict[str, Any]:
    """Return the definitions in a backup. Raises DecryptionError."""
    try:
        definitions = json.loads(zstandard.decompress(get_fernet().decrypt(bytes(copy.sealed))))
    except InvalidToken as error:
        raise DecryptionError("This backup was encrypted with a key that is no longer in the key list.") from error
    return dict(definitions)


def _serialize_definitions(definitions: Mapping[str, Any]) -> bytes:
    """Serialize definitions deterministically. Lists are sorted, because brokers return them in any order."""
    ordered = {
        name: sorted(value, key=lambda entry: json.dumps(entry, sort_keys=True)) if isinstance(value, list) else value
        for name, value in definitions.items()
    }
    return json.dumps(ordered, sort_keys=True).encode()
