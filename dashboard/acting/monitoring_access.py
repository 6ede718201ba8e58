"""Give the monitoring user access to vhosts that were created through Warren."""

from __future__ import annotations

import json
from collections.abc import Iterable
from http import HTTPStatus

from brokers.rabbitmq import refusals
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.http import Client
from brokers.rabbitmq.management import api_url
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Role

_EMPTY_ROW = json.dumps({"configure": "", "write": "", "read": ""}).encode()
_NAMES_LOGGED = 500


def grant_monitoring_access(actor: Actor, broker: Broker, new_vhosts: Iterable[str]) -> str:
    """Give the monitoring user an empty permission row in each vhost. Without one, RabbitMQ lists nothing to it.

    Call this after the vhosts and any imported permissions exist, outside of a transaction. Existing rows are kept.
    Does nothing if Warren has no separate management user. Writes its own audit log entry.

    Returns a warning for the user if RabbitMQ failed, otherwise "": the vhosts were created either way.
    Raises RefusedError unless the actor administers the whole broker.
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
            client = acting_client(broker)
            added = sum(_add_row(client, vhost, user) for vhost in vhosts)
            done.sentence = (
                f"Added the monitoring user {user} to {added:,} vhost{'s' * (added != 1)} so that Warren can list the "
                "queues. The user got no configure, write or read permission."
                if added
                else f"The monitoring user {user} already had access, so no permissions were changed."
            )
    except BrokerError as error:
        return (
            f"The monitoring user {user} might not be able to list the new queues. {error.sentence} "
            "Add this user to each new vhost, leaving the configure, write and read permissions blank."
        )
    return ""


def _add_row(client: Client, vhost: str, user: str) -> bool:
    """Add the empty row, unless the user has a row. Return whether it was added. Raises BrokerError."""
    url = api_url(client.endpoint, ["permissions", vhost, user])
    answer = client.get(url)
    missing = answer.status == HTTPStatus.NOT_FOUND
    if missing:
        answer = client.request("PUT", url, body=_EMPTY_ROW, accept="*/*")
    if answer.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise refusals.refusal(answer, client.endpoint, missing_tag="administrator")
    return missing
