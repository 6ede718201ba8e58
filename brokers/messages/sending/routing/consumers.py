"""Finds out whether a target queue's consumers could retry a message through the route that delivered it.

Many consumers retry by publishing to the exchange and key that they received, and ack regardless. If RabbitMQ refuses
that publish, the message is lost, and Warren can't see it.
"""

import logging
from collections.abc import Collection, Mapping
from functools import cache
from typing import Final, NamedTuple

from brokers.access.state import fetch_user_permissions
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core import clock
from brokers.messages.content.source.claims import Address
from brokers.messages.reading.queues.facts import fetch_queue_record
from brokers.messages.sending.routing.choices import RETRIES, load_choice
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.rabbitmq.management.structs import Consumer
from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.expression import get_regex_engine
from brokers.rabbitmq.permissions.model import AccessIndex, PermissionRow, User
from brokers.rabbitmq.permissions.question import Question
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker
from brokers.registry.stored_details import load_queue_details
from brokers.topology.reading import Topology

logger = logging.getLogger(__name__)

# Each user costs two requests.
_MAX_USERS: Final = 20
_RECENT_MS: Final = 7 * clock.DAY_MS


class RetryAccess(NamedTuple):
    # The permissions of the users that may publish to one of the queue's usual routes, but not to the new one.
    refused: tuple[PermissionRow, ...]
    # Whether the permissions of all consumers are known.
    is_known: bool


class TargetConsumers:
    """The consumers of a vhost's queues. The methods cache their answers, and raise UnreachableError.

    `answers` says by queue whether its consumer retries by publishing. It overrides the saved answers.
    """

    def __init__(self, broker: Broker, vhost: str, topology: Topology, answers: Mapping[str, str]) -> None:
        self.has_application = cache(self._has_application)
        self.get_saved_answer = cache(self._load_answer)
        self._list_users = cache(self._fetch_users)
        self._get_access = cache(self._fetch_access)
        self._broker = broker
        self._vhost = vhost
        self._topology = topology
        self._answers = answers

    def get_answer(self, queue: str) -> str:
        return self._answers.get(queue) or self.get_saved_answer(queue)

    def check_retry(self, queue: str, usual: Collection[Address], route: Address) -> RetryAccess:
        """Compare a route with the `usual` ones, through which the application's own messages reach the queue."""
        users = self._list_users(queue)
        refused = []
        decided = 0
        for user in sorted(users - {""})[:_MAX_USERS]:
            access = self._get_access(user)
            if access is None:
                continue
            may_retry = self._may_publish(access, user, route)
            before = {self._may_publish(access, user, address) for address in usual}
            if may_retry is False and True in before:
                refused.append(access.rows[user, self._vhost])
            elif may_retry or before == {False}:
                decided += 1
        return RetryAccess(tuple(refused), is_known=0 < decided + len(refused) == len(users))

    def _has_application(self, queue: str) -> bool:
        """Return whether the queue has consumers, or Warren has seen some."""
        return self._has_had_clients(queue) or bool(self._list_users(queue))

    def _has_had_clients(self, queue: str) -> bool:
        """Unlike the usage observations, this leaves out Warren's own reads."""
        return any(detail.last_clients for detail in load_queue_details(self._broker.pk, self._vhost, [queue]))

    def _load_answer(self, queue: str) -> str:
        return load_choice(self._broker.pk, self._vhost, queue, RETRIES)

    def _fetch_users(self, queue: str) -> set[str]:
        """An application is often stopped for its fix, so without consumers, those of the last week count.

        The name is empty for an AMQP 1.0 or MQTT consumer.
        """
        consumers = fetch_consumers(self._broker, self._vhost, queue)
        current = {consumer.channel.user or "" for consumer in consumers if not consumer.is_warrens}
        if current or not self._has_had_clients(queue):
            return current
        seen = Observation.objects.filter(
            broker=self._broker,
            vhost=self._vhost,
            operation=UsageOperation.CONSUME,
            name=queue,
            last_ms__gt=clock.now_ms() - _RECENT_MS,
        )
        return set(seen.values_list("user", flat=True))

    def _may_publish(self, access: AccessIndex, user: str, address: Address) -> bool | None:
        exchange, key = (part.decode(errors="replace") for part in address)
        kind = self._topology.router.get_exchange_type(exchange)
        question = Question(user, self._vhost, "basic.publish", exchange=exchange, routing_key=key, type=kind)
        return decide_access(access, question).allowed

    def _fetch_access(self, user: str) -> AccessIndex | None:
        """Return None without the administrator tag, and for a user of an external backend."""
        try:
            row, topics = fetch_user_permissions(get_api_as_management_user(self._broker), user, self._vhost)
        except UnreachableError:
            raise
        except BrokerError as error:
            logger.debug("Could not read the permissions of %s: %s", user, error.detail)
            return None
        if row is None:
            return None
        version = self._topology.version
        return AccessIndex(
            version,
            get_regex_engine(version, ""),
            users={user: User(user)},
            vhosts=frozenset({self._vhost}),
            rows={(user, self._vhost): row},
            topics={(user, self._vhost): topics},
            exchanges={},
        )


def fetch_consumers(broker: Broker, vhost: str, queue: str) -> list[Consumer]:
    """Return no consumers if the queue is missing or the request is refused. Raises UnreachableError."""
    try:
        return list(fetch_queue_record(broker, vhost, queue).consumer_details or ())
    except UnreachableError:
        raise
    except BrokerError as error:
        logger.info("Could not list the consumers of %s: %s", queue, error.detail)
        return []
