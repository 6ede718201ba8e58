"""Gives the RabbitMQ user that Warren monitors with access to the vhosts that are created through Warren."""

import json
from collections.abc import Iterable
from http import HTTPStatus

from brokers.access.member_changes import record_member_changes
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.management.urls import build_api_url
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Role

_EMPTY_ROW = json.dumps({"configure": "", "write": "", "read": ""}).encode()
_NAMES_LOGGED = 500


def grant_monitoring_access(actor: Actor, broker: Broker, new_vhosts: Iterable[str]) -> str:
    """Give Warren's monitoring user empty permissions in each new vhost, so that it can list the queues there.

    If the user already has permissions in a vhost, they are kept. Nothing is done if Warren uses the same RabbitMQ user
    for monitoring and for making changes.

    Call this after creating the vhosts and importing any permissions. It writes its own audit log entry, and must be
    called outside a transaction.

    Return "" on success, or a warning if a request to RabbitMQ failed. Raises RefusedError unless the actor is an
    administrator of the whole broker.
    """
    vhosts, user = list(new_vhosts), broker.username
    if not vhosts or not user or broker.acting_username in {"", user}:
        return ""
    try:
        with act(
            actor,
            "vhost.monitor",
            needs=Role.ADMINISTRATOR,
            broker=broker,
            subject=vhosts[0] if len(vhosts) == 1 else f"{len(vhosts):,} vhosts",
            intent={"user": user, "vhosts": vhosts[:_NAMES_LOGGED]},
        ) as done:
            client = get_management_user_client(broker)
            steps = [Step("permission.set", {"user": user, "vhost": vhost}) for vhost in vhosts]
            with record_member_changes(broker, steps, done.entry_id):
                added = sum(_add_blank_permissions_if_missing(client, vhost, user) for vhost in vhosts)
            done.detail = (
                f"Added the monitoring user {user} to {format_count_with_noun(added, 'vhost')} so that Warren can "
                "list the queues. The user got no configure, write or read permission."
                if added
                else f"The monitoring user {user} already had access, so no permissions were changed."
            )
    except BrokerError as error:
        return (
            f"The monitoring user {user} might not be able to list the new queues. {error.detail} "
            "Add this user to each new vhost, leaving the configure, write and read permissions blank."
        )
    return ""


def _add_blank_permissions_if_missing(client: Client, vhost: str, user: str) -> bool:
    """Return whether permissions were added, which they aren't if the user already has some. Raises BrokerError."""
    url = build_api_url(client.endpoint, ["permissions", vhost, user])
    answer = client.get(url)
    missing = answer.status == HTTPStatus.NOT_FOUND
    if missing:
        answer = client.request("PUT", url, body=_EMPTY_ROW, accept="*/*")
    if answer.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise response_errors.build_status_error(answer, client.endpoint, missing_tag="administrator")
    return missing
