"""Which role or power an operation on a broker takes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, TypedDict

from brokers.rabbitmq.operations.operation import Operation, Right
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.rights import Power, Rights, Role

_POWERS: Final = {Right.PURGE: Power.PURGE, Right.CLOSE: Power.CLOSE}


class Needs(TypedDict):
    """What `audit.act` is told."""

    needs: Role | None
    power: Power | None


def needs(operation: Operation) -> Needs:
    """Return what an operation takes: a power, or else the role administrator."""
    power = _POWERS.get(operation.right)
    return {"needs": None if power else Role.ADMINISTRATOR, "power": power}


def may(rights: Rights, operation: Operation, broker_id: int, vhost: str = "") -> bool:
    """Tell whether a person may do it in a vhost, or on the broker."""
    power = _POWERS.get(operation.right)
    if operation.right is Right.MANAGE_BROKER:
        vhost = ""
    if power is not None:
        return rights.can(power, broker_id, vhost or None)
    return rights.may(Role.ADMINISTRATOR, broker_id, vhost or None)


def offered(rights: Rights, broker_id: int, vhost: str, names: Iterable[str]) -> tuple[Operation, ...]:
    """Return those of some operations that a person may do in a vhost."""
    return tuple(
        operation for operation in map(OPERATIONS.__getitem__, names) if may(rights, operation, broker_id, vhost)
    )
