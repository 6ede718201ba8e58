"""Fetches the current users, vhosts, permissions and limits from a running broker."""

from collections.abc import Collection
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any

import msgspec

from brokers.access.records import (
    Key,
    RecordKind,
    Records,
    UserWithLimits,
    Value,
    VhostLimits,
    VhostWithMetadata,
    build_records,
)
from brokers.rabbitmq.definitions.users import has_password
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import BrokerResponse, Client
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.permissions.model import AccessIndex, Definitions, PermissionRow, TopicRow, build_access_index
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

_TAG = "administrator"


class _DefinitionsWithLimits(Definitions, frozen=True):
    users: tuple[UserWithLimits, ...] = ()


class _ListedVhost(VhostWithMetadata, frozen=True):
    """A vhost from `GET /api/vhosts`. The name is missing while the vhost is being deleted."""

    name: str = ""


@dataclass(frozen=True, slots=True)
class AccessState:
    """A broker's current access settings. `acting` is the name of Warren's management user."""

    access: AccessIndex
    records: Records
    acting: str


def fetch_access_state(broker: Broker) -> AccessState:
    """Fetch the records, queues and exchanges. Requires the administrator tag. Raises BrokerError."""
    api = get_api_as_management_user(broker)
    overview = api.fetch_overview()
    definitions = _fetch_resource(api, ["definitions"], _DefinitionsWithLimits)
    if not definitions.users:
        # A user without the tag gets definitions that have no users.
        raise response_errors.build_status_error(
            replace(api.get(["users"]), status=403), api.endpoint, missing_tag=_TAG
        )
    access = build_access_index(definitions, overview.rabbitmq_version or "", overview.erlang_version or "")
    records = _fetch_vhosts_and_build_records(
        api, definitions.users, definitions.permissions, definitions.topic_permissions
    )
    # With token authentication, only the broker knows the user name.
    return AccessState(access, records, api.endpoint.username or api.whoami().name)


def fetch_records(broker: Broker) -> Records:
    """Fetch users, vhosts, permissions and limits. Requires the administrator tag. Raises BrokerError."""
    api = get_api_as_management_user(broker)
    return _fetch_vhosts_and_build_records(
        api,
        _fetch_resource(api, ["users"], tuple[UserWithLimits, ...]),
        fetch_permission_rows(api),
        _fetch_resource(api, ["topic-permissions"], tuple[TopicRow, ...]),
    )


def fetch_passwordless_users(api: Management) -> frozenset[str]:
    """Fetch the users that are known to have no password. Requires the administrator tag. Raises BrokerError."""
    users = _fetch_resource(api, ["users"], tuple[dict[str, Any], ...])
    return frozenset(user["name"] for user in users if user.get("password_hash") is not None and not has_password(user))


def fetch_permission_rows(api: Management) -> tuple[PermissionRow, ...]:
    """Fetch every user's permissions. Requires the administrator tag. Raises BrokerError."""
    return _fetch_resource(api, ["permissions"], tuple[PermissionRow, ...])


def fetch_user_permissions(api: Management, user: str, vhost: str) -> tuple[PermissionRow | None, tuple[TopicRow, ...]]:
    """Fetch a user's permissions and topic permissions. Requires the administrator tag. Raises BrokerError."""
    row = _fetch_resource_or_none(api, ["permissions", vhost, user], PermissionRow)
    return row, _fetch_resource_or_none(api, ["topic-permissions", vhost, user], tuple[TopicRow, ...]) or ()


def fetch_record(client: Client, key: Key) -> Value | None:
    """Return None if the record doesn't exist. Requires the administrator tag. Raises BrokerError."""
    api = Management(client.endpoint, client=client)
    users: tuple[UserWithLimits, ...] = ()
    vhosts: tuple[VhostWithMetadata, ...] = ()
    rows: tuple[PermissionRow, ...] = ()
    topics: tuple[TopicRow, ...] = ()
    limits: tuple[VhostLimits, ...] = ()
    match key.kind:
        case RecordKind.USER | RecordKind.USER_LIMITS:
            users = _fetch_resource_as_tuple(api, ["users", key.user], UserWithLimits)
        case RecordKind.VHOST:
            vhosts = _fetch_resource_as_tuple(api, ["vhosts", key.vhost], VhostWithMetadata)
        case RecordKind.PERMISSIONS:
            rows = _fetch_resource_as_tuple(api, ["permissions", key.vhost, key.user], PermissionRow)
        case RecordKind.TOPIC_PERMISSIONS:
            topics = (
                _fetch_resource_or_none(api, ["topic-permissions", key.vhost, key.user], tuple[TopicRow, ...]) or ()
            )
        case RecordKind.VHOST_LIMITS:
            limits = _fetch_resource_or_none(api, ["vhost-limits", key.vhost], tuple[VhostLimits, ...]) or ()
    return build_records(users, vhosts, rows, topics, limits).get(key)


def fetch_password_hashes(broker: Broker, names: Collection[str]) -> dict[str, str | None]:
    """Fetch the hashes of those users that exist, to notice a new password. Never store them. Raises BrokerError."""
    api = get_api_as_management_user(broker)
    if len(names) > 1:
        users = _fetch_resource(api, ["users"], tuple[dict[str, Any], ...])
    else:
        users = _fetch_resource_as_tuple(api, ["users", *names], dict[str, Any]) if names else ()
    return {user["name"]: user.get("password_hash") for user in users if user.get("name") in names}


def _fetch_vhosts_and_build_records(
    api: Management, users: tuple[UserWithLimits, ...], rows: tuple[PermissionRow, ...], topics: tuple[TopicRow, ...]
) -> Records:
    # RabbitMQ lists a vhost that is being deleted without its name, or as an empty list.
    listed = _fetch_resource(api, ["vhosts"], tuple[_ListedVhost | tuple[()], ...])
    vhosts = [vhost for vhost in listed if isinstance(vhost, _ListedVhost) and vhost.name]
    return build_records(users, vhosts, rows, topics, _fetch_resource(api, ["vhost-limits"], tuple[VhostLimits, ...]))


def _fetch_resource_as_tuple[T](api: Management, segments: list[str], shape: type[T]) -> tuple[T, ...]:
    record = _fetch_resource_or_none(api, segments, shape)
    return () if record is None else (record,)


def _fetch_resource_or_none[T](api: Management, segments: list[str], shape: type[T]) -> T | None:
    """Fetch and decode a resource, or return None if it doesn't exist."""
    answer = api.get(segments)
    if answer.status == HTTPStatus.NOT_FOUND:
        if "/" in "".join(segments):
            api.raise_if_proxy_mishandles_slashes(answer)
        return None
    return decode_response(api, answer, shape)


def _fetch_resource[T](api: Management, segments: list[str], shape: type[T]) -> T:
    return decode_response(api, api.get(segments), shape)


def decode_response[T](api: Management, answer: BrokerResponse, shape: type[T]) -> T:
    if answer.status != 200:
        raise response_errors.build_status_error(answer, api.endpoint, missing_tag=_TAG, root=True)
    with response_errors.translate_decode_errors(answer, api.endpoint):
        return msgspec.json.decode(answer.body, type=shape)
