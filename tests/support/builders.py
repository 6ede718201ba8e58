"""Factories for users, grants, brokers and synthetic snapshots, for tests without a real broker."""

import secrets
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec
import numpy as np

from brokers.core.clock import HOUR_MS
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.metrics.series.store import save_snapshot
from brokers.polling.claims import NEVER_MS
from brokers.polling.models import PollState
from brokers.registry import details, slots
from brokers.registry.credentials import Secrets, encrypt_secrets
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectName
from dashboard.accounts.models import Grant, Role, User
from dashboard.accounts.rights import Rights, Scope
from tests.support.warren.detectors import detect_problems

PASSWORD = "a-good-long-password"
EVERYTHING = Rights(scopes=frozenset({Scope(Role.ADMINISTRATOR)}))


def make_user(
    username: str | None = None,
    *grants: tuple[Role, Broker | None, str] | tuple[Role, Broker | None] | Role,
    password: str = PASSWORD,
) -> User:
    """Create a user with grants.

    A grant is `Role.VIEWER` (all brokers), `(Role.VIEWER, broker)` or `(Role.VIEWER, broker, "shop-*")`.
    """
    user = User.objects.create_user(username or f"person-{secrets.token_hex(4)}", password=password)
    for grant in grants:
        role, broker, pattern = (grant, None, "") if isinstance(grant, Role) else (*grant, "")[:3]
        Grant.objects.create(user=user, role=role, broker=broker, vhost_pattern=pattern)
    return user


def make_broker(name: str | None = None, *, management_url: str = "http://127.0.0.1:9", **fields: Any) -> Broker:
    """Create a broker with its poll state. `password` is stored encrypted."""
    password = fields.pop("password", "secret")
    broker = Broker.objects.create(
        name=name or f"broker-{secrets.token_hex(4)}",
        management_url=management_url,
        username=fields.pop("username", "watch"),
        sealed=encrypt_secrets(Secrets(password=password)),
        **fields,
    )
    # Schedule the first poll far ahead, so that a synthetic broker is never polled by accident.
    PollState.objects.update_or_create(broker=broker, defaults={"next_due_ms": NEVER_MS})
    return broker


@dataclass(frozen=True)
class SnapshotObject:
    """One object in a synthetic snapshot, with its metrics and details. Omitted metrics are unknown."""

    vhost: str
    name: str
    figures: Mapping[str, float] = field(default_factory=dict)
    detail: msgspec.Struct | None = None


def snapshot_queue(
    vhost: str, name: str, *, detail: details.QueueDetail | None = None, **figures: float
) -> SnapshotObject:
    """Return a queue for `append_snapshot`, with keyword arguments such as `ready=5` as its metrics."""
    return SnapshotObject(
        vhost, name, figures, detail or details.QueueDetail(type="classic", durable=True, state="running")
    )


def append_snapshot(
    broker: Broker,
    objects: Mapping[Kind, Sequence[SnapshotObject]],
    *,
    whole: Mapping[str, float] | None = None,
    at_ms: int | None = None,
    cadence_ms: int = 5000,
    complete: bool = True,
    is_new_broker: bool = False,
) -> StoredSnapshot:
    """Assign slots to the objects, store a snapshot of them, and record a successful poll.

    `whole` holds the broker-level metrics. Without `at_ms`, the poll is also checked for problems.
    Unless `is_new_broker`, the vhosts are an hour old, so that a fault is a problem and not a question.
    """
    moment = at_ms if at_ms is not None else time.time_ns() // 1_000_000
    tables: dict[Kind, Table] = {}
    for kind, rows in objects.items():
        names = [ObjectName(one.vhost, one.name) for one in rows]
        age_ms = HOUR_MS if kind is Kind.VHOST and not is_new_broker else 0
        slots.assign_object_ids(broker, kind.value, names, moment - age_ms)
        directory = slots.ObjectIndex(broker.id, revision=-1)
        directory.refresh()
        numbers = [directory.by_name[kind.value][name] for name in names]
        slots.save_object_details_and_deletions(
            broker,
            kind.value,
            {number: msgspec.json.encode(one.detail) for number, one in zip(numbers, rows, strict=True) if one.detail},
            dict.fromkeys(numbers),
        )
        order = np.argsort(numbers)
        wanted = sorted({metric for one in rows for metric in one.figures})
        tables[kind] = Table(
            np.array(numbers, dtype=np.uint32)[order],
            {metric: np.array([one.figures.get(metric, np.nan) for one in rows])[order] for metric in wanted},
        )
    if whole is not None:
        tables[Kind.BROKER] = Table(
            np.zeros(1, dtype=np.uint32), {name: np.array([float(value)]) for name, value in whole.items()}
        )
    snapshot = save_snapshot(broker.id, Snapshot(moment, tables, complete), cadence_ms)
    PollState.objects.update_or_create(
        broker=broker,
        defaults={"last_tick_ms": moment, "last_ok_ms": moment, "failures": 0, "cadence_ms": cadence_ms},
    )
    if at_ms is None:
        detect_problems(broker)
    return snapshot
