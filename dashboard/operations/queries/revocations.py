"""Finds what a change of permissions does to open connections. All functions can raise BrokerError."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from brokers.access.plans.connections import AffectedConnection, fetch_affected_connections, group_connections
from brokers.access.plans.steps import PlannedChange
from brokers.access.records import Key, RecordKind, Records, build_records, diff_records
from brokers.access.state import fetch_permission_rows, fetch_record
from brokers.core.text.wording import format_truncated_list
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import ResponseError
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.permissions.findings import PERMISSIONS, format_name_list
from brokers.registry.connections import get_api_as_management_user, get_management_user_client
from brokers.registry.models import Broker
from dashboard.common.confirmations.preview import Loss
from dashboard.operations.queries.losses import find_queues_lost_by_disconnect
from dashboard.operations.queries.queue_counter import QueueCounter


def list_permission_keys(steps: Iterable[Step]) -> list[Key]:
    """Return the permissions that operations set or delete."""
    return [_build_key(step) for step in steps if step.operation.startswith("permission.")]


def fetch_permissions(broker: Broker, keys: Collection[Key]) -> Records:
    if len(keys) > 1:
        records = build_records((), (), fetch_permission_rows(get_api_as_management_user(broker)), (), ())
        return {key: records[key] for key in keys if key in records}
    return {key: value for key in keys if (value := fetch_record(get_management_user_client(broker), key))}


def describe_revocations(broker: Broker, steps: Sequence[Step]) -> list[str]:
    """Name the connections that operations will make Warren close, and their temporary queues."""
    before = fetch_permissions(broker, list_permission_keys(steps))
    after = dict(before)
    for step in steps:
        if step.operation == "permission.delete":
            after.pop(_build_key(step), None)
        elif step.operation == "permission.set" and (key := _build_key(step)) in after:
            changed = step.values | dict(step.body or {})
            after[key] = {name: changed.get(name, after[key][name]) for name in PERMISSIONS}
    try:
        affected = fetch_affected_connections(broker, map(PlannedChange, diff_records(before, after)))
    except ResponseError as error:
        return [f"Open connections could not be checked. {error.detail}"]
    return describe_closing(broker, [one for one in affected if one.is_revoked])


def describe_closing(broker: Broker, connections: Sequence[AffectedConnection]) -> list[str]:
    notes = [
        f"Closes {format_count_with_noun(group.count, 'connection')} of {group.user} in vhost {group.vhost}: "
        f"{format_truncated_list(group.names, group.count)}."
        for group in group_connections(connections)
    ]
    if queues := [loss.name for loss in count_queues_lost(broker, connections, patient=False)]:
        count = format_count_with_noun(len(queues), "temporary queue")
        notes.append(f"Closing deletes {count} with any messages: {format_name_list(sorted(queues))}.")
    return notes


def count_queues_lost(broker: Broker, connections: Iterable[AffectedConnection], *, patient: bool) -> tuple[Loss, ...]:
    """Return every queue, even an empty one, that closing these connections would delete."""
    names = defaultdict(set)
    for connection in connections:
        names[connection.vhost].add(connection.name)
    with QueueCounter(broker, patient=patient) as counter:
        return tuple(
            loss for vhost in names for loss, _ in find_queues_lost_by_disconnect(counter, vhost, names[vhost])
        )


def _build_key(step: Step) -> Key:
    return Key(RecordKind.PERMISSIONS, str(step.values.get("user")), str(step.values.get("vhost")))
