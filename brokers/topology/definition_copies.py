"""Backups of a broker's definitions: one is taken each night, and stored if something changed."""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import zstandard
from cryptography.fernet import InvalidToken

from brokers import leases
from brokers.rabbitmq.definitions.comparison import Target, compare
from brokers.rabbitmq.definitions.export import export_definitions
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.connections import acting_client
from brokers.registry.credentials import SealedError, fernet
from brokers.registry.models import Broker
from brokers.topology.models import DefinitionsCopy, DefinitionsUpload

logger = logging.getLogger(__name__)

# So many are kept of a broker.
MOST: Final = 30
_DAY_MS: Final = 86_400_000
# At two o'clock, UTC.
_AT_MS: Final = 2 * 3_600_000


def whole_definitions(broker: Broker) -> dict[str, Any]:
    """Return the definitions of a whole broker with its users. Raises BrokerError."""
    definitions = export_definitions(acting_client(broker), None)
    if "users" not in definitions:
        raise ForbiddenError(
            f"{broker.name} requires the administrator tag to export users and permissions.",
            "Enter a user with this tag in the broker's settings.",
            missing_tag="administrator",
        )
    return definitions


def copy_due() -> int:
    """Copy the definitions of each broker whose last copy is of before last night; return how many were read."""
    night = (leases.now_ms() - _AT_MS) // _DAY_MS * _DAY_MS + _AT_MS
    done = 0
    for broker in Broker.objects.filter(paused=False):
        if not DefinitionsCopy.objects.filter(broker=broker, checked_ms__gte=night).exists():
            try:
                keep(broker, whole_definitions(broker))
                done += 1
            except BrokerError as error:
                logger.info("Could not back up the definitions of %s: %s", broker.name, error.sentence)
    return done


def keep(broker: Broker, definitions: Mapping[str, Any]) -> DefinitionsCopy:
    """Keep definitions as a copy. Where nothing changed the newest copy holds for now, too."""
    now = leases.now_ms()
    packed = _packed(definitions)
    digest = hashlib.sha256(packed).hexdigest()
    last = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk").first()
    if last is not None and last.digest == digest:
        last.checked_ms = now
        last.save(update_fields=["checked_ms"])
        return last
    changes = None
    if last is not None:
        # One that can't be opened any more leaves it unknown.
        with suppress(SealedError):
            changes = len(compare(definitions, Target(opened(last), None, is_broker=False)).differences)
    copy = DefinitionsCopy.objects.create(
        broker=broker,
        made_ms=now,
        checked_ms=now,
        changes=changes,
        digest=digest,
        sealed=fernet().encrypt(zstandard.compress(packed)),
    )
    kept = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk").values_list("pk", flat=True)[:MOST]
    DefinitionsCopy.objects.filter(broker=broker).exclude(pk__in=list(kept)).delete()
    return copy


def opened(copy: DefinitionsCopy) -> dict[str, Any]:
    """Return what a copy holds. Raises SealedError."""
    try:
        definitions = json.loads(zstandard.decompress(fernet().decrypt(bytes(copy.sealed))))
    except InvalidToken as error:
        raise SealedError("This backup was encrypted with a key that is no longer in the key list.") from error
    return dict(definitions)


def reseal_all() -> list[str]:
    """Re-encrypt backups and uploads with the first key. Return the brokers with backups that no key decrypts."""
    for upload in DefinitionsUpload.objects.defer("sealed"):
        row = DefinitionsUpload.objects.filter(pk=upload.pk)
        try:
            row.update(sealed=fernet().rotate(bytes(upload.sealed)))
        except InvalidToken:
            row.delete()
    lost = []
    for copy in DefinitionsCopy.objects.select_related("broker").order_by("broker__name"):
        try:
            fresh = fernet().rotate(bytes(copy.sealed))
        except InvalidToken:
            lost.append(copy.broker.name)
            continue
        DefinitionsCopy.objects.filter(pk=copy.pk).update(sealed=fresh)
    return sorted(set(lost))


def _packed(definitions: Mapping[str, Any]) -> bytes:
    """Return definitions as text that is the same whenever they are: brokers tell them in any order."""
    ordered = {
        name: sorted(value, key=lambda entry: json.dumps(entry, sort_keys=True)) if isinstance(value, list) else value
        for name, value in definitions.items()
    }
    return json.dumps(ordered, sort_keys=True).encode()
