"""Gives an import of users and permissions the checks of a permission plan."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from brokers.access.plans.plan_storage import list_warnings_for_changes
from brokers.access.plans.warnings import PlanWarning, locks_out
from brokers.access.records import Key, RecordKind, Value
from brokers.rabbitmq.definitions.comparison import Difference
from brokers.rabbitmq.definitions.sections import PERMISSIONS, TOPIC_PERMISSIONS, USERS
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.permissions.model import User
from brokers.registry.models import Broker
from dashboard.operations.queries.revocations import describe_revocations

_NAMED: Final = 10
_HARMS: Final = frozenset({"own_user", "last_administrator", "in_use"})


class AccessChecks(NamedTuple):
    # What could stop Warren or a client from working.
    warning: str = ""
    notes: tuple[str, ...] = ()
    # Whether Warren or the last administrator could lose access.
    locks_out: bool = False


def check_access_changes(broker: Broker, differences: Sequence[Difference]) -> AccessChecks:
    """Raises BrokerError."""
    if not (changes := dict(_iter_new_values(differences))):
        return AccessChecks()
    # Undoing an import restores a deleted user's password.
    warnings = [one for one in list_warnings_for_changes(broker, changes) if one.code != "user_deleted"]
    harms = _list_texts([one for one in warnings if one.code in _HARMS])
    notes = _list_texts([one for one in warnings if one.code not in _HARMS])
    closing = describe_revocations(broker, list_permission_steps(differences))
    return AccessChecks(" ".join(harms), (*closing, *notes), locks_out(warnings))


def _list_texts(warnings: Sequence[PlanWarning]) -> list[str]:
    more = [f"{len(warnings) - _NAMED:,} more warnings are not shown."] if len(warnings) > _NAMED else []
    return [*(warning.says for warning in warnings[:_NAMED]), *more]


def list_permission_steps(differences: Sequence[Difference]) -> list[Step]:
    return [
        Step("permission.delete" if one.record is None else "permission.set", one.object_definition)
        for one in differences
        if one.section is PERMISSIONS
    ]


def _iter_new_values(differences: Sequence[Difference]) -> Iterator[tuple[Key, Value | None]]:
    for difference in differences:
        record = difference.object_definition
        value: Value
        if difference.section is USERS:
            key = Key(RecordKind.USER, record["name"])
            value = {"tags": sorted(set(User(record["name"], record["tags"]).tag_list))}
        elif difference.section is PERMISSIONS:
            key = Key(RecordKind.PERMISSIONS, record["user"], record["vhost"])
            value = {name: record[name] for name in ("configure", "write", "read")}
        elif difference.section is TOPIC_PERMISSIONS:
            key = Key(RecordKind.TOPIC_PERMISSIONS, record["user"], record["vhost"], record["exchange"])
            value = {name: record[name] for name in ("write", "read")}
        else:
            continue
        yield key, None if difference.record is None else value
