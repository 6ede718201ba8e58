"""Records in the access history which member changed a user or permission without a plan."""

import logging
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from django.db.models import Max

from brokers.access import history
from brokers.access.models import AccessChange, AccessSeen
from brokers.access.records import Key, RecordKind
from brokers.access.state import fetch_password_hashes, fetch_record, fetch_records
from brokers.core import clock
from brokers.core.large_tables import match_ids
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker

# The `author` of a change that a tool made with a member's token.
GATEWAY: Final = "gateway"
# Listing all records takes this many requests.
_READ_SINGLY: Final = 5
_SECTIONS: Final = ("users", "vhosts", "permissions", "topic_permissions", "parameters")

logger = logging.getLogger(__name__)


def list_imported_access_steps(document: Mapping[str, Any], vhost: str = "") -> list[Step]:
    """Return the operations that can change access in definitions, which needn't be valid."""
    return [
        Step(f"{section.removesuffix('s')}.set", {**record, "vhost": vhost} if vhost else record)
        for section in _SECTIONS
        if isinstance(document.get(section), list)
        for record in document[section]
        if isinstance(record, dict)
    ]


@contextmanager
def record_member_changes(broker: Broker, steps: Iterable[Step], entry_id: int, *, author: str = "") -> Iterator[None]:
    """Run `steps` in this block. What changes in their records is attributed to the audit entry's member."""
    keys = _list_affected_keys(broker, steps)
    # Without this reading, an earlier change by someone else would look like the member's.
    old_hashes = _read_and_record(broker, keys) if keys else None
    if old_hashes is None:
        yield
        return
    latest, began_ms = _get_latest_change_id(), clock.now_ms()
    try:
        yield
    finally:
        # A request that failed may still have changed some of them.
        for user, new_hash in (_read_and_record(broker, keys) or {}).items():
            if old_hashes.get(user, new_hash) != new_hash:
                history.record_password_change(broker, Key(RecordKind.USER, user), {})
        # A poll may have found a change first.
        found = history.select_changes_after(broker, latest).filter(by_whom="", plan=None)
        own = [change.pk for change in found if history.get_record_key(change) in keys]
        member = broker.audit_entries.get(pk=entry_id).who
        AccessChange.objects.filter(match_ids(own)).update(by_whom=member, author=author, since_ms=began_ms)


def _read_and_record(broker: Broker, keys: Collection[Key]) -> dict[str, str | None] | None:
    """Record how these records differ from the last reading, and return the password hashes of their users."""
    latest = _get_latest_change_id()
    try:
        client = get_management_user_client(broker)
        if len(keys) > _READ_SINGLY:
            records = fetch_records(broker)
        else:
            records = {key: value for key in keys if (value := fetch_record(client, key)) is not None}
        history.record_changes_to_keys(broker, keys, records, latest)
        return fetch_password_hashes(broker, {key.user for key in keys if key.kind is RecordKind.USER})
    except BrokerError as error:
        logger.warning("The access history of %s may not name who made a change: %s", broker.name, error.detail)
        return None


def _get_latest_change_id() -> int:
    return AccessChange.objects.aggregate(latest=Max("pk"))["latest"] or 0


def _list_affected_keys(broker: Broker, steps: Iterable[Step]) -> set[Key]:
    """Return the records that the steps may change, or none if the broker has no access history."""
    keys, deleted = set[Key](), set[Key]()
    for step in steps:
        named = _list_named_keys(step, broker.acting_username or broker.username)
        (deleted if step.operation.endswith(".delete") else keys).update(named)
    seen = AccessSeen.objects.filter(broker=broker, at_ms__isnull=False)
    if not (keys or deleted) or not seen.exists():
        return set()
    for key in history.unpack_records(bytes(seen.get().records)) if deleted else ():
        parents = (Key(RecordKind.USER, key.user), Key(RecordKind.VHOST, vhost=key.vhost))
        if not deleted.isdisjoint((key, *parents, key._replace(user=""), key._replace(exchange=""))):
            keys.add(key)
    # Topic permissions without a user stand for all of an exchange's.
    return keys | {key for key in deleted if key.user or key.kind is not RecordKind.TOPIC_PERMISSIONS}


def _list_named_keys(step: Step, acting: str) -> list[Key]:
    name, user, vhost, exchange = (str(step.values.get(field, "")) for field in ("name", "user", "vhost", "exchange"))
    match step.operation.split("."):
        case ["user" | "user_limit", _]:
            return [Key(RecordKind.USER, user or name), Key(RecordKind.USER_LIMITS, user or name)]
        case ["vhost", "set" | "delete"]:
            vhost = vhost or name
            # RabbitMQ gives the creator of a vhost full permissions in it.
            creator = [Key(RecordKind.PERMISSIONS, acting, vhost)] if acting else []
            return [Key(RecordKind.VHOST, vhost=vhost), Key(RecordKind.VHOST_LIMITS, vhost=vhost), *creator]
        case [area, _] if area == "vhost_limit" or step.values.get("component") == "vhost-limits":
            return [Key(RecordKind.VHOST_LIMITS, vhost=vhost)]
        case ["permission", _]:
            return [Key(RecordKind.PERMISSIONS, user, vhost)]
        case ["topic_permission", _]:
            return [Key(RecordKind.TOPIC_PERMISSIONS, user, vhost, exchange)]
        case ["exchange", "delete"]:
            # RabbitMQ 4.3 deletes the topic permissions with their exchange.
            return [Key(RecordKind.TOPIC_PERMISSIONS, "", vhost, name)]
    return []
