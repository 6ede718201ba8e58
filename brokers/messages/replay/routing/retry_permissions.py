"""Checks whether a queue's consumers could retry a message through the replay exchange that delivered it."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from typing import NamedTuple

from brokers.access.records import Key, RecordKind
from brokers.access.state import fetch_record
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core import clock
from brokers.messages.replay.routing.exchanges import name_replay_exchange
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.structs import Consumer
from brokers.rabbitmq.permissions.expression import get_regex_engine, match_expression
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

_MAX_USERS = 20


class RetryAccess(NamedTuple):
    # The users that may write to the original exchange, but not to Warren's.
    refused: list[str]
    is_complete: bool


def list_consumer_users(broker: Broker, vhost: str, queue: str, consumers: Iterable[Consumer]) -> set[str]:
    """An application is often stopped for its fix, so without consumers, those of the last week count."""
    seen = Observation.objects.filter(broker=broker, vhost=vhost, operation=UsageOperation.CONSUME, name=queue)
    recent = seen.filter(last_ms__gt=clock.now_ms() - 7 * clock.DAY_MS).values_list("user", flat=True)
    return {one.channel.user or "" for one in consumers} or set(recent)


def check_retry_access(
    broker: Broker, vhost: str, queue: str, exchange: str, users: set[str], version: str
) -> RetryAccess:
    engine = get_regex_engine(version, "")
    refused = []
    decided = 0
    for user in sorted(users - {""})[:_MAX_USERS]:
        pattern = _fetch_write_pattern(broker, vhost, user)
        if pattern is None:
            continue
        original = match_expression(pattern, exchange, engine).matches
        own = match_expression(pattern, name_replay_exchange(queue).decode(), engine).matches
        decided += None not in {original, own}
        if original and own is False:
            refused.append(user)
    return RetryAccess(refused, 0 < decided == len(users))


def _fetch_write_pattern(broker: Broker, vhost: str, user: str) -> str | None:
    """Return None without the administrator tag, and for a user of an external backend."""
    try:
        record = fetch_record(get_management_user_client(broker), Key(RecordKind.PERMISSIONS, user, vhost))
    except BrokerError as error:
        logger.info("Could not read the permissions of %s: %s", user, error.detail)
        return None
    return None if record is None else str(record["write"])
