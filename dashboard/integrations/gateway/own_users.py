"""Rejects changes to RabbitMQ users that would lock Warren out of a broker."""

import hashlib
import hmac
from base64 import b64decode
from collections.abc import Mapping
from typing import Any, Final

from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.integrations.gateway.broker_reads import parse_user_tags

_ALGORITHMS: Final = {f"rabbit_password_hashing_{name}": name for name in ("sha256", "sha512", "md5")}
_SALT_BYTES: Final = 4
_API_TAGS: Final = frozenset({"management", "policymaker", "monitoring", "administrator"})


def refuse_if_warren_would_be_locked_out(
    broker: Broker, action: str, names: Mapping[str, str], body: Mapping[str, Any]
) -> None:
    """Raise ActionRefusedError if a request would lock Warren out of the broker.

    That is the case if the request deletes a RabbitMQ user that Warren signs in as, changes that user's password, or
    removes tags that the user needs. Raises BrokerError if the user can't be fetched.
    """
    if action not in {"user.delete", "user.set", "definitions.import"}:
        return
    clients = get_http_clients_or_raise(broker)
    endpoint = clients.endpoint
    passwords = {endpoint.username: endpoint.password, endpoint.acting_username: endpoint.acting_password}
    passwords.pop("", None)
    for name, user in _list_changed_users(action, names, body):
        if name not in passwords:
            continue
        current = OperationCalls(clients.acting).fetch_json("users", name)
        if current is None:
            continue
        if user is None:
            effect = "delete that user"
        elif not _is_password_unchanged(user, current, passwords[name]):
            effect = "change that user's password"
        elif "administrator" not in parse_user_tags(user) and (
            lost := (parse_user_tags(current) & _API_TAGS) - parse_user_tags(user)
        ):
            effect = f"remove that user's tags ({', '.join(sorted(lost))})"
        else:
            continue
        raise ActionRefusedError(
            f"Warren signs in as {name}, and this request would {effect}. Nothing was changed. Change this user "
            "under Access, or enter another user in the broker's settings first."
        )


def _list_changed_users(
    action: str, names: Mapping[str, str], body: Mapping[str, Any]
) -> list[tuple[str, Mapping[str, Any] | None]]:
    """Return each changed RabbitMQ user's name and new settings, which are None if the request deletes the user."""
    if "name" in names:
        return [(names["name"], body if action == "user.set" else None)]
    users = body.get("users")
    if action == "user.delete":
        listed = users if isinstance(users, list) else str(users or "").split(",")
        return [(str(name).strip(), None) for name in listed]
    # RabbitMQ ignores users when it imports into one vhost.
    if "vhost" in names or not isinstance(users, list):
        return []
    return [(str(user.get("name")), user) for user in users if isinstance(user, dict)]


def _is_password_unchanged(user: Mapping[str, Any], current: Mapping[str, Any], password: str) -> bool:
    if "password" in user:
        return hmac.compare_digest(str(user["password"]).encode(), password.encode())
    algorithm = user.get("hashing_algorithm") or current.get("hashing_algorithm")
    if (user.get("password_hash") or "", algorithm) == (current.get("password_hash"), current.get("hashing_algorithm")):
        return True
    # A file from another broker may have the same password with another salt.
    try:
        stored = b64decode(str(user.get("password_hash") or ""), validate=True)
        digest = hashlib.new(_ALGORITHMS[str(algorithm)], stored[:_SALT_BYTES] + password.encode()).digest()
    except KeyError, ValueError:
        return False
    return hmac.compare_digest(digest, stored[_SALT_BYTES:])
