"""Maps broker operations to the role or permission that they require."""

from collections.abc import Iterable
from typing import Final, TypedDict

from brokers.rabbitmq.operations.operation import Operation, RequiredPermission
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.rights import Permission, QueueName, Rights, Role

_PERMISSIONS: Final = {RequiredPermission.PURGE: Permission.PURGE, RequiredPermission.CLOSE: Permission.CLOSE}


class Requirements(TypedDict):
    """The role or permission that an operation requires, as keyword arguments for `audit.act`."""

    needs: Role | None
    permission: Permission | None


def get_requirements(operation: Operation) -> Requirements:
    """Return the permission that an operation requires, or the administrator role if it has no specific permission."""
    permission = _PERMISSIONS.get(operation.right)
    return {"needs": None if permission else Role.ADMINISTRATOR, "permission": permission}


def can_run_operation(
    rights: Rights, operation: Operation, broker_id: int, vhost: str = "", name: QueueName = None
) -> bool:
    """Return whether the user may run the operation on the object `name`. An empty `vhost` is the whole broker."""
    permission = _PERMISSIONS.get(operation.right)
    if operation.right is RequiredPermission.MANAGE_BROKER:
        vhost = ""
    if permission is not None:
        return rights.has_permission(permission, broker_id, vhost or None, name if operation.kind == "queue" else None)
    return rights.has_role(Role.ADMINISTRATOR, broker_id, vhost or None)


def list_allowed_operations(
    rights: Rights, broker_id: int, vhost: str, queue: str, names: Iterable[str]
) -> tuple[Operation, ...]:
    return tuple(
        operation
        for operation in map(OPERATIONS.__getitem__, names)
        if can_run_operation(rights, operation, broker_id, vhost, queue)
    )
