"""Reading a subscription's parameters, which a browser sent and nobody has checked."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from dashboard.ids import id_of
from dashboard.live.refused import Refused

Params = Mapping[str, Any]


def broker_id(params: Params) -> int:
    """Return the broker that `params["broker"]` names. Raises Refused."""
    pk = _id(params.get("broker"))
    if pk is None:
        raise Refused("This page does not say which broker it shows. Reload it.")
    return pk


def named_brokers(params: Params) -> frozenset[int] | None:
    """Return the broker of `params["broker"]`, by itself; None, every broker, where it names none."""
    pk = _id(params.get("broker"))
    return None if pk is None else frozenset({pk})


def _id(value: object) -> int | None:
    return id_of(str(value)) or None if isinstance(value, str | int) else None
