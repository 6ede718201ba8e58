"""What decides access on a running broker, read at one moment: for the engine, and as records to compare."""

from __future__ import annotations

from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import TypeVar

import msgspec

from brokers.access.records import (
    DescribedVhost,
    Key,
    LimitedUser,
    RecordKind,
    Records,
    Value,
    VhostLimits,
    records_of,
)
from brokers.rabbitmq import refusals
from brokers.rabbitmq.http import Answer, Client
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.permissions.model import Access, Definitions, PermissionRow, TopicRow, access_of
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker

T = TypeVar("T")
_TAG = "administrator"


class _Whole(Definitions, frozen=True):
    """Definitions with what their readers for questions leave out."""

    users: tuple[LimitedUser, ...] = ()


@dataclass(frozen=True, slots=True)
class AccessState:
    """`acting` is the user that Warren signs in as to change things."""

    access: Access
    records: Records
    acting: str


def state_of(broker: Broker) -> AccessState:
    """Read users, vhosts, permissions, limits, queues and exchanges. Takes an administrator. Raises BrokerError."""
    client = acting_client(broker)
    overview = Management(client.endpoint, client=client).overview()
    definitions = _decoded(client, ["definitions"], _Whole)
    if not definitions.users:
        # A user without the tag gets definitions that have no users.
        raise refusals.refusal(replace(_answer(client, ["users"]), status=403), client.endpoint, missing_tag=_TAG)
    access = access_of(definitions, overview.rabbitmq_version or "", overview.erlang_version or "")
    records = _records(client, definitions.users, definitions.permissions, definitions.topic_permissions)
    return AccessState(access, records, acting_user(client))


def records_now(broker: Broker) -> Records:
    """Read users, vhosts, permissions and limits alone. Takes an administrator. Raises BrokerError."""
    client = acting_client(broker)
    return _records(
        client,
        _decoded(client, ["users"], tuple[LimitedUser, ...]),
        _decoded(client, ["permissions"], tuple[PermissionRow, ...]),
        _decoded(client, ["topic-permissions"], tuple[TopicRow, ...]),
    )


def record_now(client: Client, key: Key) -> Value | None:
    """Read one record, None where there is none. Takes an administrator. Raises BrokerError."""
    users: tuple[LimitedUser, ...] = ()
    vhosts: tuple[DescribedVhost, ...] = ()
    rows: tuple[PermissionRow, ...] = ()
    topics: tuple[TopicRow, ...] = ()
    limits: tuple[VhostLimits, ...] = ()
    match key.kind:
        case RecordKind.USER | RecordKind.USER_LIMITS:
            users = _one(client, ["users", key.user], LimitedUser)
        case RecordKind.VHOST:
            vhosts = _one(client, ["vhosts", key.vhost], DescribedVhost)
        case RecordKind.PERMISSIONS:
            rows = _one(client, ["permissions", key.vhost, key.user], PermissionRow)
        case RecordKind.TOPIC_PERMISSIONS:
            topics = _there(client, ["topic-permissions", key.vhost, key.user], tuple[TopicRow, ...]) or ()
        case RecordKind.VHOST_LIMITS:
            limits = _there(client, ["vhost-limits", key.vhost], tuple[VhostLimits, ...]) or ()
    return records_of(users, vhosts, rows, topics, limits).get(key)


def acting_user(client: Client) -> str:
    """Return the name that a client signs in with; with a token, the one that the broker tells."""
    return client.endpoint.username or Management(client.endpoint, client=client).whoami().name


def _records(
    client: Client, users: tuple[LimitedUser, ...], rows: tuple[PermissionRow, ...], topics: tuple[TopicRow, ...]
) -> Records:
    vhosts = _decoded(client, ["vhosts"], tuple[DescribedVhost, ...])
    return records_of(users, vhosts, rows, topics, _decoded(client, ["vhost-limits"], tuple[VhostLimits, ...]))


def _answer(client: Client, segments: list[str]) -> Answer:
    return Management(client.endpoint, client=client).get(segments)


def _one(client: Client, segments: list[str], shape: type[T]) -> tuple[T, ...]:
    record = _there(client, segments, shape)
    return () if record is None else (record,)


def _there(client: Client, segments: list[str], shape: type[T]) -> T | None:
    """Decode what the broker has under an address, None where it has nothing there."""
    answer = _answer(client, segments)
    if answer.status == HTTPStatus.NOT_FOUND:
        if "/" in "".join(segments):
            Management(client.endpoint, client=client).check_slashes(answer)
        return None
    return _read(client, answer, shape)


def _decoded(client: Client, segments: list[str], shape: type[T]) -> T:
    return _read(client, _answer(client, segments), shape)


def _read(client: Client, answer: Answer, shape: type[T]) -> T:
    if answer.status != 200:
        raise refusals.refusal(answer, client.endpoint, missing_tag=_TAG, root=True)
    try:
        return msgspec.json.decode(answer.body, type=shape)
    except msgspec.MsgspecError as error:
        raise refusals.malformed(answer, error, client.endpoint) from error
