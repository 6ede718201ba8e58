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


class _DefinitionsWithLimits(Definitions, frozen=True):
    """Definitions whose users have their limits."""

    users: tuple[LimitedUser, ...] = ()


class _ListedVhost(DescribedVhost, frozen=True):
    """A vhost in the list of all, where its name can be missing."""

    name: str = ""


@dataclass(frozen=True, slots=True)
class AccessState:
    """`acting` is the user that Warren signs in as to change things."""

    access: Access
    records: Records
    acting: str


def state_of(broker: Broker) -> AccessState:
    """Read users, vhosts, permissions, limits, queues and exchanges. Takes an administrator. Raises BrokerError."""
    api = _api(broker)
    overview = api.overview()
    definitions = _decoded(api, ["definitions"], _DefinitionsWithLimits)
    if not definitions.users:
        # A user without the tag gets definitions that have no users.
        raise refusals.refusal(replace(api.get(["users"]), status=403), api.endpoint, missing_tag=_TAG)
    access = access_of(definitions, overview.rabbitmq_version or "", overview.erlang_version or "")
    records = _records(api, definitions.users, definitions.permissions, definitions.topic_permissions)
    # With a token, the broker tells the name.
    return AccessState(access, records, api.endpoint.username or api.whoami().name)


def records_now(broker: Broker) -> Records:
    """Read users, vhosts, permissions and limits alone. Takes an administrator. Raises BrokerError."""
    api = _api(broker)
    return _records(
        api,
        _decoded(api, ["users"], tuple[LimitedUser, ...]),
        _decoded(api, ["permissions"], tuple[PermissionRow, ...]),
        _decoded(api, ["topic-permissions"], tuple[TopicRow, ...]),
    )


def record_now(client: Client, key: Key) -> Value | None:
    """Read one record, None where there is none. Takes an administrator. Raises BrokerError."""
    api = Management(client.endpoint, client=client)
    users: tuple[LimitedUser, ...] = ()
    vhosts: tuple[DescribedVhost, ...] = ()
    rows: tuple[PermissionRow, ...] = ()
    topics: tuple[TopicRow, ...] = ()
    limits: tuple[VhostLimits, ...] = ()
    match key.kind:
        case RecordKind.USER | RecordKind.USER_LIMITS:
            users = _zero_or_one(api, ["users", key.user], LimitedUser)
        case RecordKind.VHOST:
            vhosts = _zero_or_one(api, ["vhosts", key.vhost], DescribedVhost)
        case RecordKind.PERMISSIONS:
            rows = _zero_or_one(api, ["permissions", key.vhost, key.user], PermissionRow)
        case RecordKind.TOPIC_PERMISSIONS:
            topics = _optional(api, ["topic-permissions", key.vhost, key.user], tuple[TopicRow, ...]) or ()
        case RecordKind.VHOST_LIMITS:
            limits = _optional(api, ["vhost-limits", key.vhost], tuple[VhostLimits, ...]) or ()
    return records_of(users, vhosts, rows, topics, limits).get(key)


def _api(broker: Broker) -> Management:
    client = acting_client(broker)
    return Management(client.endpoint, client=client)


def _records(
    api: Management, users: tuple[LimitedUser, ...], rows: tuple[PermissionRow, ...], topics: tuple[TopicRow, ...]
) -> Records:
    # RabbitMQ lists a vhost that is being deleted without its name, or as an empty list.
    listed = _decoded(api, ["vhosts"], tuple[_ListedVhost | tuple[()], ...])
    vhosts = [vhost for vhost in listed if isinstance(vhost, _ListedVhost) and vhost.name]
    return records_of(users, vhosts, rows, topics, _decoded(api, ["vhost-limits"], tuple[VhostLimits, ...]))


def _zero_or_one(api: Management, segments: list[str], shape: type[T]) -> tuple[T, ...]:
    record = _optional(api, segments, shape)
    return () if record is None else (record,)


def _optional(api: Management, segments: list[str], shape: type[T]) -> T | None:
    """Decode what the broker has under an address, None where it has nothing there."""
    answer = api.get(segments)
    if answer.status == HTTPStatus.NOT_FOUND:
        if "/" in "".join(segments):
            api.check_slashes(answer)
        return None
    return _read(api, answer, shape)


def _decoded(api: Management, segments: list[str], shape: type[T]) -> T:
    return _read(api, api.get(segments), shape)


def _read(api: Management, answer: Answer, shape: type[T]) -> T:
    if answer.status != 200:
        raise refusals.refusal(answer, api.endpoint, missing_tag=_TAG, root=True)
    with refusals.decoding(answer, api.endpoint):
        return msgspec.json.decode(answer.body, type=shape)
